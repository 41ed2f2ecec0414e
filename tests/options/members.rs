//! Clusters in virtual time: they serve writes, change their members, and are quiet without requests.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use quorate::config::ApplyOn;
use quorate::engine::Engine;
use quorate::local::LocalNetwork;
use quorate::{Node, Options};
use storage_file::simulated::SimulatedDisk;
use storage_file::{FileLog, FileLogConfig};
use testkit::Random;
use tokio::time::{sleep, timeout};

use crate::awaited::Awaited;
use crate::values::{Choose, ENDS, assert_none, drawn, ends, names, seeds};
use tests::imagined::{Imagined, NEVER};
use tests::watched::Watched;

const INITIAL_MEMBERS: u64 = 3;
const WRITES: u64 = 30;
/// What a cluster may do in a second of rest, besides its heartbeats.
const CALM_PER_SECOND: u64 = 20;
/// Frames for each heartbeat: to every other member and back, and as many from members of an engine without a leader.
const FRAMES_PER_HEARTBEAT: u64 = 2 * INITIAL_MEMBERS * (INITIAL_MEMBERS - 1);
/// How often a change of members is asked for until it is done.
const CHANGES_MAX: usize = 20;
/// Small, because a log fills the segment that comes next with zeros.
const SEGMENT_BYTES: u64 = 16 << 10;

struct Cluster<'a, E: Engine> {
    options: &'a Options,
    engine: &'a E::Options,
    network: LocalNetwork,
    clock: Imagined,
    nodes: Vec<Node<Awaited>>,
    /// It has the logs of all members, and counts their syncs.
    disk: SimulatedDisk,
    /// What all members have done together.
    writes: Arc<AtomicU64>,
    frames: Arc<AtomicU64>,
    written: u64,
}

impl<'a, E: Engine> Cluster<'a, E> {
    fn found(options: &'a Options, engine: &'a E::Options) -> Result<Self, String> {
        let mut cluster = Self {
            options,
            engine,
            network: LocalNetwork::new(),
            clock: Imagined::begin(),
            nodes: Vec::new(),
            disk: SimulatedDisk::new(0),
            writes: Arc::default(),
            frames: Arc::default(),
            written: 0,
        };
        (1..=INITIAL_MEMBERS).try_for_each(|id| cluster.start(id))?;
        Ok(cluster)
    }

    /// Those beyond the initial members wait to be added.
    fn start(&mut self, id: u64) -> Result<(), String> {
        let (writes, frames) = (self.writes.clone(), self.frames.clone());
        let count_write = move |_: &_| {
            writes.fetch_add(1, Relaxed);
            Ok(())
        };
        let count_frame = move |_, _: &_| {
            frames.fetch_add(1, Relaxed);
        };
        // Virtual time would not wait for the log's threads.
        let config = FileLogConfig::default().inline(true).segment_bytes(SEGMENT_BYTES);
        let log = FileLog::open_in_with_config(self.disk.folder(id.to_string()), config).expect("a new log");
        let builder = Node::builder("options", id, 1..=INITIAL_MEMBERS, Awaited::new())
            .storage(Watched(log, count_write))
            .transport(Watched(self.network.transport(id), count_frame))
            .clock(self.clock.clone())
            .engine::<E>()
            .engine_options(self.engine.clone())
            .options(Options { apply_on: ApplyOn::Inline, seed: Some(id), ..self.options.clone() });
        let node = if id > INITIAL_MEMBERS { builder.join().start() } else { builder.start() };
        self.nodes.push(node.map_err(|error| format!("it does not start: {error}"))?);
        Ok(())
    }

    /// Writes on one node after the other.
    async fn write(&mut self, writes: u64) -> Result<(), String> {
        for _ in 0..writes {
            self.written += 1;
            let node = &self.nodes[self.written as usize % self.nodes.len()];
            let answered = timeout(NEVER / 2, node.propose(1)).await.map_err(|_| "a write has no end")?;
            let told = answered.map_err(|error| format!("a write fails: {error}"))?;
            if told != self.written {
                return Err(format!("{told} instead of {}", self.written));
            }
        }
        Ok(())
    }

    /// One joins, and another leaves. What has no known end is asked for again, as an operator does.
    async fn replace_one(&mut self) -> Result<(), String> {
        let (new, old) = (INITIAL_MEMBERS + 1, 1);
        self.start(new)?;
        let node = &self.nodes[1];
        for step in ["add_learner", "promote", "remove"] {
            let mut words = String::new();
            for _ in 0..CHANGES_MAX {
                let change = async {
                    match step {
                        "add_learner" => node.add_learner(new, "").await,
                        "promote" => node.promote(new).await,
                        _ => node.remove(old).await,
                    }
                };
                let ended = timeout(NEVER, change).await.map_err(|_| format!("{step} has no end"))?;
                words = ended.err().map_or_else(String::new, |error| error.to_string());
                // If the first outcome was unknown, the repeated request may be refused because there is nothing left to do.
                if words.is_empty() || words.contains("there is nothing to remove") {
                    words.clear();
                    break;
                }
                sleep(self.options.timing.heartbeat * 10).await; // what was begun continues meanwhile
            }
            if !words.is_empty() {
                return Err(format!("{step} fails: {words}"));
            }
        }
        self.nodes.remove(0).shutdown().await;
        Ok(())
    }

    /// The syncs of files and folders so far: of logs, snapshots and what is kept beside them.
    fn syncs(&self) -> u64 {
        let counts = self.disk.counts();
        counts.syncs + counts.folder_syncs
    }

    /// Without requests, little happens.
    async fn rest(&self) -> Result<(), String> {
        let heartbeat = self.options.timing.heartbeat;
        let rest = (heartbeat * 20).max(Duration::from_secs(1));
        // What follows from the last write; and without a leader, members compare clocks for a while after a start.
        sleep(rest + self.options.timing.election_timeout_max * 3).await;
        let take_counts = || [&self.writes, &self.frames].map(|count| count.swap(0, Relaxed));
        take_counts();
        let synced = self.syncs();
        assert!(synced >= self.written, "each write is synced, and counted");
        sleep(rest).await;
        let ([writes, frames], syncs) = (take_counts(), self.syncs() - synced);
        let calm = CALM_PER_SECOND * rest.as_secs().max(1);
        let heartbeats = (rest.as_nanos() / heartbeat.as_nanos()) as u64 + 1;
        if writes > calm || syncs > calm || frames > calm + heartbeats * FRAMES_PER_HEARTBEAT {
            return Err(format!(
                "{writes} writes, {syncs} syncs and {frames} frames within {rest:?} of rest"
            ));
        }
        match self.nodes.iter().find_map(|node| node.status().stopped.clone()) {
            Some(cause) => Err(format!("a node has stopped: {cause}")),
            None => Ok(()),
        }
    }
}

/// Checks that a cluster with these options serves writes and changes of its members, and is quiet afterwards. Returns what fails.
async fn tried<E: Engine>(options: &Options, engine: &E::Options) -> Result<(), String> {
    let mut cluster = Cluster::<E>::found(options, engine)?;
    cluster.write(WRITES).await?;
    cluster.rest().await?;
    if E::CAPABILITIES.membership_change {
        cluster.replace_one().await?;
        cluster.write(WRITES).await?;
        cluster.rest().await?;
    }
    Ok(())
}

/// The options of an engine, each that has a range as `choose` says. Not the sizes of quorums: these must fit the members, and
/// are refused at the start otherwise.
#[allow(unused_variables, reason = "not every engine is compiled in")]
fn choose_for<E: Engine>(choose: Choose<'_>) -> E::Options {
    let choose = &mut |option: &'static str, range| {
        if option.ends_with("_quorum") { None } else { choose(option, range) }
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
    options
}

/// What goes wrong with these options, if anything does.
fn problem<E: Engine>(what: &str, options: &Options, engine: &E::Options) -> Option<String> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().start_paused(true).build().expect("a runtime");
    let problem = runtime.block_on(tried::<E>(options, engine)).err()?;
    Some(format!("{}, {what}: {problem}; with {options:?} and {engine:?}", E::NAME))
}

const FRAME_BYTES_MAX: usize = 16 << 20;

/// Each option at either end of its range, with the default of all others as far as they fit.
pub(crate) fn either_end_of_each_range_does_no_harm<E: Engine>() {
    let names = names(&mut |choose| {
        let _ = (Options::default().choose(choose), choose_for::<E>(choose));
    });
    assert!(names.len() > 20, "{names:?}");
    let mut problems = Vec::new();
    for name in names {
        for (end, at) in ENDS.into_iter().zip(0..) {
            let mut choose = |option, range| (option == name).then(|| ends(option, &range)[at]);
            let (options, engine) = (Options::default().choose(&mut choose), choose_for::<E>(&mut choose));
            if options.check(FRAME_BYTES_MAX).is_ok() {
                problems.extend(problem::<E>(&format!("{name} at its {end}"), &options, &engine));
            }
        }
    }
    assert_none(&problems);
}

/// Several options at once, drawn by chance; what the check refuses is drawn again.
pub(crate) fn what_passes_the_check_does_no_harm<E: Engine>() {
    let mut problems = Vec::new();
    for seed in seeds() {
        let mut random = Random::new(seed);
        let (options, engine) = loop {
            let mut choose = |option, range| random.one_in(4).then(|| drawn(&mut random, option, &range));
            let (options, engine) = (Options::default().choose(&mut choose), choose_for::<E>(&mut choose));
            if options.check(FRAME_BYTES_MAX).is_ok() {
                break (options, engine);
            }
        };
        problems.extend(problem::<E>(&format!("seed {seed}"), &options, &engine));
    }
    assert_none(&problems);
}

/// Why a node does not start with these.
#[cfg(all(feature = "raft", feature = "multi-paxos"))]
pub(crate) fn refusal<E: Engine>(options: Options, engine: E::Options) -> String {
    let node = tests::nodes::lone_node("options", Awaited::new()).engine::<E>().engine_options(engine);
    node.options(options).start().map_or_else(|error| error.to_string(), |_| "it starts".to_owned())
}
