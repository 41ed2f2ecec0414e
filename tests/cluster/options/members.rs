//! Node and engine options, on clusters in virtual time. Each cluster serves writes, changes its
//! membership, and does little when idle.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use quorate::config::{ApplyOn, FileLogConfig};
use quorate::engine::Engine;
use quorate::{FileLog, NodeConfig};
use quorate_node::internal::NodeConfigInternals;
use quorate_storage_file::internal::simulated::SimulatedDisk;
use quorate_testkit::Random;
use quorate_tests::virtual_clock::{NEVER, VirtualClock};
use quorate_tests::watched::Watched;
use quorate_tests::{ClusterSetup, TestCluster};
use tokio::time::{sleep, timeout};

use super::awaited::{Awaited, await_apply_threads};
use super::values::{Choose, ENDS, assert_none, drawn, ends, names, seeds};

const INITIAL_MEMBERS: u64 = 3;
const WRITES: u64 = 30;
/// The limit on writes, syncs and frames per second in an idle cluster, in addition to heartbeats
/// and health checks.
const IDLE_OPERATIONS_PER_SECOND: u64 = 20;
/// The frames per round of heartbeats or health checks: a request and a response from each member
/// to each other member.
const FRAMES_PER_ROUND: u64 = 2 * INITIAL_MEMBERS * (INITIAL_MEMBERS - 1);
/// The maximum number of attempts at a membership change.
const CHANGES_MAX: usize = 20;
/// The segment size. It is small because the log zero-fills the next segment.
const SEGMENT_BYTES: u64 = 16 << 10;

/// A cluster under test, with the counts of its work.
struct Trial<'a> {
    options: &'a NodeConfig,
    cluster: TestCluster<Awaited>,
    /// The disk that holds the logs of all members, and counts their syncs.
    disk: SimulatedDisk,
    /// The number of log writes of all members.
    writes: Arc<AtomicU64>,
    frames: Arc<AtomicU64>,
    written: u64,
}

impl<'a> Trial<'a> {
    fn bootstrap<E: Engine>(options: &'a NodeConfig, engine: E::Options) -> Result<Self, String> {
        let disk = SimulatedDisk::new(0);
        let [writes, frames] = [(); 2].map(|()| Arc::new(AtomicU64::new(0)));
        let shared = (disk.clone(), writes.clone(), frames.clone());
        let clock = VirtualClock::begin();
        let setup = ClusterSetup::<E>::new("options", 1..=INITIAL_MEMBERS).config(options.clone());
        let cluster = setup.start_with(move |setup, id| {
            let (disk, writes, frames) = shared.clone();
            let count_write = move |_: &_| {
                writes.fetch_add(1, Relaxed);
                Ok(())
            };
            let count_frame = move |_, _: &_| {
                frames.fetch_add(1, Relaxed);
            };
            // Virtual time would not wait for the log's threads.
            let config = FileLogConfig::default()
                .inline(true)
                .segment_bytes(SEGMENT_BYTES);
            let log = FileLog::open_in_with_config(disk.folder(id.to_string()), config)
                .expect("a new log");
            setup
                .builder_on(id, Awaited::new(), Watched(log, count_write))
                .transport(Watched(setup.network.transport(id), count_frame))
                .clock(clock.clone())
                .engine_options(engine.clone())
                .config(
                    setup
                        .config
                        .clone()
                        .apply_on(Some(ApplyOn::Inline))
                        .seed(Some(id)),
                )
        });
        let cluster = cluster.map_err(|error| format!("the node does not start: {error}"))?;
        Ok(Self {
            options,
            cluster,
            disk,
            writes,
            frames,
            written: 0,
        })
    }

    /// Proposes `writes` commands round-robin, and checks the responses.
    async fn write(&mut self, writes: u64) -> Result<(), String> {
        for _ in 0..writes {
            self.written += 1;
            let nodes = self.cluster.nodes();
            let node = &nodes[self.written as usize % nodes.len()];
            let answered = tokio::select! {
                answered = timeout(NEVER / 2, node.propose(1)) => answered.map_err(|_| "a write times out")?,
                never = await_apply_threads(node, self.options.request_timeout / 4) => match never {},
            };
            let response = answered.map_err(|error| format!("a write fails: {error}"))?;
            if response != self.written {
                return Err(format!("{response} instead of {}", self.written));
            }
        }
        Ok(())
    }

    /// Adds a node and removes node 1. Retries each failed step, as an operator would.
    async fn replace_one(&mut self) -> Result<(), String> {
        let new = INITIAL_MEMBERS + 1;
        let old = 1;
        self.cluster.start(new);
        let node = self.cluster.node(2);
        for step in ["add_learner", "promote", "remove"] {
            let mut error_text = String::new();
            for _ in 0..CHANGES_MAX {
                let change = async {
                    match step {
                        "add_learner" => node.add_learner(new, "").await,
                        "promote" => node.promote(new).await,
                        _ => node.remove(old).await,
                    }
                };
                let ended = timeout(NEVER, change)
                    .await
                    .map_err(|_| format!("{step} times out"))?;
                error_text = ended
                    .err()
                    .map_or_else(String::new, |error| error.to_string());
                // If the first outcome was unknown, the repeated request may be refused because
                // there is nothing left to do.
                if error_text.is_empty() || error_text.contains("there is nothing to remove") {
                    error_text.clear();
                    break;
                }
                sleep(self.options.heartbeat * 10).await; // a change in progress continues meanwhile
            }
            if !error_text.is_empty() {
                return Err(format!("{step} fails: {error_text}"));
            }
        }
        self.cluster.stop(old).await;
        Ok(())
    }

    /// Returns the number of file and directory syncs so far, of logs, snapshots and metadata.
    fn syncs(&self) -> u64 {
        let counts = self.disk.counts();
        counts.syncs + counts.folder_syncs
    }

    /// Checks that the idle cluster writes, syncs and sends little.
    async fn check_idle(&self) -> Result<(), String> {
        let heartbeat = self.options.heartbeat;
        let idle_time = (heartbeat * 20).max(Duration::from_secs(1));
        // Let the last write settle. Without a leader, members also compare clocks for a while
        // after a start.
        sleep(idle_time + self.options.election_timeout_max * 3).await;
        let take_counts = || [&self.writes, &self.frames].map(|count| count.swap(0, Relaxed));
        take_counts();
        let synced = self.syncs();
        assert!(synced >= self.written, "each write is synced, and counted");
        sleep(idle_time).await;
        let [writes, frames] = take_counts();
        let syncs = self.syncs() - synced;
        let idle_max = IDLE_OPERATIONS_PER_SECOND * idle_time.as_secs().max(1);
        let heartbeats = (idle_time.as_nanos() / heartbeat.as_nanos()) as u64 + 1;
        // tokio's timers have a resolution of 1 ms.
        let health_checks = match self.options.health_interval {
            Duration::ZERO => 0,
            interval => (idle_time.as_millis() / interval.as_millis().max(1)) as u64,
        };
        let frames_max = idle_max + (heartbeats + health_checks) * FRAMES_PER_ROUND;
        if writes > idle_max || syncs > idle_max || frames > frames_max {
            return Err(format!(
                "{writes} writes, {syncs} syncs and {frames} frames within {idle_time:?} without requests"
            ));
        }
        match self
            .cluster
            .nodes()
            .iter()
            .find_map(|node| node.status().stopped.clone())
        {
            Some(cause) => Err(format!("a node has stopped: {cause}")),
            None => Ok(()),
        }
    }
}

/// Checks that a cluster with these options serves writes and membership changes, and is idle
/// afterwards. Returns the first failure.
async fn check_cluster<E: Engine>(options: &NodeConfig, engine: &E::Options) -> Result<(), String> {
    let mut trial = Trial::bootstrap::<E>(options, engine.clone())?;
    trial.write(WRITES).await?;
    trial.check_idle().await?;
    trial.replace_one().await?;
    trial.write(WRITES).await?;
    trial.check_idle().await?;
    Ok(())
}

/// Returns the engine's options, with each ranged option set by `choose`. Quorum sizes keep their
/// defaults, because a node refuses sizes that do not fit the membership.
#[allow(unused_variables, reason = "not every engine is compiled in")]
fn choose_for<E: Engine>(choose: Choose<'_>) -> E::Options {
    let choose = &mut |option: &'static str, range| {
        if option.ends_with("_quorum") {
            None
        } else {
            choose(option, range)
        }
    };
    let mut options = E::Options::default();
    let any: &mut dyn Any = &mut options;
    #[cfg(feature = "raft")]
    if let Some(raft) = any.downcast_mut::<quorate::config::RaftConfig>() {
        *raft = raft.clone().choose(choose);
    }
    #[cfg(feature = "multi-paxos")]
    if let Some(multi_paxos) = any.downcast_mut::<quorate::config::MultiPaxosConfig>() {
        *multi_paxos = multi_paxos.clone().choose(choose);
    }
    #[cfg(feature = "paxos")]
    if let Some(paxos) = any.downcast_mut::<quorate::config::PaxosConfig>() {
        *paxos = paxos.clone().choose(choose);
    }
    options
}

/// Runs [`check_cluster`] in virtual time, and returns a description of the failure, if any.
fn problem<E: Engine>(what: &str, options: &NodeConfig, engine: &E::Options) -> Option<String> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime
        .enable_all()
        .start_paused(true)
        .build()
        .expect("a runtime");
    let problem = runtime
        .block_on(check_cluster::<E>(options, engine))
        .err()?;
    Some(format!(
        "{}, {what}: {problem}; with {options:?} and {engine:?}",
        E::NAME
    ))
}

const FRAME_BYTES_MAX: usize = 16 << 20;
/// A membership change of Multi-Paxos fills the whole window. With a single entry in each frame,
/// the largest window takes many minutes, so only the test of the range bounds uses it.
const RANDOM_WINDOW_MAX: u128 = 20_000;

/// Sets one option at a time to each bound of its range. Skips values that conflict with the
/// defaults of other options.
pub(crate) fn cluster_with_options_at_range_bounds_works<E: Engine>() {
    let names = names(&mut |choose| {
        let _ = (
            NodeConfig::default().choose(choose),
            choose_for::<E>(choose),
        );
    });
    assert!(names.len() > 20, "{names:?}");
    let mut problems = Vec::new();
    for name in names {
        for (end, at) in ENDS.into_iter().zip(0..) {
            let mut choose = |option, range| (option == name).then(|| ends(option, &range)[at]);
            let options = NodeConfig::default().choose(&mut choose);
            let engine = choose_for::<E>(&mut choose);
            if options.check_with_transport(FRAME_BYTES_MAX).is_ok() {
                problems.extend(problem::<E>(
                    &format!("{name} at its {end}"),
                    &options,
                    &engine,
                ));
            }
        }
    }
    assert_none(&problems);
}

/// Sets several options at once to random values. Draws again if validation rejects the values.
pub(crate) fn cluster_with_random_valid_options_works<E: Engine>() {
    let mut problems = Vec::new();
    for seed in seeds() {
        let mut random = Random::new(seed);
        let (mut options, engine) = loop {
            let mut choose = |option, range| {
                let value = random
                    .one_in(4)
                    .then(|| drawn(&mut random, option, &range))?;
                Some(if option == "window_entries_max" {
                    value.min(RANDOM_WINDOW_MAX)
                } else {
                    value
                })
            };
            let options = NodeConfig::default().choose(&mut choose);
            let engine = choose_for::<E>(&mut choose);
            if options.check_with_transport(FRAME_BYTES_MAX).is_ok() {
                break (options, engine);
            }
        };
        // A run lasts for hundreds of heartbeat intervals, which may be hours. A health check in
        // each millisecond would take too long.
        if !options.health_interval.is_zero() {
            options.health_interval = options.health_interval.max(options.heartbeat);
        }
        problems.extend(problem::<E>(&format!("seed {seed}"), &options, &engine));
    }
    assert_none(&problems);
}

/// Returns the error with which a node refuses to start with these options.
#[cfg(all(feature = "raft", feature = "multi-paxos"))]
pub(crate) fn refusal<E: Engine>(options: NodeConfig, engine: E::Options) -> String {
    let node = quorate_tests::lone_node("options", Awaited::new())
        .engine::<E>()
        .engine_options(engine);
    node.config(options)
        .start()
        .map_or_else(|error| error.to_string(), |_| "the node starts".to_owned())
}
