//! One run of a [`Service`](super::Service): the faults, the recovery, a last split and move, a power
//! loss of all hosts, and the last checks.

use std::collections::BTreeMap;
use std::future::ready;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_consensus_api::{Engine, GroupId, LogTime, NodeId};
use quorate_node::NodeConfig;
use quorate_node::internal::caught;
use quorate_partitions::internal::replica_fault;
use quorate_partitions::{Key, Map, PartitionsBuilder, PartitionsConfig};
use quorate_testkit::Random;
use quorate_testkit::hosts::{Boot, BootError, Scenario, Setup, Simulation, WALL_START};
use quorate_testkit::internal::{Drive, FAULTS, Shared, conclude, failed_start};
use quorate_testkit::service::{Failed, Report};

use super::history::{CAUSES, History, Recorder};
use super::member::{Member, Unsuccessful, WARM_UP};
use super::program::{Program, Storage};
use crate::instance::Instance;

const CLUSTER: &str = "service";
/// The number of hosts: one more than a partition has replicas.
const HOSTS: u64 = 4;
const FAULT_DURATION: Duration = Duration::from_secs(16);
/// Timeout of each step after the faults.
const RECOVERY_MAX: Duration = Duration::from_secs(120);
/// Timeout of one attempt at such a step.
const ATTEMPT_MAX: Duration = Duration::from_secs(30);
/// The time after which a call that waits for the cluster returns the reason.
const CHANGE_DEADLINE: Duration = Duration::from_secs(20);
/// The pause between two such attempts.
const BACKOFF: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

type Builder<K, E> = PartitionsBuilder<<K as Storage>::Probe, (), E>;

/// An attempt at a step after the faults.
type Attempt<K> =
    for<'a> fn(&'a Member<K>, &'a mut Random) -> BoxFuture<'a, Result<(), Unsuccessful>>;

/// The parts of a run that all processes share.
struct Cluster<K: Storage> {
    program: Arc<Program<K>>,
    group_config: NodeConfig,
    config: PartitionsConfig,
    drives: Vec<Drive>,
    history: Shared<History<K::State>>,
}

/// Runs `seed`. `with_options` sets the options of the engine.
pub(super) fn run<K: Storage, E: Engine>(
    program: &Program<K>,
    seed: u64,
    with_options: impl Fn(Builder<K, E>) -> Builder<K, E> + 'static,
) -> Result<Report, Failed> {
    let engine = E::NAME.0;
    let mut rng = Random::new(seed).stream("partitions", 0);
    let cluster = Cluster::drawn(program, &mut rng, (seed, engine))?;
    let history = cluster.history.clone();
    let mut drives = cluster.drives.clone().into_iter();
    let mut setup = Setup::new(seed, HOSTS);
    setup.fault_duration_max = Duration::from_secs(rng.between(1, 4));
    let start = move |boot: Boot<Drive>| {
        let host = boot.process.id();
        let started = caught(|| cluster.start(boot, &with_options));
        let started = started.unwrap_or_else(|panic| Err(panic.into()));
        ready(started.inspect_err(|error| {
            let history = &mut *cluster.history.lock();
            history.violate(format_args!("host {host} cannot start: {error}"));
        }))
    };
    let drive = |_| drives.next().expect("each machine has a drive");
    let mut run = Run {
        simulation: Simulation::new(setup, drive, start),
        history,
        rng,
        placements: BTreeMap::new(),
        epoch: 0,
        splits: Vec::new(),
    };
    let result = run.run(Run::execute);
    let history = run.history.lock();
    let journal = run.simulation.journal();
    let kinds = history.kind_counts();
    conclude((seed, engine), result, &history.findings, &journal, kinds)
}

impl<K: Storage> Cluster<K> {
    /// Draws the options. Snapshots are frequent, so that a short absence needs a snapshot transfer.
    /// Small pieces make a split take many steps.
    fn drawn(
        program: &Program<K>,
        rng: &mut Random,
        (seed, engine): (u64, &'static str),
    ) -> Result<Self, Failed> {
        let drives = (1..=HOSTS).map(|host| Drive::new(rng.stream("drive", host)));
        let drives = drives.collect::<Result<_, _>>();
        let drives = drives.map_err(|error| {
            failed_start(
                seed,
                engine,
                format!("cannot create a temporary directory: {error}"),
            )
        })?;
        let open = K::unsplit(program.factory.clone());
        let unsplit = caught(|| Instance::open(&open).map_err(|failure| failure.0)).flatten();
        let unsplit = unsplit.map_err(|cause| {
            failed_start(
                seed,
                engine,
                format!("the state machine cannot start: {cause}"),
            )
        })?;
        let history = History::new(unsplit, program.kinds.clone(), program.events);
        Ok(Self {
            program: Arc::new(program.clone()),
            group_config: NodeConfig::default()
                .snapshot_every_entries(rng.between(15, 60))
                .keep_bytes(0)
                .compare_interval_min(Duration::from_secs(3)),
            config: PartitionsConfig::default()
                .change_deadline(CHANGE_DEADLINE)
                .piece_bytes_max(32 << rng.below(6)),
            drives,
            history: Shared::new(history),
        })
    }

    /// Starts a host, and the tasks of its [`Member`].
    fn start<E: Engine>(
        &self,
        Boot {
            process,
            storage,
            transport,
        }: Boot<Drive>,
        with_options: &impl Fn(Builder<K, E>) -> Builder<K, E>,
    ) -> Result<Member<K>, BootError> {
        let id = process.id();
        let program = self.program.clone();
        let host = process
            .host_builder(CLUSTER, storage, transport)
            .engine::<E>()
            .group_config((program.configure)(id, self.group_config.clone()))
            .start()?;
        let recorder = Recorder {
            host: id,
            drive: self.drives[id.0 as usize - 1].clone(),
            history: self.history.clone(),
        };
        let builder = K::open(program.factory.clone(), &host, recorder.clone())?;
        let builder = with_options(builder)
            .hosts(1..=HOSTS)
            .config(self.config.clone());
        let partitions = match program.slots {
            Some(count) => builder.by_hash(count),
            None => builder.by_range([""]),
        }
        .start()?;
        if let Some(deliver) = program.deliver {
            tokio::spawn(deliver(partitions.clone(), process.clone(), recorder));
        }
        let member = Member {
            partitions,
            process,
            program,
            history: self.history.clone(),
        };
        tokio::spawn(member.clone().run_client().boxed());
        tokio::spawn(member.clone().run_operator().boxed());
        Ok(member)
    }
}

/// The scenario of a partitioned service.
struct Run<K: Storage> {
    simulation: Simulation<Member<K>>,
    history: Shared<History<K::State>>,
    rng: Random,
    /// The hosts of each partition, as of its last completed move.
    placements: BTreeMap<GroupId, Vec<NodeId>>,
    /// The epoch of the newest map so far.
    epoch: u64,
    /// The keys of the splits in progress in that map.
    splits: Vec<Key>,
}

impl<K: Storage> Scenario for Run<K> {
    type App = Member<K>;

    fn simulation(&mut self) -> &mut Simulation<Member<K>> {
        &mut self.simulation
    }

    fn poll_interval(&self) -> Duration {
        POLL_INTERVAL
    }

    fn check(&mut self) {
        let violation = self.history.lock().findings.violations().first().cloned();
        if let Some(((), cause)) = violation {
            self.fail(cause);
        }
        let members = (1..=HOSTS).filter_map(|host| self.simulation.app(host));
        let maps = members.map(|member| member.partitions.map());
        if let Some(map) = maps.max_by_key(|map| map.epoch()) {
            self.follow(&map);
        }
    }
}

impl<K: Storage> Run<K> {
    fn execute(&mut self) {
        self.inject_faults();
        self.recover();
        self.complete(1, "split a range", |member, rng| member.split(rng).boxed());
        self.complete(2, "move a replica", |member, rng| {
            member.move_replica(rng).boxed()
        });
        self.simulation.crash_all();
        self.recover();
        self.await_timers();
        self.await_events();
        self.complete(3, "run the last queries", |member, _| {
            Box::pin(async {
                let queries = member.history().queries.clone();
                for query in &queries {
                    member.read(query).await?;
                }
                Ok(())
            })
        });
    }

    /// Ends the run without the message of a panic, because the user gets `cause` as a [`Failed`].
    fn fail(&self, cause: String) -> ! {
        self.history.lock().violate(&cause);
        resume_unwind(Box::new(cause))
    }

    fn follow(&mut self, map: &Map) {
        if map.epoch() > self.epoch {
            self.epoch = map.epoch();
            self.check_splits(map);
            self.count_changes(map);
        }
    }

    /// Fails the run if a split has ended without a new range. No fault of a run causes that.
    fn check_splits(&mut self, map: &Map) {
        let splits = map.partitions().iter().filter_map(|it| it.split.as_ref());
        let splits: Vec<Key> = splits.map(|split| split.at.clone()).collect();
        let begins_range = |at: &Key| {
            let partition = map.partition_of(at.as_ref());
            let range = partition.and_then(|partition| partition.span.range());
            range.is_some_and(|range| range.start == *at)
        };
        let is_abandoned = |at: &&Key| !splits.contains(at) && !begins_range(at);
        if let Some(at) = self.splits.iter().find(is_abandoned) {
            self.fail(format!(
                "the split at {at} is abandoned, because it would lose pending events, a key is too large, or the temporary directory lacks space; the conformance suite names a broken rule"
            ));
        }
        self.splits = splits;
    }

    /// Counts the splits and the moves that `map` has completed.
    fn count_changes(&mut self, map: &Map) {
        let findings = &mut self.history.lock().findings;
        for partition in map.partitions() {
            let Some(placement) = map.placement(partition.group).filter(|it| it.is_settled())
            else {
                continue;
            };
            let is_from_split = partition
                .span
                .range()
                .is_some_and(|it| !it.start.0.is_empty());
            match self
                .placements
                .insert(partition.group, placement.hosts().to_vec())
            {
                Some(hosts) if hosts != placement.hosts() => findings.count("replicas moved"),
                None if is_from_split => findings.count("ranges split"),
                _ => {}
            }
        }
    }

    fn inject_faults(&mut self) {
        self.run_for(WARM_UP);
        let interval_millis = self.rng.between(1000, 2500);
        while self.simulation.now() < WARM_UP + FAULT_DURATION {
            let fault = FAULTS[self.rng.below(FAULTS.len() as u64) as usize];
            self.simulation.inject(fault);
            self.history.lock().findings.count("faults injected");
            let pause = Duration::from_millis(self.rng.below(2 * interval_millis));
            self.run_for(pause);
        }
    }

    /// Ends all faults, and waits until all changes are complete and all hosts have recovered.
    fn recover(&mut self) {
        self.simulation.stop_faults();
        for host in 1..=HOSTS {
            self.complete(host, "catch up", |member, _| {
                Box::pin(async {
                    let partitions = &member.partitions;
                    let recovered = async {
                        partitions.ready().await?;
                        partitions.settled().await?;
                        partitions.caught_up().await
                    };
                    recovered.await.map_err(|error| error.to_string())
                })
            });
            self.complete(host, "commit a command", |member, rng| {
                member.write(rng).boxed()
            });
        }
    }

    /// Repeats `attempt` on `host` until it succeeds. Fails the run after the timeout.
    fn complete(&mut self, host: u64, goal: &str, attempt: Attempt<K>) {
        let mut rng = Random::new(self.rng.next());
        let cause = Shared::new("it gets no response".to_owned());
        let last_cause = cause.clone();
        let task = self.simulation.spawn(host, async move |member, process| {
            loop {
                match process
                    .timeout(ATTEMPT_MAX, attempt(&member, &mut rng))
                    .await
                {
                    Some(Ok(())) => return,
                    Some(Err(error)) => *last_cause.lock() = error,
                    None => {}
                }
                process.sleep(BACKOFF).await;
            }
        });
        self.run_until(RECOVERY_MAX, |_| task.is_over());
        if task.take().is_none() {
            let cause = cause.lock().clone();
            let cause = self.fault_of_replica().unwrap_or(cause);
            self.fail(format!(
                "after the faults, host {host} cannot {goal}: {cause}"
            ));
        }
    }

    /// Returns why some replica does not run.
    fn fault_of_replica(&self) -> Option<String> {
        (1..=HOSTS).find_map(|host| {
            let fault = replica_fault(&self.simulation.app(host)?.partitions)?;
            Some(format!("on host {host}, {fault}"))
        })
    }

    /// Waits until `problem` finds nothing in the history. Fails the run after the timeout.
    fn await_none(&mut self, problem: impl Fn(&mut History<K::State>) -> Option<String>) {
        let result = self.retry_for(RECOVERY_MAX, |run| {
            problem(&mut run.history.lock()).map_or(Ok(()), Err)
        });
        if let Err(problem) = result {
            self.fail(format!("after the faults, {problem}; {CAUSES}"));
        }
    }

    /// Waits until the timers that are due in the unsplit state have fired.
    fn await_timers(&mut self) {
        let now = LogTime(WALL_START.0 + self.simulation.now().as_millis() as u64);
        self.await_none(|history| {
            let timer = history.unsplit.next_timer();
            let keys = history.checked(timer)?.filter(|it| it.due <= now)?.keys;
            Some(format!("a timer of the keys {keys:?} does not fire"))
        });
    }

    /// Waits until the events that the unsplit state has created so far have arrived.
    fn await_events(&mut self) {
        let count = self.history.lock().event_count;
        self.await_none(|history| {
            let event = history.missing_event(count)?;
            Some(format!("{event} does not arrive"))
        });
    }
}
