//! A load generator that measures puts and linearizable gets of etcd and `extensions/kv`, each over its own protocol.
//! `cargo xtask bench etcd` starts the servers and runs this program.

mod etcd;
mod redis;
mod relay;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use clap::Parser;
use quorate_peers::Failure;
use quorate_peers::load::{Outcome, closed_loop};
use quorate_peers::median::median;
use quorate_peers::rounds::{Rounds, rate};
use tokio::runtime::Builder;

/// Measures a running etcd cluster and a running kv cluster.
#[derive(Parser)]
struct Options {
    /// The client addresses of etcd's members, such as 127.0.0.1:2379.
    #[arg(long, value_delimiter = ',', required = true)]
    etcd: Vec<String>,
    /// The client addresses of the members of `extensions/kv`.
    #[arg(long, value_delimiter = ',', required = true)]
    kv: Vec<String>,
    /// The address of a standalone redis-server, as an upper bound for the Redis protocol. With this option, the ceiling of kv (the same I/O
    /// without a protocol) is measured too.
    #[arg(long)]
    alone: Option<String>,
    /// Numbers of concurrent clients.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 64, 256])]
    clients: Vec<usize>,
    /// Seconds of each measurement.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Number of rounds. Each round measures each system once.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
}

/// The names of the contestants. The next 4 constants are indexes into this list.
const NAMES: [&str; 4] = ["etcd", "kv", "redis-server", "ceiling"];
const ETCD: usize = 0;
const KV: usize = 1;
const REDIS: usize = 2;
const CEILING: usize = 3;

/// Number of distinct keys.
const KEYS: usize = 1000;
const VALUE_BYTES: usize = 256;

/// The kind of request that the clients send.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Request {
    Put,
    Get,
}

/// A client's connection to one member.
trait Client: Sized {
    /// Finds the leader among `members`, and connects `clients` clients to it.
    fn connect(members: &[String], clients: usize) -> impl Future<Output = Result<Vec<Self>, Failure>>;
    /// Sends a request for `key`, and waits for the response.
    fn ask(&self, request: Request, key: String) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// Measures `clients` closed-loop clients that send `request` to the leader among `members`.
fn measure<C: Client + Send + Sync + 'static>(
    members: &[String],
    clients: usize,
    time: Duration,
    request: Request,
) -> Result<Outcome, Failure> {
    Builder::new_current_thread().enable_all().build()?.block_on(async {
        let connected = Arc::new(C::connect(members, clients).await?);
        let counter = AtomicUsize::new(0);
        closed_loop(clients, time, 1, move |client| {
            let (connected, sequence) = (connected.clone(), counter.fetch_add(1, Relaxed) + 1);
            let key = format!("key-{}", sequence * 7919 % KEYS);
            async move { connected[client].ask(request, key).await }
        })
        .await
    })
}

/// Puts every key, so that each get finds a value.
fn fill<C: Client>(members: &[String]) -> Result<(), Failure> {
    Builder::new_current_thread().enable_all().build()?.block_on(async {
        let connected = C::connect(members, 1).await?;
        for key in 0..KEYS {
            connected[0].ask(Request::Put, format!("key-{key}")).await?;
        }
        Ok(())
    })
}

fn main() -> Result<(), Failure> {
    if std::env::args_os().nth(1).is_some_and(|first| first == relay::NODE) {
        return relay::Node::parse_from(std::env::args_os().skip(1)).run();
    }
    let options = Options::parse();
    let time = Duration::from_secs_f64(options.seconds);
    let directory = tempfile::tempdir()?;
    let processes = relay::Relay::start(directory.path())?;
    let relay = [processes.address.to_string()];
    let alone = Vec::from_iter(options.alone);
    let run = |contestant: usize, clients: usize, request: Request| match contestant {
        ETCD => measure::<etcd::Connection>(&options.etcd, clients, time, request),
        KV => measure::<redis::Connection>(&options.kv, clients, time, request),
        REDIS => measure::<redis::Connection>(&alone, clients, time, request),
        _ => measure::<redis::Connection>(&relay, clients, time, request),
    };
    let count = if alone.is_empty() { REDIS } else { NAMES.len() };
    fill::<etcd::Connection>(&options.etcd)?;
    fill::<redis::Connection>(&options.kv)?;
    if !alone.is_empty() {
        fill::<redis::Connection>(&alone)?;
    }
    // Warm up.
    (0..count).try_for_each(|contestant| run(contestant, 16, Request::Put).map(drop))?;
    println!(
        "\nThree members each, one disk, synced; values of {VALUE_BYTES} bytes; clients at the leader; median of {} \
         rounds of {time:?}: per second (p50 / p99 ms)\n",
        options.rounds
    );
    println!(
        "| requests | clients | etcd | quorate-kv | ratio | redis-server alone, in memory | its ratio | kv / redis-server \
         | ceiling | kv / ceiling |\n|---|---|---|---|---|---|---|---|---|---|"
    );
    // The ceiling stores no data, so it is left out of the gets.
    for (request, name, count) in
        [(Request::Put, "puts", count), (Request::Get, "linearizable gets", count.min(CEILING))]
    {
        for clients in &options.clients {
            let mut latencies = NAMES.map(|_| (Vec::new(), Vec::new()));
            let rounds = Rounds::run(&NAMES[..count], options.rounds, |contestant| {
                let outcome = run(contestant, *clients, request)?;
                latencies[contestant].0.push(outcome.latency.ms_at(0.5));
                latencies[contestant].1.push(outcome.latency.ms_at(0.99));
                Ok(outcome.per_second)
            })?;
            let cell = |it: usize| {
                (it < count).then(|| {
                    let (p50, p99) = (median(&latencies[it].0), median(&latencies[it].1));
                    format!("{} ({p50:.2} / {p99:.2})", rate(rounds.median(it)))
                })
            };
            let ratio = |it: usize, to: usize| {
                (it.max(to) < count).then(|| format!("{:.2}", rounds.ratio(it, &[to])))
            };
            let cells = [
                cell(ETCD),
                cell(KV),
                ratio(KV, ETCD),
                cell(REDIS),
                ratio(REDIS, ETCD),
                ratio(KV, REDIS),
                cell(CEILING),
                ratio(KV, CEILING),
            ];
            let cells = cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
            println!("| {name} | {clients} | {} |", cells.join(" | "));
        }
    }
    Ok(())
}
