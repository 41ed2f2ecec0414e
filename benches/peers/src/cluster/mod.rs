//! Compares the write throughput of clusters of 3 in-memory nodes in one process. Clients write to the leader.

pub mod bare;
mod openraft;
pub mod openraft09;
pub mod openraft10;
pub mod ours;

use std::future::Future;
use std::sync::Arc;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use quorate::{MultiPaxos, Raft};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

use crate::Failure;
use crate::load::{Outcome, closed_loop};
use crate::median::median;
use crate::rounds::{Rounds, rate};

/// A cluster under test: a handle of the leader that keeps all 3 nodes alive.
pub trait Cluster: Clone + Send + Sync + 'static {
    /// Starts 3 nodes on the current runtime, and waits for the first write. Each log retains `log_entries_max` commands.
    fn start(log_entries_max: usize) -> impl Future<Output = Result<Self, Failure>>;
    /// Writes one command, and waits for the state machine's response.
    fn write(&self, command: Bytes) -> impl Future<Output = Result<(), Failure>> + Send;
    /// Writes `count` copies of a command with the system's best batching API, and waits for all responses.
    fn write_many(&self, command: Bytes, count: usize) -> impl Future<Output = Result<(), Failure>> + Send;
    /// Stops the nodes after all 3 have applied everything. A system must not gain throughput by leaving a follower behind.
    fn stop(self) -> impl Future<Output = Result<(), Failure>>;
}

/// The parameters of a comparison.
#[derive(Clone, Copy)]
pub struct Plan {
    pub rounds: usize,
    pub time: Duration,
    pub payload: usize,
    pub threading: Threading,
}

/// The assignment of nodes and clients to threads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Threading {
    /// Nodes and clients share one thread.
    SharedThread,
    /// The clients run on one thread, and the nodes on another.
    SeparateThreads,
    /// The setup of openraft's own benchmark: the clients run on one thread, and the nodes on a runtime with this number of workers.
    LikeOpenraft(usize),
}

impl Threading {
    /// Builds the runtime for the nodes.
    fn nodes(self) -> Result<Runtime, Failure> {
        match self {
            Self::SharedThread | Self::SeparateThreads => one_thread(),
            Self::LikeOpenraft(workers) => {
                Ok(Builder::new_multi_thread().worker_threads(workers).enable_all().build()?)
            }
        }
    }

    /// Returns the number of commands that each system's log retains. On one thread no follower lags, and a longer log only causes CPU cache
    /// misses. On several threads, a follower may need older entries to catch up.
    fn log_entries_max(self) -> usize {
        match self {
            Self::SharedThread | Self::SeparateThreads => 16_384,
            Self::LikeOpenraft(_) => 262_144,
        }
    }

    /// Returns the number of clients and the commands per call for the row that measures batches.
    fn batches(self) -> (usize, usize) {
        match self {
            Self::SharedThread | Self::SeparateThreads => (64, 64),
            Self::LikeOpenraft(_) => (4096, 4),
        }
    }

    fn name(self) -> String {
        match self {
            Self::SharedThread => "one current-thread runtime".to_owned(),
            Self::SeparateThreads => "clients on a runtime of their own".to_owned(),
            Self::LikeOpenraft(workers) => format!("clients on one thread, nodes on a runtime of {workers}"),
        }
    }
}

fn one_thread() -> Result<Runtime, Failure> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

/// The error message for a read of compacted entries. The error ends the run.
const ENTRIES_COMPACTED: &str = "a lagging node needs entries that were compacted";
/// Maximum time after the last write until every node has applied all entries.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The sampling interval for latency: each client times 1 request in 8.
const TIMED: usize = 8;

/// Starts a cluster, measures closed-loop writes with `batch` commands per call, and stops the cluster.
fn measure<C: Cluster>(plan: Plan, clients: usize, batch: usize) -> Result<Outcome, Failure> {
    let command = Bytes::from(vec![7; plan.payload]);
    let drive = move |cluster: C| {
        let cluster = Arc::new(cluster);
        closed_loop(clients, plan.time, TIMED, move |_| {
            let (cluster, command) = (cluster.clone(), command.clone());
            async move {
                if batch == 1 {
                    cluster.write(command).await
                } else {
                    cluster.write_many(command, batch).await
                }
            }
        })
    };
    let log_entries_max = plan.threading.log_entries_max();
    if plan.threading == Threading::SharedThread {
        return one_thread()?.block_on(async {
            let cluster = C::start(log_entries_max).await?;
            let outcome = drive(cluster.clone()).await?;
            cluster.stop().await?;
            Ok(outcome)
        });
    }
    let (started, handle) = mpsc::channel();
    let (stop, stopped) = oneshot::channel::<()>();
    let nodes = thread::spawn(move || -> Result<(), Failure> {
        plan.threading.nodes()?.block_on(async {
            let cluster = C::start(log_entries_max).await?;
            started.send(cluster.clone())?;
            let _ = stopped.await;
            cluster.stop().await?;
            Ok(())
        })
    });
    let outcome =
        handle.recv().map_err(Into::into).and_then(|cluster| one_thread()?.block_on(drive(cluster)));
    drop(stop);
    nodes.join().map_err(|_| "the thread of the nodes panicked")??;
    outcome
}

type Measure = fn(Plan, usize, usize) -> Result<Outcome, Failure>;

const CONTESTANTS: [(&str, Measure); 5] = [
    ("openraft 0.9.26", measure::<openraft09::Nodes>),
    ("openraft 0.10.2", measure::<openraft10::Nodes>),
    ("quorate, raft", measure::<ours::Nodes<Raft>>),
    ("quorate, multi-paxos", measure::<ours::Nodes<MultiPaxos>>),
    ("tasks without a protocol", measure::<bare::Tasks>),
];

/// Prints the throughput of each system and the ratios, with a row for each number of clients and a row for batches.
pub fn table(plan: Plan, clients: &[usize]) -> Result<(), Failure> {
    let names = CONTESTANTS.map(|(name, _)| name);
    println!(
        "\nWrites per second: three nodes in one process, in memory, {} bytes, {}; median of {} rounds of {:?}\n",
        plan.payload,
        plan.threading.name(),
        plan.rounds,
        plan.time
    );
    println!(
        "| clients | {} | raft / better openraft | multi-paxos / better openraft | tasks / better openraft | raft / tasks |",
        names.join(" | ")
    );
    println!("|---|{}", "---|".repeat(names.len() + 4));
    let row = |name: String, clients: usize, batch: usize| -> Result<(), Failure> {
        let mut p50 = vec![Vec::new(); names.len()];
        let rounds = Rounds::run(&names, plan.rounds, |contestant| {
            let outcome = CONTESTANTS[contestant].1(plan, clients, batch)?;
            p50[contestant].push(outcome.latency.ms_at(0.5));
            Ok(outcome.per_second * batch as f64)
        })?;
        let cell = |it: usize| format!("{} ({:.3} ms)", rate(rounds.median(it)), median(&p50[it]));
        let cells: Vec<String> = (0..names.len()).map(cell).collect();
        let pairs: [(usize, &[usize]); 4] = [(2, &[0, 1]), (3, &[0, 1]), (4, &[0, 1]), (2, &[4])];
        let ratios = pairs.map(|(ours, theirs)| format!("{:.2}", rounds.ratio(ours, theirs)));
        println!("| {name} | {} | {} |", cells.join(" | "), ratios.join(" | "));
        Ok(())
    };
    clients.iter().try_for_each(|clients| row(clients.to_string(), *clients, 1))?;
    let (clients, batch) = plan.threading.batches();
    row(format!("{clients}, each {batch} commands at once"), clients, batch)
}
