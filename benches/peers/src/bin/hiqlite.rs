//! Measures hiqlite as three processes on one disk, under the load of the benchmark in
//! `examples/sqlite`. Prints the transactions per second, and the p99 latency in milliseconds.
//!
//! The logs are synced before an acknowledgement (`LogSync::Immediate`), unless `--default-sync` is
//! set. Snapshots are off, which favours hiqlite: by default it copies its whole database
//! every 10,000 transactions. `--snapshot-every 10000` restores that.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use clap::Parser;
use hiqlite::rusqlite::Connection;
use hiqlite::{Client, LogSync, Node, NodeConfig, Param};
use quorate_load::closed_loop;
use quorate_peers::Failure;
use quorate_test_base::sqlite_accounts as accounts;

const SECRET: &str = "the secret of the benchmark";

#[derive(Parser)]
struct Options {
    /// The size of the database. The benchmark needs three times as much disk space
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..))]
    mebibytes: u32,
    /// The duration of the load
    #[arg(long, default_value_t = 10.0)]
    seconds: f64,
    /// The directory for temporary data, which must be on a real disk
    #[arg(long, default_value = ".")]
    directory: PathBuf,
    /// The number of transactions between snapshots
    #[arg(long, default_value_t = 1 << 40)]
    snapshot_every: u64,
    /// Sync the logs periodically, as hiqlite does by default. A power failure can then lose
    /// acknowledged transactions
    #[arg(long)]
    default_sync: bool,
    /// Run as the member with this ID
    #[arg(long, hide = true)]
    member: Option<u64>,
    /// The Raft address and the API address of each member
    #[arg(long, hide = true, value_delimiter = ',')]
    addresses: Vec<String>,
}

/// A member's process. Dropping the value kills the process.
struct Member(Child);

impl Drop for Member {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

async fn serve(id: u64, options: Options) -> Result<(), Failure> {
    let node = |(id, pair): (u64, &[String])| Node {
        id,
        addr_raft: pair[0].clone(),
        addr_api: pair[1].clone(),
    };
    let _node = hiqlite::start_node(NodeConfig {
        node_id: id,
        nodes: (1..).zip(options.addresses.chunks(2)).map(node).collect(),
        listen_addr_api: "127.0.0.1".into(),
        listen_addr_raft: "127.0.0.1".into(),
        data_dir: options.directory.display().to_string().into(),
        wal_sync: if options.default_sync {
            NodeConfig::default().wal_sync
        } else {
            LogSync::Immediate
        },
        raft_config: NodeConfig::default_raft_config(options.snapshot_every),
        secret_raft: SECRET.to_owned(),
        secret_api: SECRET.to_owned(),
        ..NodeConfig::default()
    })
    .await?;
    std::future::pending().await
}

/// Connects once the cluster has three voters.
async fn connect(addresses: &[String]) -> Result<Client, Failure> {
    let deadline = Instant::now() + Duration::from_secs(300);
    while Instant::now() < deadline {
        let nodes = addresses.iter().skip(1).step_by(2).cloned().collect();
        if let Ok(client) =
            Client::remote(nodes, false, false, SECRET.to_owned(), false, None).await
        {
            while Instant::now() < deadline {
                if client
                    .metrics_db()
                    .await
                    .is_ok_and(|metrics| metrics.membership_config.voter_ids().count() == 3)
                {
                    return Ok(client);
                }
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Err("hiqlite has formed no cluster of three voters".into())
}

async fn measure(options: Options) -> Result<(), Failure> {
    // hiqlite's remote client panics without a provider, even if it uses no TLS.
    #[allow(
        deprecated,
        reason = "hiqlite needs a provider, and this benchmark uses no TLS"
    )]
    rustls::crypto::ring::default_provider()
        .install_default()
        .map_err(|_| "rustls has a provider")?;
    let directory = tempfile::tempdir_in(&options.directory)?;
    let data = |id: u64| directory.path().join(id.to_string());
    let file = |id| data(id).join("state_machine/db/hiqlite.db");
    for id in 1..=3 {
        fs::create_dir_all(data(id).join("state_machine/db"))?;
        match id {
            1 => Connection::open(file(1))?.execute_batch(&accounts::create(options.mebibytes))?,
            _ => drop(fs::copy(file(1), file(id))?),
        }
        File::open(file(id))?.sync_all()?;
    }
    let listeners = (0..6)
        .map(|_| TcpListener::bind("127.0.0.1:0"))
        .collect::<Result<Vec<_>, _>>()?;
    let addresses = listeners
        .into_iter()
        .map(|listener| Ok(listener.local_addr()?.to_string()));
    let addresses = addresses.collect::<Result<Vec<_>, Failure>>()?;
    let mut members = Vec::new();
    for id in 1..=3 {
        let mut program = Command::new(std::env::current_exe()?);
        program.args([
            "--member",
            &id.to_string(),
            "--addresses",
            &addresses.join(","),
        ]);
        program
            .args([
                "--snapshot-every",
                &options.snapshot_every.to_string(),
                "--directory",
            ])
            .arg(data(id));
        program.args(options.default_sync.then_some("--default-sync"));
        members.push(Member(program.stdout(std::io::stderr()).spawn()?));
    }
    let mut clients = Vec::new();
    for _ in 0..accounts::CLIENTS {
        clients.push(connect(&addresses).await?);
    }
    let transaction = move |id: usize| {
        let client = clients[id].clone();
        let account = Param::Integer(accounts::random_account(options.mebibytes));
        async move {
            let row = vec![account.clone(), Param::Text(accounts::note())];
            for changed in client
                .txn([(accounts::UPDATE, vec![account]), (accounts::INSERT, row)])
                .await?
            {
                if changed? != 1 {
                    return Err(Failure::from("a statement did not change one row"));
                }
            }
            Ok(())
        }
    };
    let outcome = closed_loop(
        accounts::CLIENTS,
        Duration::from_secs_f64(options.seconds),
        1,
        transaction,
    )
    .await?;
    println!(
        "{:.0} {:.1}",
        outcome.per_second,
        outcome.latency.ms_at(0.99)
    );
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let options = Options::parse();
    match options.member {
        Some(id) => serve(id, options).await,
        None => measure(options).await,
    }
}
