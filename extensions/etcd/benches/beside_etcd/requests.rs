//! Measures writes and reads in a healthy cluster: throughput in a closed loop, latency in an open
//! loop, and the cost of a write.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_load::{OpenLoop, Step, closed_loop};

use crate::client::{Client, VALUE};
use crate::cluster::{ComparedCluster, FEW_KEYS};
use crate::comparison::{Comparison, Figures, table_of_cases};
use crate::program::Program;
use crate::{CONTINENT, Failure, RACK, REGION, milliseconds};

/// The most puts that etcd allows in a transaction by default.
const PUTS_PER_TRANSACTION: usize = 128;
/// Number of transactions in flight while a cluster is filled.
const FILLING_TRANSACTIONS: usize = 16;
/// Number of clients of a closed loop at full load. An open loop spreads its requests over as many
/// clients.
pub const CLIENTS: usize = 256;
/// The requests per second at which latency is measured.
pub const PACED_RATE: u32 = 500;

/// The names of the figures of [`latencies`].
pub const LATENCIES: [&str; 2] = ["p50, ms", "p99, ms"];

/// The role of the member that gets the requests, or that has a fault.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Role {
    Leader,
    Follower,
}

/// The load of a row. A paced load runs in an open loop at `PACED_RATE`.
#[derive(Clone, Copy)]
enum Workload {
    ManyWriters,
    OneWriter,
    PacedWrites,
    PacedReads,
}

#[derive(Clone, Copy)]
pub enum Request {
    /// A put of this value.
    Write(&'static [u8]),
    /// A linearizable get.
    Read,
}

impl Request {
    /// Sends the request for `key`.
    pub async fn send(self, client: Client, key: String) -> Result<(), Failure> {
        match self {
            Self::Write(value) => client.put(key, value).await.map(drop),
            Self::Read if client.range(key, "").await? == 1 => Ok(()),
            Self::Read => Err("a key that was put is missing".into()),
        }
    }
}

/// Returns the key of request number `index`, among `keys` keys. Consecutive requests have distant
/// keys.
pub fn key(index: usize, keys: usize) -> String {
    numbered_key(index * 7919 % keys)
}

/// Returns the key with this number. Keys sort like their numbers.
pub fn numbered_key(number: usize) -> String {
    format!("key-{number:012}")
}

/// Publishes the rows of all workloads, for the programs with their default settings.
pub fn measure(
    comparison: &mut Comparison<'_>,
    clusters: &[ComparedCluster],
) -> Result<(), Failure> {
    let mut table = table_of_cases("etcd-requests");
    let time = comparison.options.seconds / 2;
    for (round_trip, role, workload) in [
        (CONTINENT, Role::Leader, Workload::PacedWrites),
        (CONTINENT, Role::Follower, Workload::PacedWrites),
        (CONTINENT, Role::Leader, Workload::PacedReads),
        (CONTINENT, Role::Leader, Workload::ManyWriters),
        (RACK, Role::Leader, Workload::OneWriter),
    ] {
        clusters.iter().for_each(|it| it.set_round_trip(round_trip));
        let (load, figures) = match workload {
            Workload::ManyWriters => (format!("{CLIENTS} writers"), ["writes/s", "p99, ms"]),
            Workload::OneWriter => (
                "one writer".to_owned(),
                ["writes/s", "CPU of all members for a write, µs"],
            ),
            Workload::PacedWrites => (format!("{PACED_RATE} writes/s"), LATENCIES),
            Workload::PacedReads => (format!("{PACED_RATE} linearizable reads/s"), LATENCIES),
        };
        let member = match role {
            Role::Leader => "the leader",
            Role::Follower => "a follower",
        };
        let case = format!("{} ms, {load} at {member}", milliseconds(round_trip));
        comparison.rows(&mut table, &case, &figures, |index| {
            let cluster = &clusters[index];
            cluster.at_leader(|leader| {
                let host = match role {
                    Role::Leader => leader,
                    Role::Follower => cluster.follower_of(leader),
                };
                match workload {
                    Workload::ManyWriters => closed_writes(cluster, host, CLIENTS, time)
                        .map(|run| vec![run.per_second, run.p99_ms]),
                    Workload::OneWriter => closed_writes(cluster, host, 1, time)
                        .map(|run| vec![run.per_second, run.cpu_us]),
                    Workload::PacedWrites => paced(cluster, &[host], Request::Write(VALUE), time),
                    Workload::PacedReads => paced(cluster, &[host], Request::Read, time),
                }
            })
        });
    }
    Ok(table.publish()?)
}

/// Publishes the rows for clusters of three, five and seven members.
pub fn measure_cluster_sizes(comparison: &mut Comparison<'_>) -> Result<(), Failure> {
    let figures = [
        "writes/s",
        "CPU of all members for a write, µs",
        "bytes that the leader sends for a write",
    ];
    let mut table = table_of_cases("members");
    let time = comparison.options.seconds / 2;
    for members in [3, 5, 7] {
        let clusters = start_filled(comparison.programs, members, FEW_KEYS)?;
        comparison.rows(
            &mut table,
            &format!("{members} members"),
            &figures,
            |index| {
                let cluster = &clusters[index];
                let run =
                    cluster.at_leader(|leader| closed_writes(cluster, leader, CLIENTS, time))?;
                Ok(vec![run.per_second, run.cpu_us, run.sent_bytes])
            },
        );
    }
    Ok(table.publish()?)
}

/// Starts a cluster of each program at a round trip of `REGION`, and puts `keys` keys.
pub fn start_filled(
    programs: &[Program],
    members: usize,
    keys: usize,
) -> Result<Vec<ComparedCluster>, Failure> {
    let mut clusters = ComparedCluster::start_each(programs, members, REGION)?;
    for cluster in &mut clusters {
        let begin = Instant::now();
        cluster.keys = keys;
        cluster.with_clients(&[cluster.leader()?], 1, async |clients| {
            let put = |first: usize| {
                let numbers = first..keys.min(first + PUTS_PER_TRANSACTION);
                clients[0].put_many(numbers.map(numbered_key).collect())
            };
            let puts = stream::iter((0..keys).step_by(PUTS_PER_TRANSACTION)).map(put);
            puts.buffer_unordered(FILLING_TRANSACTIONS)
                .try_collect::<()>()
                .await
        })?;
        cluster.settle()?;
        eprintln!(
            "{}: {keys} keys in {:.0?}",
            cluster.program.name,
            begin.elapsed()
        );
    }
    Ok(clusters)
}

/// Runs an open loop of `rate` requests per second, spread evenly over the members on `hosts`.
pub fn open_loop(
    cluster: &ComparedCluster,
    hosts: &[usize],
    request: Request,
    load: OpenLoop,
    rate: u32,
) -> Result<Step, Failure> {
    cluster.with_clients(hosts, CLIENTS, async |clients| {
        let mut index = 0;
        let send = || {
            index += 1;
            let host = index % hosts.len();
            let client = index / hosts.len() % CLIENTS;
            request.send(
                clients[host * CLIENTS + client].clone(),
                key(index, cluster.keys),
            )
        };
        Ok(load.run(rate, send).await?)
    })
}

/// Returns the p50 and the p99 at `PACED_RATE`. Fails if a request fails.
pub fn paced(
    cluster: &ComparedCluster,
    hosts: &[usize],
    request: Request,
    time: Duration,
) -> Result<Figures, Failure> {
    latencies(cluster, hosts, request, OpenLoop::new(time), PACED_RATE)
}

/// Returns the p50 and the p99 at `rate`. Fails if a request fails.
pub fn latencies(
    cluster: &ComparedCluster,
    hosts: &[usize],
    request: Request,
    load: OpenLoop,
    rate: u32,
) -> Result<Figures, Failure> {
    match open_loop(cluster, hosts, request, load, rate)? {
        Step {
            first_error: Some(error),
            errors,
            ..
        } => Err(format!("{errors} requests failed: {error}").into()),
        Step {
            timeouts: timeouts @ 1..,
            ..
        } => Err(format!("{timeouts} requests timed out").into()),
        step => Ok(vec![step.p50_ms, step.p99_ms]),
    }
}

/// The result of a closed loop of writes.
pub struct Writes {
    pub per_second: f64,
    p99_ms: f64,
    /// The CPU time of all members for a write.
    cpu_us: f64,
    /// The bytes that the clients' member sends to the other members for a write, including TCP and
    /// IP headers.
    sent_bytes: f64,
}

/// Runs a closed loop of `writers` clients at the member on `host`.
pub fn closed_writes(
    cluster: &ComparedCluster,
    host: usize,
    writers: usize,
    time: Duration,
) -> Result<Writes, Failure> {
    cluster.with_clients(&[host], writers, async |clients| {
        let counter = Arc::new(AtomicUsize::new(0));
        let sent = counter.clone();
        let keys = cluster.keys;
        let write = move |writer: usize| {
            Request::Write(VALUE).send(
                clients[writer].clone(),
                key(sent.fetch_add(1, Relaxed), keys),
            )
        };
        let cpu_before = cluster.cpu_time()?;
        let bytes_before = cluster.sent_bytes(host);
        let outcome = closed_loop(writers, time, 1, write).await?;
        let cpu_time = cluster.cpu_time()?.saturating_sub(cpu_before);
        let writes = counter.load(Relaxed) as f64;
        Ok(Writes {
            per_second: outcome.per_second,
            p99_ms: outcome.latency.ms_at(0.99),
            cpu_us: cpu_time.as_secs_f64() * 1e6 / writes,
            sent_bytes: (cluster.sent_bytes(host) - bytes_before) as f64 / writes,
        })
    })
}
