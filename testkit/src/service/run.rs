//! One run of a [`Service`]: the faults with the rolling upgrade, the recovery, a power loss of all
//! members, and the replay.
//!
//! The *replay* applies all recorded commands to a fresh state machine. The *earlier program* is
//! the release that the upgrade starts from.

use std::collections::BTreeSet;
use std::future::ready;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use quorate_consensus_api::{
    ChangePosition, Engine, Failure, GroupId, Index, NodeId, StateMachine,
};
use quorate_node::{EngineKind, NodeConfig};

use super::drive::Drive;
use super::history::{Applied, History, Replica};
use super::kinds::Kinds;
use super::member::{Member, NEW_MEMBER, World};
use super::outcome::{conclude, failed_start};
use super::probe::{Probe, Recorder};
use super::restores::Restorer;
use super::{Failed, Program, Report, Service};
use crate::Random;
use crate::hosts::{Boot, BootError, Fault, Scenario, Setup, Simulation};
use crate::shared::Shared;

const CLUSTER: &str = "service";
const INITIAL_MEMBERS: u64 = 3;
/// Duration of the faults, in seconds.
const FAULT_SECONDS: u64 = 24;
/// Timeout of the recovery after the faults.
const RECOVERY_MAX: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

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
    restore: &'a dyn Fn(&Cluster, &mut Random),
    /// The kinds of the new program, which decodes the commands of both programs.
    kinds: &'a Kinds,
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
        start_earlier: service
            .earlier
            .clone()
            .map(|earlier| erase::<E, _>(earlier, options)),
        replay: &|cluster, rng| cluster.replay(&service.program, rng),
        restore: &|cluster, rng| cluster.restore(&service.program, EngineKind::of::<E>(), rng),
        kinds: &service.program.kinds,
    };
    run_erased(erased, seed)
}

fn erase<E: Engine, S: StateMachine>(program: Program<S>, options: E::Options) -> Start {
    Box::new(move |cluster, boot, replica| {
        cluster.start::<E, S>(boot, &program, replica, options.clone())
    })
}

fn run_erased(service: ErasedService<'_>, seed: u64) -> Result<Report, Failed> {
    let ErasedService {
        engine,
        can_add_members,
        start,
        start_earlier,
        replay,
        restore,
        kinds,
    } = service;
    let mut rng = Random::new(seed).stream("service", 0);
    let mut setup = Setup::new(seed, INITIAL_MEMBERS + u64::from(can_add_members));
    setup.fault_duration_max = Duration::from_secs(rng.choose([2, 6]));
    setup.disk_delay = Duration::from_micros(100)..=Duration::from_millis(rng.choose([2, 20]));
    let cluster =
        Cluster::drawn(&mut rng, setup.nodes, start_earlier.is_some()).map_err(|error| {
            failed_start(
                seed,
                engine,
                format!("cannot create a temporary directory: {error}"),
            )
        })?;
    let shared = cluster.clone();
    let program = move |boot: Boot<Drive>| {
        let node = boot.process.id();
        let is_outdated = shared.history.lock().outdated.contains(&node);
        let earlier = start_earlier
            .as_ref()
            .filter(|_| !is_outdated && shared.not_upgraded.lock().contains(&node));
        let replica = Replica {
            node: Some(node),
            runs_earlier_program: earlier.is_some(),
        };
        let started =
            quorate_node::internal::caught(|| earlier.unwrap_or(&start)(&shared, boot, replica));
        let started = started.unwrap_or_else(|panic| Err(panic.into()));
        ready(started.inspect_err(|error| {
            shared.history.lock().record_stop(replica, &**error);
        }))
    };
    let mut drives = cluster.drives.clone().into_iter();
    let simulation = Simulation::new(
        setup,
        |_| drives.next().expect("each machine has a drive"),
        program,
    );
    let mut run = Run {
        simulation,
        cluster,
    };
    let result = run.run(|run| {
        let mut restores = rng.stream("restores", 0);
        run.inject_faults(&mut rng, |cluster| restore(cluster, &mut restores));
        run.recover();
        run.simulation.crash_all();
        run.recover();
        if let Err(failure) = replay(&run.cluster, rng) {
            run.fail(format!("the replay of all commands fails: {failure}"));
        }
        run.check();
    });
    let history = run.cluster.history.lock();
    let applied = history.commands.values();
    let kinds = kinds.count(applied.map(|it| (&it.command, &it.response)));
    let journal = run.simulation.journal();
    conclude((seed, engine), result, &history.findings, &journal, kinds)
}

impl Cluster {
    /// Draws the options and the schedule. Snapshots are frequent, so that a short absence needs a
    /// snapshot transfer.
    fn drawn(rng: &mut Random, nodes: u64, upgrades: bool) -> std::io::Result<Self> {
        let config = NodeConfig::default()
            .snapshot_every_entries(rng.choose([8, 20, 100]))
            .keep_bytes(rng.choose([0, 0, 0, 1 << 10, 1 << 10, 1 << 20]))
            .cache_bytes_max(rng.choose([0, 1 << 20]))
            .compare_interval_min(Duration::from_millis(rng.choose([100, 2000])));
        let mut draw_time = || Duration::from_millis(rng.below(FAULT_SECONDS * 1000));
        let idle_from = draw_time();
        let add_member_at = (nodes >= NEW_MEMBER.0).then(draw_time);
        let world = World {
            idle: idle_from..idle_from + Duration::from_secs(1),
            add_member_at,
            ..World::default()
        };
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
        Boot {
            process,
            storage,
            transport,
        }: Boot<Drive>,
        program: &Program<S>,
        replica: Replica,
        options: E::Options,
    ) -> Result<(), BootError> {
        let id = process.id();
        let config = (program.configure)(
            id,
            self.config
                .clone()
                .label("start", process.incarnation().to_string()),
        );
        self.world.lock().labels.insert(id, config.labels.clone());
        let host = process
            .host_builder(CLUSTER, storage, transport)
            .engine::<E>()
            .group_config(config)
            .start()?;
        let drive = self.drives[id.0 as usize - 1].clone();
        let history = self.history.clone();
        let recorder = Arc::new(Recorder {
            program: program.clone(),
            replica,
            drive,
            history,
        });
        let members = if id == NEW_MEMBER {
            id.0..=id.0
        } else {
            1..=INITIAL_MEMBERS
        };
        let builder = host
            .group(GroupId(1), members, Probe::open(recorder.clone())?)
            .engine_options(options);
        let node = if id == NEW_MEMBER {
            builder.join()
        } else {
            builder
        }
        .start()?;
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

    /// Applies all commands to a fresh state machine, one entry at a time. Its probe compares the
    /// responses and the states.
    fn replay<S: StateMachine>(&self, program: &Program<S>, rng: Random) -> Result<(), Failure> {
        let replica = Replica {
            node: None,
            runs_earlier_program: false,
        };
        let history = self.history.clone();
        let mut probe = Probe::open(Arc::new(Recorder {
            program: program.clone(),
            replica,
            drive: Drive::new(rng)?,
            history,
        }))?;
        let commands: Vec<_> = self.history.lock().commands.values().cloned().collect();
        // The probe observes the state after each batch.
        let restored = self.history.lock().restored.clone();
        let share_batch = |one: &Applied, next: &Applied| {
            one.at.index == next.at.index && !restored.contains(&one.at.into())
        };
        commands
            .chunk_by(share_batch)
            .try_for_each(|entry| probe.replay(entry))
    }

    /// Restores a random past state from the disk of each member, once all members run `program`.
    fn restore<S: StateMachine>(&self, program: &Program<S>, engine: EngineKind, rng: &mut Random) {
        if !program.checks_restores || !self.not_upgraded.lock().is_empty() {
            return;
        }
        let restorer = Restorer {
            program,
            engine,
            history: &self.history,
        };
        for (node, drive) in (1..).map(NodeId).zip(&self.drives) {
            if let Err(error) = restorer.restore_random(CLUSTER, (node, drive), rng) {
                let what = format!("a restore from node {node} fails: {error}");
                self.history.lock().violate(what);
            }
        }
    }
}

/// The scenario of a service.
struct Run {
    simulation: Simulation<()>,
    cluster: Cluster,
}

impl Scenario for Run {
    type App = ();

    fn simulation(&mut self) -> &mut Simulation<()> {
        &mut self.simulation
    }

    fn poll_interval(&self) -> Duration {
        POLL_INTERVAL
    }

    fn check(&mut self) {
        let violation = self
            .cluster
            .history
            .lock()
            .findings
            .violations()
            .first()
            .cloned();
        if let Some(((), cause)) = violation {
            self.fail(cause);
        }
    }
}

impl Run {
    /// Ends the run without the message of a panic, because the user gets `cause` as a [`Failed`].
    fn fail(&self, cause: String) -> ! {
        self.cluster.history.lock().violate(&cause);
        resume_unwind(Box::new(cause))
    }

    /// Injects faults, and upgrades the members meanwhile. Calls `inspect` before each of these
    /// steps.
    fn inject_faults(&mut self, rng: &mut Random, mut inspect: impl FnMut(&Cluster)) {
        // An operator upgrades only a cluster that has been bootstrapped.
        if !self.cluster.not_upgraded.lock().is_empty() {
            self.run_until(RECOVERY_MAX, |run| {
                run.cluster.world.lock().clients.acknowledged > Index::ZERO
            });
        }
        let fault_interval_ms = rng.choose([800, 2000]);
        let end = Duration::from_secs(FAULT_SECONDS);
        let mut upgrade_at = Duration::from_secs(rng.between(2, FAULT_SECONDS / 3));
        while self.simulation.now() < end {
            self.run_for(Duration::from_millis(rng.below(2 * fault_interval_ms)));
            inspect(&self.cluster);
            if upgrade_at <= self.simulation.now() && self.upgrade_next() {
                upgrade_at =
                    self.simulation.now() + Duration::from_secs(rng.below(FAULT_SECONDS / 6));
            } else {
                self.simulation.inject(rng.choose(Fault::BASIC));
                self.cluster.history.lock().count("faults injected");
            }
        }
        while self.upgrade_next() {}
    }

    /// Restarts a member with the new program. Returns false if all members are upgraded.
    ///
    /// The new member is upgraded first, because the other members may agree on the new version
    /// before it is added.
    fn upgrade_next(&mut self) -> bool {
        let Some(node) = self.cluster.not_upgraded.lock().pop_last() else {
            return false;
        };
        self.simulation.log(format_args!("node {node} is upgraded"));
        self.simulation.restart(node);
        self.cluster.history.lock().count("members upgraded");
        true
    }

    /// Ends all faults, and waits until all members have recovered.
    fn recover(&mut self) {
        let world = self.cluster.world.clone();
        world.lock().recovering = self
            .simulation
            .nodes()
            .into_iter()
            .map(|node| (node, "does not run".to_owned()))
            .collect();
        self.simulation.stop_faults();
        if !self.run_until(RECOVERY_MAX, |_| world.lock().recovering.is_empty()) {
            let stuck: Vec<_> = world
                .lock()
                .recovering
                .iter()
                .map(|(node, step)| format!("node {node} {step}"))
                .collect();
            self.fail(format!(
                "{RECOVERY_MAX:?} after the last fault, {}",
                stuck.join("; ")
            ));
        }
    }
}
