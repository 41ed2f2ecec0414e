//! One run of a [`Service`]: the faults with the rolling upgrade, the recovery, a power loss of all members, and the replay.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use consensus_api::{ChangePosition, Engine, Failure, GroupId, Index, NodeId, StateMachine};
use node::NodeConfig;

use super::drive::Drive;
use super::history::{History, Replica};
use super::member::{Member, NEW_MEMBER, World};
use super::probe::{Probe, Recorder};
use super::{Failed, Program, Report, Service};
use crate::Random;
use crate::hosts::{Boot, BootError, Fault, Setup, Simulation};
use crate::shared::Shared;

const INITIAL_MEMBERS: u64 = 3;
/// Duration of the faults, in seconds.
const FAULT_SECONDS: u64 = 24;
/// Timeout of the recovery after the faults.
const RECOVERY_MAX: Duration = Duration::from_secs(120);
/// Number of journal lines in a failure.
const JOURNAL_LINES_MAX: usize = 25;

/// The parts of a run that all processes share.
#[derive(Clone)]
struct Cluster {
    config: NodeConfig,
    drives: Vec<Drive>,
    /// The members that start with the earlier program.
    not_upgraded: Shared<BTreeSet<NodeId>>,
    history: Shared<History>,
    world: Shared<World>,
}

/// A function that starts a node with one release of the service.
type Start = Box<dyn Fn(&Cluster, Boot<Drive>, Replica) -> Result<(), BootError>>;

/// A service on an engine, with the types of both erased, so that [`run_erased`] is compiled once.
struct ErasedService<'a> {
    engine: &'static str,
    can_add_members: bool,
    start: Start,
    start_earlier: Option<Start>,
    replay: &'a dyn Fn(&Cluster, Random) -> Result<(), Failure>,
}

pub(super) fn run<E: Engine, S: StateMachine, Earlier: StateMachine>(
    service: &Service<S, Earlier>,
    seed: u64,
    options: E::Options,
) -> Result<Report, Failed> {
    let erased = ErasedService {
        engine: E::NAME.0,
        can_add_members: E::CAPABILITIES.membership_change,
        start: erase::<E, _>(service.program.clone(), options.clone()),
        start_earlier: service.earlier.clone().map(|earlier| erase::<E, _>(earlier, options)),
        replay: &|cluster, rng| cluster.replay(&service.program, rng),
    };
    run_erased(erased, seed)
}

fn erase<E: Engine, S: StateMachine>(program: Program<S>, options: E::Options) -> Start {
    Box::new(move |cluster, boot, replica| cluster.start::<E, S>(boot, &program, replica, options.clone()))
}

fn run_erased(service: ErasedService<'_>, seed: u64) -> Result<Report, Failed> {
    let ErasedService { engine, can_add_members, start, start_earlier, replay } = service;
    let failed = |cause, journal| Failed { seed, engine, cause, journal };
    let mut rng = Random::new(seed).stream("service", 0);
    let mut setup = Setup::new(seed, INITIAL_MEMBERS + u64::from(can_add_members));
    setup.fault_duration_max = Duration::from_secs(rng.choose([2, 6]));
    setup.disk_delay = Duration::from_micros(100)..=Duration::from_millis(rng.choose([2, 20]));
    let no_directory = |error| failed(format!("cannot create a temporary directory: {error}"), String::new());
    let cluster = Cluster::drawn(&mut rng, setup.nodes, start_earlier.is_some()).map_err(no_directory)?;
    let shared = cluster.clone();
    let program = move |boot: Boot<Drive>| {
        let node = boot.process.id();
        let is_outdated = shared.history.lock().outdated.contains(&node);
        let earlier =
            start_earlier.as_ref().filter(|_| !is_outdated && shared.not_upgraded.lock().contains(&node));
        let replica = Replica { node: Some(node), runs_earlier_program: earlier.is_some() };
        let started = node::caught(|| earlier.unwrap_or(&start)(&shared, boot, replica));
        let started = started.unwrap_or_else(|panic| Err(panic.into()));
        ready(started.inspect_err(|error| {
            shared.history.lock().record_stop(replica, format_args!("{replica} cannot start: {error}"));
        }))
    };
    let mut drives = cluster.drives.clone().into_iter();
    let mut simulation =
        Simulation::new(setup, |_| drives.next().expect("each machine has a drive"), program);
    let result = node::caught(|| {
        cluster.inject_faults(&mut simulation, &mut rng)?;
        cluster.recover(&mut simulation)?;
        simulation.crash_all();
        cluster.recover(&mut simulation)?;
        replay(&cluster, rng).map_err(|failure| format!("the replay of all commands fails: {failure}"))?;
        cluster.check()
    });
    match result {
        Ok(Ok(())) => {
            Ok(Report { digest: simulation.digest(), counts: cluster.history.lock().counts.clone() })
        }
        Ok(Err(cause)) => {
            let journal = simulation.journal();
            let skipped = journal.lines().count().saturating_sub(JOURNAL_LINES_MAX);
            Err(failed(cause, journal.split_inclusive('\n').skip(skipped).collect()))
        }
        // The simulator's message includes the journal.
        Err(panic) => Err(failed(panic, String::new())),
    }
}

impl Cluster {
    /// Draws the options and the schedule. Snapshots are frequent, so that a short absence needs a snapshot transfer.
    fn drawn(rng: &mut Random, nodes: u64, upgrades: bool) -> std::io::Result<Self> {
        let config = NodeConfig::default()
            .snapshot_every_entries(rng.choose([8, 20, 100]))
            .keep_bytes(rng.choose([0, 0, 0, 1 << 10, 1 << 10, 1 << 20]))
            .cache_bytes_max(rng.choose([0, 1 << 20]))
            .compare_every_entries(rng.choose([0, 50]));
        let mut draw_time = || Duration::from_millis(rng.below(FAULT_SECONDS * 1000));
        let (idle_from, add_member_at) = (draw_time(), (nodes >= NEW_MEMBER.0).then(draw_time));
        let world =
            World { idle: idle_from..idle_from + Duration::from_secs(1), add_member_at, ..World::default() };
        Ok(Self {
            config,
            drives: (1..=nodes)
                .map(|node| Drive::new(rng.stream("drive", node)))
                .collect::<Result<_, _>>()?,
            not_upgraded: Shared::new((1..=nodes).map(NodeId).filter(|_| upgrades).collect()),
            history: Shared::default(),
            world: Shared::new(world),
        })
    }

    /// Starts a node, and the task of its [`Member`].
    fn start<E: Engine, S: StateMachine>(
        &self,
        Boot { process, storage, transport }: Boot<Drive>,
        program: &Program<S>,
        replica: Replica,
        options: E::Options,
    ) -> Result<(), BootError> {
        let id = process.id();
        let config =
            (program.configure)(id, self.config.clone().label("start", process.incarnation().to_string()));
        self.world.lock().labels.insert(id, config.labels.clone());
        let host =
            process.host_builder("service", storage, transport).engine::<E>().group_config(config).start()?;
        let (drive, history) = (self.drives[id.0 as usize - 1].clone(), self.history.clone());
        let recorder = Arc::new(Recorder { program: program.clone(), replica, drive, history });
        let members = if id == NEW_MEMBER { id.0..=id.0 } else { 1..=INITIAL_MEMBERS };
        let builder = host.group(GroupId(1), members, Probe::open(recorder.clone())?).engine_options(options);
        let node = if id == NEW_MEMBER { builder.join() } else { builder }.start()?;
        let member = Member {
            node,
            process,
            recorder,
            world: self.world.clone(),
            streamed: Shared::new(ChangePosition::START),
        };
        tokio::spawn(async move {
            let _host = host;
            member.run().await;
        });
        Ok(())
    }

    fn check(&self) -> Result<(), String> {
        self.history.lock().violation.clone().map_or(Ok(()), Err)
    }

    /// Runs until `holds` returns true, or a check fails, but for at most `limit`.
    fn run_until(
        &self,
        simulation: &mut Simulation<()>,
        limit: Duration,
        holds: impl Fn() -> bool,
    ) -> Result<(), String> {
        simulation.run_until(limit, |_| self.history.lock().violation.is_some() || holds());
        self.check()
    }

    /// Injects faults, and upgrades the members meanwhile.
    fn inject_faults(&self, simulation: &mut Simulation<()>, rng: &mut Random) -> Result<(), String> {
        // An operator upgrades only a cluster that has been bootstrapped.
        if !self.not_upgraded.lock().is_empty() {
            self.run_until(simulation, RECOVERY_MAX, || {
                self.world.lock().clients.acknowledged > Index::ZERO
            })?;
        }
        let (gap_millis, end) = (rng.choose([800, 2000]), Duration::from_secs(FAULT_SECONDS));
        let mut upgrade_at = Duration::from_secs(rng.between(2, FAULT_SECONDS / 3));
        while simulation.now() < end {
            self.run_until(simulation, Duration::from_millis(rng.below(2 * gap_millis)), || false)?;
            if upgrade_at <= simulation.now() && self.upgrade_next(simulation) {
                upgrade_at = simulation.now() + Duration::from_secs(rng.below(FAULT_SECONDS / 6));
            } else {
                simulation.inject(rng.choose(Fault::BASIC));
                self.history.lock().count("faults injected");
            }
        }
        while self.upgrade_next(simulation) {}
        self.check()
    }

    /// Restarts a member with the new program. Returns false if all members are upgraded.
    ///
    /// The new member is upgraded first, because the other members may agree on the new version before it is added.
    fn upgrade_next(&self, simulation: &mut Simulation<()>) -> bool {
        let Some(node) = self.not_upgraded.lock().pop_last() else { return false };
        simulation.log(format_args!("node {node} is upgraded"));
        simulation.restart(node);
        self.history.lock().count("members upgraded");
        true
    }

    /// Ends all faults, and waits until all members have recovered.
    fn recover(&self, simulation: &mut Simulation<()>) -> Result<(), String> {
        self.world.lock().recovering =
            simulation.nodes().into_iter().map(|node| (node, "does not run".to_owned())).collect();
        simulation.stop_faults();
        self.run_until(simulation, RECOVERY_MAX, || self.world.lock().recovering.is_empty())?;
        let stuck: Vec<_> =
            self.world.lock().recovering.iter().map(|(node, step)| format!("node {node} {step}")).collect();
        if stuck.is_empty() {
            Ok(())
        } else {
            Err(format!("{RECOVERY_MAX:?} after the last fault, {}", stuck.join("; ")))
        }
    }

    /// Applies all commands to a fresh state machine, 1 entry at a time. Its probe compares the responses and the states.
    fn replay<S: StateMachine>(&self, program: &Program<S>, rng: Random) -> Result<(), Failure> {
        let (replica, history) = (Replica { node: None, runs_earlier_program: false }, self.history.clone());
        let mut probe = Probe::open(Arc::new(Recorder {
            program: program.clone(),
            replica,
            drive: Drive::new(rng)?,
            history,
        }))?;
        let commands: Vec<_> = self.history.lock().commands.values().cloned().collect();
        commands.chunk_by(|one, next| one.at.index == next.at.index).try_for_each(|entry| probe.replay(entry))
    }
}
