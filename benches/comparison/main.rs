//! Measures the share of the throughput that the comparison of replicas costs.
//!
//! That share is below the noise between two runs. So the benchmark begins one round under load,
//! measures the writes that the round displaces, and divides them by the writes of the pause that
//! would follow.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use benches::Failure;
use benches::load::{Table, rounds};
use clap::Parser;
use quorate::internal::NodeInternals;
use quorate::{ApplyContext, Node, NodeConfig, Raft, StateMachine, local, snapshot_with_serde};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

const CLIENTS: u64 = 64;
const VALUE_BYTES: usize = 100;
/// Time for which the rate before and after a round is measured.
const BASELINE: Duration = Duration::from_millis(500);
/// The ratio of the pause after a round to its duration.
const PAUSE_FACTOR: f64 = 100.0;

/// Measures three members in this process, with logs and a network in memory.
#[derive(Parser)]
struct Options {
    /// Numbers of keys in the state.
    #[arg(long, value_delimiter = ',', default_values_t = [10_000, 100_000, 1_000_000])]
    keys: Vec<u64>,
    /// Number of rounds. The table shows medians and ranges.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Ignored. `cargo bench` passes this flag to every benchmark.
    #[arg(long, hide = true)]
    bench: bool,
}

/// A map of the standard library, so that each view copies the whole state.
#[derive(Clone, Serialize, Deserialize)]
struct Texts {
    texts: BTreeMap<u64, String>,
    /// Each copy of the state holds this count.
    #[serde(skip)]
    copies: Arc<()>,
}

impl StateMachine for Texts {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, key: u64) {
        self.texts.insert(key, "x".repeat(VALUE_BYTES));
    }

    snapshot_with_serde!(nonblocking);
}

/// What the clients have seen so far.
#[derive(Default)]
struct Progress {
    writes: AtomicU64,
    longest_micros: AtomicU64,
}

impl Progress {
    /// Returns the number of writes during `work`, and its duration in seconds.
    async fn during(&self, work: impl Future<Output = ()>) -> (f64, f64) {
        let (before, start) = (self.writes.load(Relaxed), Instant::now());
        work.await;
        let writes = u32::try_from(self.writes.load(Relaxed) - before).unwrap_or(u32::MAX);
        (writes.into(), start.elapsed().as_secs_f64())
    }

    async fn rate(&self) -> f64 {
        let (writes, seconds) = self.during(sleep(BASELINE)).await;
        writes / seconds
    }
}

async fn write(node: Node<Texts>, first: u64, keys: u64, progress: Arc<Progress>) {
    for key in (first..).step_by(7919) {
        let start = Instant::now();
        if node.propose(key % keys).await.is_ok() {
            progress.writes.fetch_add(1, Relaxed);
        }
        let micros = start.elapsed().as_micros() as u64;
        progress.longest_micros.fetch_max(micros, Relaxed);
    }
}

async fn measure(keys: u64, table: &mut Table) -> Result<(), Failure> {
    let state = Texts {
        texts: (0..keys)
            .map(|key| (key, "x".repeat(VALUE_BYTES)))
            .collect(),
        copies: Arc::default(),
    };
    let defaults = NodeConfig::default();
    let pause_min = defaults.compare_interval_min.as_secs_f64();
    // Neither a snapshot nor a scheduled round may copy the state meanwhile.
    let config = defaults
        .strict_checks(Some(false))
        .snapshot_every_bytes(0)
        .compare_interval_min(Duration::from_hours(1));
    let nodes = local::cluster_with_config::<Raft, _, 3>(|| state.clone(), &config)?;
    let leader = &nodes[nodes[0].wait_for_leader().await?.0 as usize - 1];
    let progress = Arc::<Progress>::default();
    let mut clients = JoinSet::new();
    for client in 0..CLIENTS {
        clients.spawn(write(leader.clone(), client, keys, progress.clone()));
    }
    sleep(BASELINE).await;
    let before = progress.rate().await;
    let live = Arc::strong_count(&state.copies);
    progress.longest_micros.store(0, Relaxed);
    let round = async {
        let _ = leader.begin_comparison().await;
        for node in &nodes {
            // The read follows the node's copy of the state.
            let _ = node.read(|_| ()).await;
        }
        while Arc::strong_count(&state.copies) > live {
            sleep(Duration::from_millis(1)).await;
        }
    };
    let (writes, seconds) = progress.during(round).await;
    let longest = Duration::from_micros(progress.longest_micros.load(Relaxed));
    let rate = before.midpoint(progress.rate().await);
    clients.shutdown().await;
    for node in &nodes {
        node.shutdown().await;
    }
    let pause = pause_min.max(seconds * PAUSE_FACTOR);
    let cost = (seconds - writes / rate) / (seconds + pause);
    let row = [&*keys.to_string()];
    table.record(&row, "round, ms", seconds * 1e3);
    table.record(&row, "longest write, ms", longest.as_secs_f64() * 1e3);
    table.record(&row, "pause, s", pause);
    table.record(&row, "throughput lost, %", cost * 100.0);
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let options = Options::parse();
    let mut table = Table::new("comparison", &["keys"]);
    for (_, keys) in rounds(options.rounds, options.keys) {
        measure(keys, &mut table).await?;
    }
    Ok(table.publish()?)
}
