//! Three nodes in one process, in memory: clients write at the leader.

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

/// A cluster to measure: a handle on the leader that keeps all three nodes alive.
pub trait Cluster: Clone + Send + Sync + 'static {
    /// Starts three nodes on the current runtime, whose logs keep so many commands, and waits for the first write.
    fn start(log_entries_max: usize) -> impl Future<Output = Result<Self, Failure>>;
    /// Writes one command, and waits for the answer of the state machine.
    fn write(&self, command: Bytes) -> impl Future<Output = Result<(), Failure>> + Send;
    /// Hands over so many commands at once, the way that suits it best, and waits for all answers.
    fn write_many(&self, command: Bytes, count: usize) -> impl Future<Output = Result<(), Failure>> + Send;
    /// Stops the nodes, once all three have applied everything: one that was left behind would have spared the others work.
    fn stop(self) -> impl Future<Output = Result<(), Failure>>;
}

/// What is measured, and for how long.
#[derive(Clone, Copy)]
pub struct Plan {
    pub rounds: usize,
    pub time: Duration,
    pub payload: usize,
    pub place: Place,
}

/// Where nodes and clients run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// All on one thread.
    Together,
    /// Clients on a thread of their own, nodes on another.
    Apart,
    /// As in openraft's own benchmark: clients on a thread of their own, nodes on a runtime of so many workers.
    LikeOpenraft(usize),
}

impl Place {
    fn nodes(self) -> Result<Runtime, Failure> {
        match self {
            Self::Together | Self::Apart => one_thread(),
            Self::LikeOpenraft(workers) => {
                Ok(Builder::new_multi_thread().worker_threads(workers).enable_all().build()?)
            }
        }
    }

    /// How many commands each system's log keeps. On one thread no follower falls behind, and more would only push each other out of
    /// the processor's cache; on several, a follower may have to catch up.
    fn log_entries_max(self) -> usize {
        match self {
            Self::Together | Self::Apart => 16_384,
            Self::LikeOpenraft(_) => 262_144,
        }
    }

    /// The row of batches: so many clients, each of which hands over so many commands at once.
    fn batches(self) -> (usize, usize) {
        match self {
            Self::Together | Self::Apart => (64, 64),
            Self::LikeOpenraft(_) => (4096, 4),
        }
    }

    fn name(self) -> String {
        match self {
            Self::Together => "one current-thread runtime".to_owned(),
            Self::Apart => "clients on a runtime of their own".to_owned(),
            Self::LikeOpenraft(workers) => format!("clients on one thread, nodes on a runtime of {workers}"),
        }
    }
}

fn one_thread() -> Result<Runtime, Failure> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

/// The error for a node that needs trimmed entries. It ends the run.
const FORGOTTEN: &str = "a node is further behind than the log reaches back";
/// A node that has not applied everything so long after the last write was left behind.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// One request in so many is timed.
const TIMED: usize = 8;

/// One measurement. `batch` commands are handed over at once.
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
    let log_entries_max = plan.place.log_entries_max();
    if plan.place == Place::Together {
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
        plan.place.nodes()?.block_on(async {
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

/// Prints the table: a row per number of clients, one for batches, and the ratios.
pub fn table(plan: Plan, clients: &[usize]) -> Result<(), Failure> {
    let names = CONTESTANTS.map(|(name, _)| name);
    println!(
        "\nWrites per second: three nodes in one process, in memory, {} bytes, {}; median of {} rounds of {:?}\n",
        plan.payload,
        plan.place.name(),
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
    let (clients, batch) = plan.place.batches();
    row(format!("{clients}, each {batch} commands at once"), clients, batch)
}
