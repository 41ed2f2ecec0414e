//! Measures writes and reads in a healthy cluster: throughput in a closed loop, latency in an open
//! loop, and the cost of a write.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use quorate_load::{OpenLoop, Step, closed_loop};

use crate::client::{Client, VALUE, put_all};
use crate::cluster::Cluster;
use crate::table::{Figures, Table};
use crate::{Failure, REGION, milliseconds};

/// Number of keys that the requests are spread over.
const KEYS: usize = 1000;
/// Number of clients of a closed loop at full load. An open loop spreads its requests over as many
/// clients.
pub const CLIENTS: usize = 256;
/// The requests per second at which latency is measured.
pub const PACED_RATE: u32 = 500;

/// The role of the member that gets the requests, or that has a fault.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Role {
    Leader,
    Follower,
}

/// The load of a row. A paced load runs in an open loop at `PACED_RATE`.
#[derive(Clone, Copy)]
pub enum Workload {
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
    /// Sends the request number `index`, which selects the key.
    pub async fn send(self, client: Client, index: usize) -> Result<(), Failure> {
        match self {
            Self::Write(value) => client.put(key(index), value).await.map(drop),
            Self::Read if client.range(key(index), "").await? == 1 => Ok(()),
            Self::Read => Err("a key that was put is missing".into()),
        }
    }
}

fn key(index: usize) -> String {
    format!("key-{}", index * 7919 % KEYS)
}

/// Prints the row of `workload`.
pub fn measure(
    table: &mut Table<'_>,
    round_trip: Duration,
    role: Role,
    workload: Workload,
) -> Result<(), Failure> {
    let clusters = start_filled(table, 3, round_trip)?;
    let time = table.options.seconds;
    let (load, figures) = match workload {
        Workload::ManyWriters => (format!("{CLIENTS} writers"), "writes/s; p99, ms"),
        Workload::OneWriter => (
            "1 sequential writer".to_owned(),
            "CPU, % of a core; CPU µs per write; writes/s",
        ),
        Workload::PacedWrites => (format!("{PACED_RATE} writes/s"), "p50; p99, ms"),
        Workload::PacedReads => (format!("{PACED_RATE} linearizable reads/s"), "p50; p99, ms"),
    };
    let member = match role {
        Role::Leader => "the leader",
        Role::Follower => "a follower",
    };
    let title = format!(
        "{} ms, {load} at {member}: {figures}",
        milliseconds(round_trip)
    );
    table.row(&title, &clusters[0].network, |index| {
        let cluster = &clusters[index];
        let leader = clusters[index].leader()?;
        let host = match role {
            Role::Leader => leader,
            Role::Follower => cluster.follower_of(leader),
        };
        let figures = match workload {
            Workload::ManyWriters => closed_writes(cluster, host, CLIENTS, time)
                .map(|run| vec![run.per_second, run.p99_ms]),
            Workload::OneWriter => closed_writes(cluster, host, 1, time)
                .map(|run| vec![run.cpu_percent, run.cpu_us, run.per_second]),
            Workload::PacedWrites => paced(cluster, &[host], Request::Write(VALUE), time),
            Workload::PacedReads => paced(cluster, &[host], Request::Read, time),
        }?;
        if cluster.leader()? != leader {
            return Err("the leader changed during the measurement".into());
        }
        cluster.compact().map(|_| figures)
    })
}

/// Prints the rows for clusters of 3, 5 and 7 members.
pub fn measure_cluster_sizes(table: &mut Table<'_>) -> Result<(), Failure> {
    let time = table.options.seconds / 2;
    for members in [3, 5, 7] {
        let clusters = start_filled(table, members, REGION)?;
        let title = format!(
            "{} ms, {members} members, {CLIENTS} writers: writes/s; CPU µs per write; bytes that the leader sends per write; p50 of 1 writer, ms",
            milliseconds(REGION)
        );
        table.row(&title, &clusters[0].network, |index| {
            let cluster = &clusters[index];
            let leader = clusters[index].leader()?;
            let one = closed_writes(cluster, leader, 1, time / 2)?;
            let many = closed_writes(cluster, leader, CLIENTS, time)?;
            cluster
                .compact()
                .map(|_| vec![many.per_second, many.cpu_us, many.sent_bytes, one.p50_ms])
        })?;
    }
    Ok(())
}

/// Starts a cluster of each program, and puts all keys.
fn start_filled(
    table: &Table<'_>,
    members: usize,
    round_trip: Duration,
) -> Result<Vec<Cluster>, Failure> {
    let clusters = Cluster::start_each(table.programs, members, round_trip)?;
    for cluster in &clusters {
        cluster.with_clients(&[cluster.leader()?], CLIENTS, async |clients| {
            put_all(clients, KEYS, key, VALUE).await
        })?;
    }
    Ok(clusters)
}

/// Runs an open loop of `rate` requests per second, spread evenly over the members on `hosts`.
pub fn open_loop(
    cluster: &Cluster,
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
            request.send(clients[host * CLIENTS + client].clone(), index)
        };
        Ok(load.run(rate, send).await?)
    })
}

/// Returns the p50 and the p99 at `PACED_RATE`. Fails if a request fails.
pub fn paced(
    cluster: &Cluster,
    hosts: &[usize],
    request: Request,
    time: Duration,
) -> Result<Figures, Failure> {
    match open_loop(cluster, hosts, request, OpenLoop::new(time), PACED_RATE)? {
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
struct Writes {
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    /// The CPU time of all members, in percent of a core.
    cpu_percent: f64,
    /// The CPU time of all members for a write.
    cpu_us: f64,
    /// The bytes that the clients' member sends to the other members for a write, including TCP and
    /// IP headers.
    sent_bytes: f64,
}

/// Runs a closed loop of `writers` clients at the member on `host`.
fn closed_writes(
    cluster: &Cluster,
    host: usize,
    writers: usize,
    time: Duration,
) -> Result<Writes, Failure> {
    cluster.with_clients(&[host], writers, async |clients| {
        let counter = Arc::new(AtomicUsize::new(0));
        let sent = counter.clone();
        let write = move |writer: usize| {
            Request::Write(VALUE).send(clients[writer].clone(), sent.fetch_add(1, Relaxed))
        };
        let begin = Instant::now();
        let cpu_before = cluster.cpu_time()?;
        let bytes_before = cluster.sent_bytes(host);
        let outcome = closed_loop(writers, time, 1, write).await?;
        let cpu_time = cluster.cpu_time()?.saturating_sub(cpu_before);
        let writes = counter.load(Relaxed) as f64;
        Ok(Writes {
            per_second: outcome.per_second,
            p50_ms: outcome.latency.ms_at(0.5),
            p99_ms: outcome.latency.ms_at(0.99),
            cpu_percent: 100.0 * cpu_time.div_duration_f64(begin.elapsed()),
            cpu_us: cpu_time.as_secs_f64() * 1e6 / writes,
            sent_bytes: (cluster.sent_bytes(host) - bytes_before) as f64 / writes,
        })
    })
}
