//! Measures replicated SQLite as three processes on one disk, and prints a Markdown table. It reads
//! `/proc`, so it needs Linux.

#![allow(clippy::cast_precision_loss, reason = "approximate values suffice")]

#[path = "../../../../benches/shared/accounts.rs"]
mod accounts;
mod cluster;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command as Program, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use clap::Parser;
use quorate::ReadLevel;
use quorate::machine::Payload;
use quorate_load as load;
use replicated_sqlite::{Command, Sqlite, Statement};
use rusqlite::Connection;
use tokio::task::JoinHandle;

use crate::cluster::Cluster;

type Failure = Box<dyn std::error::Error + Send + Sync>;

const MIB: f64 = (1 << 20) as f64;

#[derive(Parser)]
struct Options {
    /// The size of the database. The benchmark needs 4 times as much disk space
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..))]
    mebibytes: u32,
    /// The duration of each period of load
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// The directory for temporary data, which must be on a real disk
    #[arg(long, default_value = env!("CARGO_TARGET_TMPDIR"))]
    directory: PathBuf,
    /// The program `hiqlite` of benches/peers
    #[arg(long)]
    hiqlite: Option<PathBuf>,
    /// Cargo passes this flag
    #[arg(long, hide = true)]
    bench: bool,
}

fn transaction(account: i64) -> Command {
    let insert = Statement::new(accounts::INSERT)
        .bind(account)
        .bind(&*accounts::note());
    Command::Transaction(vec![Statement::new(accounts::UPDATE).bind(account), insert])
}

/// Runs the hiqlite benchmark, and returns its transactions per second.
fn hiqlite(program: &Path, options: &Options) -> Result<f64, Failure> {
    let mut program = Program::new(program);
    program.args([
        "--mebibytes",
        &options.mebibytes.to_string(),
        "--seconds",
        &options.seconds.to_string(),
    ]);
    let output = program
        .arg("--directory")
        .arg(&options.directory)
        .stderr(Stdio::inherit())
        .output()?;
    Ok(String::from_utf8(output.stdout)?
        .split_whitespace()
        .next()
        .ok_or("hiqlite has failed")?
        .parse()?)
}

/// Returns the transactions per second of SQLite alone, with the example's cache and checkpoints.
/// Each commit has `batch` transactions, and is synced. SQLite has 1 writer at a time, so 1 thread
/// without a network is its best case.
fn alone(file: &Path, options: &Options, batch: u32) -> Result<f64, Failure> {
    let connection = Connection::open(file)?;
    connection.execute_batch(
        "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA cache_size = -65536; PRAGMA wal_autocheckpoint = 16384",
    )?;
    let start = Instant::now();
    let mut count = 0;
    while start.elapsed().as_secs_f64() < options.seconds {
        connection.prepare_cached("BEGIN IMMEDIATE")?.execute([])?;
        for _ in 0..batch {
            let account = accounts::random_account(options.mebibytes);
            connection
                .prepare_cached(accounts::UPDATE)?
                .execute([account])?;
            connection
                .prepare_cached(accounts::INSERT)?
                .execute((account, accounts::note()))?;
        }
        connection.prepare_cached("COMMIT")?.execute([])?;
        count += batch;
    }
    Ok(f64::from(count) / start.elapsed().as_secs_f64())
}

/// Returns the seconds that a copy of `file` takes, including its sync.
fn copy(file: &Path) -> Result<f64, Failure> {
    let copy = file.with_extension("copy");
    let start = Instant::now();
    fs::copy(file, &copy)?;
    File::open(&copy)?.sync_all()?;
    let seconds = start.elapsed().as_secs_f64();
    fs::remove_file(copy)?;
    Ok(seconds)
}

struct Benchmark {
    cluster: Cluster,
    options: Options,
    /// The number of acknowledged transactions.
    written: Arc<AtomicU64>,
}

impl Benchmark {
    /// Starts a period of load.
    fn load(&self) -> JoinHandle<Result<load::Outcome, Failure>> {
        let clients: Vec<_> = (0..accounts::CLIENTS)
            .map(|_| self.cluster.client(&[1, 2, 3]))
            .collect();
        let mebibytes = self.options.mebibytes;
        let written = self.written.clone();
        tokio::spawn(load::closed_loop(
            clients.len(),
            Duration::from_secs_f64(self.options.seconds),
            1,
            move |id| {
                let client = clients[id].clone();
                let written = written.clone();
                async move {
                    client
                        .execute(&transaction(accounts::random_account(mebibytes)))
                        .await??;
                    written.fetch_add(1, Relaxed);
                    Ok(())
                }
            },
        ))
    }

    /// Adds a member to the idle cluster, and returns the seconds until it votes.
    async fn add(&mut self, id: u64) -> Result<f64, Failure> {
        self.cluster.start(id);
        self.cluster.wait_for(id, |_| true).await?;
        let admin = self.cluster.admin(1);
        let start = Instant::now();
        admin
            .add_learner(id, self.cluster.members.address(id, "peer"))
            .await?;
        admin.promote(id).await?;
        Ok(start.elapsed().as_secs_f64())
    }

    /// Waits until all running members have applied the log of the idle cluster, and returns the
    /// status of member 1.
    async fn settle(&mut self) -> Result<quorate::Status, Failure> {
        let status = self
            .cluster
            .wait_for(1, |status| {
                status.leader.is_some() && status.applied == status.last
            })
            .await?;
        for id in self.cluster.members.running() {
            self.cluster
                .wait_for(id, |member| member.applied >= status.last)
                .await?;
        }
        Ok(status)
    }

    /// Returns a follower other than member 1.
    async fn follower(&mut self) -> Result<u64, Failure> {
        Ok(if self.settle().await?.leader == Some(3.into()) {
            2
        } else {
            3
        })
    }

    /// Measures the load on 3 members. Returns the outcome, and the text for the row of bytes and
    /// space.
    async fn live(&mut self) -> Result<(load::Outcome, String), Failure> {
        let before = self.cluster.device_bytes_written();
        let database = self.cluster.database(1);
        let load = self.load();
        let mut extra_max = 0;
        let mut log_max = 0;
        while !load.is_finished() {
            let mut state = self.cluster.files(1, "state");
            state.retain(|(path, _)| Some(path) != database.as_ref());
            extra_max = extra_max.max(state.iter().map(|file| file.1).sum::<u64>());
            log_max = log_max.max(
                self.cluster
                    .files(1, "log")
                    .iter()
                    .map(|file| file.1)
                    .sum::<u64>(),
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let outcome = load.await??;
        self.settle().await?;
        let bytes = before
            .zip(self.cluster.device_bytes_written())
            .map_or(f64::NAN, |(before, after)| (after - before) as f64);
        let command_bytes = transaction(accounts::random_account(self.options.mebibytes))
            .into_bytes()?
            .len();
        let per_byte = bytes / 3.0 / self.written.load(Relaxed) as f64 / command_bytes as f64;
        let extra = extra_max as f64 / MIB;
        let log = log_max as f64 / MIB;
        Ok((
            outcome,
            format!(
                "{per_byte:.1} for commands of {command_bytes} bytes; {extra:.0} MiB beside a log of {log:.0} MiB"
            ),
        ))
    }

    /// Kills a follower under load, and returns the seconds from its start until it serves the
    /// state that it had.
    async fn restart(&mut self) -> Result<f64, Failure> {
        let id = self.follower().await?;
        let load = self.load();
        tokio::time::sleep(Duration::from_secs_f64(self.options.seconds * 0.8)).await;
        let applied = self.cluster.wait_for(id, |_| true).await?.applied;
        self.cluster.members.kill(id);
        let start = Instant::now();
        self.cluster.start(id);
        self.cluster.wait_for(id, |_| true).await?;
        let query = vec![Statement::new("SELECT max(id) FROM history")];
        self.cluster
            .client(&[id])
            .query_at(ReadLevel::AtLeast(applied), &query)
            .await??;
        let seconds = start.elapsed().as_secs_f64();
        load.await??;
        Ok(seconds)
    }

    /// Lets a follower miss a period of load, and returns the transactions per second at which it
    /// catches up in the idle cluster.
    async fn catch_up(&mut self) -> Result<f64, Failure> {
        let id = self.follower().await?;
        let last = self.cluster.wait_for(id, |_| true).await?.last;
        let database = self.cluster.database(id);
        let before = self.written.load(Relaxed);
        self.cluster.members.kill(id);
        self.load().await??;
        let target = self.settle().await?.last;
        self.cluster.start(id);
        // The time counts from the last status without a new entry, so it excludes the restart and
        // the reconnection.
        let mut start = Instant::now();
        let has_caught_up = |status: &quorate::Status| {
            if status.last <= last {
                start = Instant::now();
            }
            status.applied >= target
        };
        self.cluster.wait_for(id, has_caught_up).await?;
        let rate = (self.written.load(Relaxed) - before) as f64 / start.elapsed().as_secs_f64();
        if self.cluster.database(id) != database {
            return Err("the follower needed a snapshot to catch up; lower --seconds".into());
        }
        Ok(rate)
    }

    async fn count_history(&self, id: u64) -> Result<u64, Failure> {
        let results = self
            .cluster
            .client(&[id])
            .query(&vec![Statement::new("SELECT max(id) FROM history")])
            .await??;
        match results[0].rows[0][0] {
            replicated_sqlite::Value::Integer(count) => Ok(count.try_into()?),
            _ => Ok(0),
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let options = Options::parse();
    fs::create_dir_all(&options.directory)?;
    let hiqlite = options
        .hiqlite
        .as_ref()
        .map(|program| hiqlite(program, &options))
        .transpose()?;
    let directory = tempfile::tempdir_in(&options.directory)?;
    let initial = directory.path().join("initial");
    fs::create_dir(&initial)?;
    let file = initial.join(Sqlite::FILE);
    Connection::open(&file)?.execute_batch(&accounts::create(options.mebibytes))?;
    File::open(&file)?.sync_all()?;
    let (alone, batched, copy) = (
        alone(&file, &options, 1)?,
        alone(&file, &options, 1000)?,
        copy(&file)?,
    );
    println!(
        "| measure | {} MiB | details |\n|---|---|---|",
        options.mebibytes
    );

    let mut bench = Benchmark {
        cluster: Cluster::new(directory)?,
        options,
        written: Arc::default(),
    };
    bench.cluster.start(1);
    bench.settle().await?;
    let rows_before = bench.count_history(1).await?;
    fs::remove_dir_all(initial)?;
    let added = [bench.add(2).await?, bench.add(3).await?];
    let memory = |id| {
        bench
            .cluster
            .members
            .process(id)
            .status_field("VmHWM:")
            .map(|kib| kib >> 10)
            .ok_or("/proc reports no memory")
    };
    let sender = memory(1)?;
    let receiver = memory(2)?.max(memory(3)?);

    let (
        load::Outcome {
            per_second: live,
            latency,
        },
        written,
    ) = bench.live().await?;
    let details = format!(
        "{live:.0}/s, with a p99 latency of {:.1} ms; alone {alone:.0}/s",
        latency.ms_at(0.99)
    );
    println!(
        "| transactions/s of 64 clients, relative to SQLite alone | {:.2}× | {details} |",
        live / alone
    );
    let beside = hiqlite.map_or("- | needs --hiqlite".to_owned(), |rate| {
        format!("{:.2}× | hiqlite {rate:.0}/s", live / rate)
    });
    println!("| the same relative to hiqlite | {beside} |");
    println!(
        "| bytes written per command byte; peak space beyond database and log | {written} | for each member |"
    );
    println!(
        "| restart after a crash | {:.2} s | a follower under load |",
        bench.restart().await?
    );
    let catch_up = bench.catch_up().await?;
    println!(
        "| catch-up from the log, relative to the live rate | {:.1}× | {catch_up:.0}/s; SQLite alone with 1,000 per commit {batched:.0}/s |",
        catch_up / live
    );
    println!(
        "| adding a member, relative to copying the file | {:.2}× | {:.2} s and {:.2} s; copy and sync {copy:.2} s; peak memory {sender} MiB \
         on the sender, {receiver} MiB on a receiver |",
        f64::midpoint(added[0], added[1]) / copy,
        added[0],
        added[1]
    );
    for id in 1..=3 {
        if bench.count_history(id).await? != rows_before + bench.written.load(Relaxed) {
            return Err(
                format!("member {id} does not have each acknowledged transaction once").into(),
            );
        }
    }
    Ok(())
}
