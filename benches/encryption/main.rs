//! Measures the throughput that the encryption with secrets costs.
//!
//! Three members and a remote client share one thread, and the logs are in memory. So the processor
//! limits the rate, and no sync hides the cost.

use std::sync::Arc;
use std::time::Duration;

use benches::Failure;
use benches::load::{Table, closed_loop, rounds};
use benches::sink::Sink;
use clap::Parser;
use quorate::client::{ClientAccess, ClientCredentials, Permission, Remote, Secret};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::local::MemoryLog;
use quorate::machine::Raw;
use quorate::{Client, Node, Raft, Tcp};
use tokio::net::TcpListener;

const CLUSTER: &str = "bench";
/// The number of callers and the bytes of a command, for each row.
const LOADS: [(usize, usize); 3] = [(1, 256), (64, 256), (64, 64 << 10)];

/// Measures a cluster without secrets, and a cluster with secrets on both ports.
#[derive(Parser)]
struct Options {
    /// Duration of each measurement, in milliseconds.
    #[arg(long, default_value_t = 2000)]
    millis: u64,
    /// Number of rounds. The table shows medians and ranges.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Ignored. `cargo bench` passes this flag to every benchmark.
    #[arg(long, hide = true)]
    bench: bool,
}

/// Returns the commands per second of a new cluster.
async fn measure(
    (callers, bytes): (usize, usize),
    secret: Option<&Secret>,
    time: Duration,
) -> Result<f64, Failure> {
    let mut listeners = Vec::new();
    for id in 1..=3_u64 {
        listeners.push((id, Tcp::listen("127.0.0.1:0").await?));
    }
    let peers: Vec<_> = listeners
        .iter()
        .map(|(id, listener)| (*id, listener.local_addr()))
        .collect();
    let mut members = Vec::new();
    for (id, listener) in listeners {
        let mut transport = listener.with_peers(id, peers.clone());
        let mut access = ClientAccess::default();
        if let Some(secret) = secret {
            transport = transport.with_secret(secret.clone());
            access = access.secret(Permission::Write, secret.clone());
        }
        let node = Node::builder(CLUSTER, id, 1..=3, Sink::default())
            .storage(MemoryLog::new())
            .transport(transport)
            .engine::<Raft>()
            .start()?;
        let socket = TcpListener::bind("127.0.0.1:0").await?;
        let port = ClientListenerConfig::default().serve(socket, node.clone(), access)?;
        members.push((node, port));
    }
    let ports = members
        .iter()
        .map(|(node, port)| (node.id(), port.local_addr().to_string()));
    let credentials = secret.cloned().map_or_default(ClientCredentials::from);
    let remote = Remote::members_with_credentials(CLUSTER, ports, credentials);
    let client = Arc::new(Client::<Sink>::with_config(remote, ClientConfig::default()));
    let command = Raw(vec![7; bytes].into());
    client.execute(&command).await?;
    let write = move |_| {
        let (client, command) = (client.clone(), command.clone());
        async move { client.execute(&command).await.map(drop) }
    };
    let rate = closed_loop(callers, time, 1, write).await?.per_second;
    for (node, _) in &members {
        node.shutdown().await;
    }
    Ok(rate)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let options = Options::parse();
    let time = Duration::from_millis(options.millis);
    let secret = Secret::new("the secret of the benchmark")?;
    let mut table = Table::new("encryption", &["callers", "bytes"]);
    for (round, load) in rounds(options.rounds, LOADS) {
        let mut rates = [0.0; 2];
        for variant in [round % 2, 1 - round % 2] {
            rates[variant] = measure(load, (variant == 1).then_some(&secret), time).await?;
        }
        let row = [&*load.0.to_string(), &*load.1.to_string()];
        table.record(&row, "commands/s without secrets", rates[0]);
        table.record(&row, "with secrets", rates[1]);
        table.record(&row, "ratio", rates[1] / rates[0]);
    }
    Ok(table.publish()?)
}
