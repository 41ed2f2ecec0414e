//! Measures replicated SQLite as three processes on one disk, beside SQLite alone and hiqlite.
//! It reads `/proc`, so it needs Linux.

#![allow(clippy::cast_precision_loss, reason = "approximate values suffice")]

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
use quorate_load::{self as load, Table, rounds};
use quorate_test_base::sqlite_accounts as accounts;
use replicated_sqlite::{Command, Sqlite, Statement};
use rusqlite::Connection;
use tokio::task::JoinHandle;

use crate::cluster::MeasuredCluster;

type Failure = Box<dyn std::error::Error + Send + Sync>;

const MIB: f64 = (1 << 20) as f64;
const RATE: &str = "transactions/s";
const RESULT: &str = "result";

#[derive(Parser)]
struct Options {
    /// The size of the database. The benchmark needs seven times as much disk space
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..))]
    mebibytes: u32,
    /// The duration of each period of load
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// The number of measurements for each figure
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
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

/// A system under the load.
#[derive(Clone, Copy)]
enum System<'a> {
    Replicated,
    Alone,
    /// The program `hiqlite`, and whether it syncs its log as it does by default.
    Hiqlite(&'a Path, bool),
}

impl System<'_> {
    const fn name(self) -> &'static str {
        match self {
            Self::Replicated => "this example",
            Self::Alone => "SQLite alone, with a sync for each transaction",
            Self::Hiqlite(_, false) => "hiqlite, synced before each response",
            Self::Hiqlite(_, true) => "hiqlite, with its default sync in the background",
        }
    }
}

fn transaction(account: i64) -> Command {
    let insert = Statement::new(accounts::INSERT)
        .bind(account)
        .bind(&*accounts::note());
    Command::Transaction(vec![Statement::new(accounts::UPDATE).bind(account), insert])
}

/// Runs the hiqlite benchmark, and returns its transactions per second and its p99 latency.
fn hiqlite(program: &Path, default_sync: bool, options: &Options) -> Result<(f64, f64), Failure> {
    let mut program = Program::new(program);
    program.args([
        "--mebibytes",
        &options.mebibytes.to_string(),
        "--seconds",
        &options.seconds.to_string(),
    ]);
    let output = program
        .args(default_sync.then_some("--default-sync"))
        .arg("--directory")
        .arg(&options.directory)
        .stderr(Stdio::inherit())
        .output()?;
    let output = String::from_utf8(output.stdout)?;
    let (rate, p99_ms) = output.trim().split_once(' ').ok_or("hiqlite has failed")?;
    Ok((rate.parse()?, p99_ms.parse()?))
}

/// Returns the transactions per second of SQLite alone, with the example's cache and checkpoints.
/// Each transaction is synced. SQLite has one writer at a time, so one thread without a network
/// is its best case.
fn alone(file: &Path, options: &Options) -> Result<f64, Failure> {
    let connection = Connection::open(file)?;
    connection.execute_batch(
        "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA cache_size = -65536; PRAGMA wal_autocheckpoint = 16384",
    )?;
    let start = Instant::now();
    let mut count = 0;
    while start.elapsed().as_secs_f64() < options.seconds {
        connection.prepare_cached("BEGIN IMMEDIATE")?.execute([])?;
        let account = accounts::random_account(options.mebibytes);
        connection
            .prepare_cached(accounts::UPDATE)?
            .execute([account])?;
        connection
            .prepare_cached(accounts::INSERT)?
            .execute((account, accounts::note()))?;
        connection.prepare_cached("COMMIT")?.execute([])?;
        count += 1;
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
    cluster: MeasuredCluster,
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

    /// Measures the load on three members. Records the bytes and the space in `costs`.
    async fn live(&mut self, costs: &mut Table) -> Result<load::Outcome, Failure> {
        let written_before = self.written.load(Relaxed);
        let before = self.cluster.device_bytes_written();
        let database = self.cluster.database(1);
        let load = self.load();
        let mut extra_max = 0;
        while !load.is_finished() {
            let mut state = self.cluster.files(1, "state");
            state.retain(|(path, _)| Some(path) != database.as_ref());
            extra_max = extra_max.max(state.iter().map(|file| file.1).sum::<u64>());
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
        let written = self.written.load(Relaxed) - written_before;
        let per_byte = bytes / 3.0 / written as f64 / command_bytes as f64;
        costs.record(
            &["bytes that a member writes to the device, per command byte"],
            RESULT,
            per_byte,
        );
        costs.record(
            &["peak space beyond the database and the log, MiB"],
            RESULT,
            extra_max as f64 / MIB,
        );
        Ok(outcome)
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
    let directory = tempfile::tempdir_in(&options.directory)?;
    let initial = directory.path().join("initial");
    fs::create_dir(&initial)?;
    let file = initial.join(Sqlite::FILE);
    Connection::open(&file)?.execute_batch(&accounts::create(options.mebibytes))?;
    File::open(&file)?.sync_all()?;
    let mut bench = Benchmark {
        cluster: MeasuredCluster::new(directory)?,
        options,
        written: Arc::default(),
    };
    bench.cluster.start(1);
    bench.settle().await?;
    let rows_before = bench.count_history(1).await?;
    let mut costs = Table::new("sqlite-costs", &["measure"]);
    for id in [2, 3] {
        let relative = bench.add(id).await? / copy(&file)?;
        costs.record(
            &["time to add a member, relative to a synced copy of the file"],
            RESULT,
            relative,
        );
        let peak_kib = bench.cluster.members.process(id).status_field("VmHWM:");
        let peak_mib = peak_kib.ok_or("/proc reports no memory")? as f64 / 1024.0;
        costs.record(
            &["peak memory of that member meanwhile, MiB"],
            RESULT,
            peak_mib,
        );
    }

    let program = bench.options.hiqlite.clone();
    let mut systems = vec![System::Replicated, System::Alone];
    if let Some(program) = &program {
        systems.extend([false, true].map(|default_sync| System::Hiqlite(program, default_sync)));
    }
    let mut rates = Table::new("sqlite", &["system"]);
    for (round, system) in rounds(bench.options.rounds.into(), systems.clone()) {
        let (rate, p99_ms) = match system {
            System::Replicated => {
                let outcome = bench.live(&mut costs).await?;
                costs.record(
                    &["restart of a follower after `kill -9`, s"],
                    RESULT,
                    bench.restart().await?,
                );
                costs.record(
                    &["catch-up from the log, transactions/s"],
                    RESULT,
                    bench.catch_up().await?,
                );
                (outcome.per_second, Some(outcome.latency.ms_at(0.99)))
            }
            System::Alone => (alone(&file, &bench.options)?, None),
            System::Hiqlite(program, default_sync) => {
                let (rate, p99_ms) = hiqlite(program, default_sync, &bench.options)?;
                (rate, Some(p99_ms))
            }
        };
        eprintln!("round {}: {}: {rate:.0} {RATE}", round + 1, system.name());
        rates.record(&[system.name()], RATE, rate);
        if let Some(p99_ms) = p99_ms {
            rates.record(&[system.name()], "p99, ms", p99_ms);
        }
    }
    let ours = rates.samples(&[System::Replicated.name()], RATE);
    for system in &systems[1..] {
        let row = [system.name()];
        let ratio = ours.relative_to(&rates.samples(&row, RATE));
        rates.set(&row, "this example's rate, relative", ratio);
    }
    for id in 1..=3 {
        if bench.count_history(id).await? != rows_before + bench.written.load(Relaxed) {
            return Err(
                format!("member {id} does not have each acknowledged transaction once").into(),
            );
        }
    }
    rates.publish()?;
    Ok(costs.publish()?)
}
