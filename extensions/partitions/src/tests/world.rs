//! [`World`]: real hosts with their partitions in the simulator, and the check of all properties at
//! the end of a run.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate::config::MultiPaxosConfig;
use quorate::{MultiPaxos, Paxos, Raft};
use quorate_consensus_api::{Engine, GroupId, NodeId};
use quorate_node::{Host, NodeConfig};
use quorate_storage_file::SharedFileLog;
use quorate_testkit::hosts::{Boot, BootError, Scenario, Setup, Simulation};
use quorate_tests::simulation::host_files::Files;
use quorate_tests::simulation::nemesis::{FaultKinds, FaultState, Nemesis};

use super::actors::{Actor, all_keys};
use super::properties::{CONVERGES, History, Property};
use super::table::{Lookup, Rows, Table};
use crate::map::placement::Stage;
use crate::{
    Error, Key, Map, Partition, Partitions, PartitionsBuilder, PartitionsConfig, PlannerConfig,
};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// Timeout for convergence. Longer than the interval of membership audits plus the timeouts that
/// follow an audit.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(90);

/// The first violation of each property.
pub(crate) type Violations = BTreeMap<Property, String>;

/// The engine of a simulated cluster. It is a value, so that each script is compiled only once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TestEngine {
    Raft,
    MultiPaxos,
    Paxos,
}

/// The shape and background load of a simulated cluster.
#[derive(Clone, Copy)]
pub(crate) struct ClusterSpec {
    pub(crate) hosts: u64,
    /// Number of initial hosts. Hosts with higher ids join later.
    pub(crate) first_hosts: u64,
    /// Number of hash partitions. With `None`, the cluster starts with one range, on hosts 1 to 3.
    pub(crate) slots: Option<u32>,
    pub(crate) has_clients: bool,
    pub(crate) has_operators: bool,
    /// The zones that the builder gets for the initial hosts, as a letter for each host. Empty for
    /// none.
    pub(crate) zones: &'static str,
    /// Changes the default options of the planner.
    pub(crate) planner: fn(PlannerConfig) -> PlannerConfig,
    /// Changes the options of a host's groups.
    pub(crate) group_config: fn(NodeId, NodeConfig) -> NodeConfig,
}

impl ClusterSpec {
    /// Returns a cluster without background clients or operators.
    pub(crate) const fn quiet(hosts: u64) -> Self {
        Self {
            hosts,
            first_hosts: hosts,
            slots: None,
            has_clients: false,
            has_operators: false,
            zones: "",
            planner: |config| config,
            group_config: |_, config| config,
        }
    }

    pub(crate) const fn busy(hosts: u64) -> Self {
        Self {
            has_clients: true,
            ..Self::quiet(hosts)
        }
    }

    /// Describes the partitions of `host`.
    fn partitions<E: Engine>(&self, host: &Host<(), E>) -> PartitionsBuilder<Table, (), E> {
        let config = PartitionsConfig::default().planner((self.planner)(PlannerConfig::default()));
        // Small chunks make a split take many steps.
        let config = config.piece_bytes_max(8).inflight_pieces_max(2);
        let mut builder = Partitions::open(host)
            .hosts(1..=self.first_hosts)
            .config(config);
        if !self.zones.is_empty() {
            builder = builder.zones((1_u64..).zip(self.zones.chars()));
        }
        match self.slots {
            _ if host.id().0 > self.first_hosts => builder.join(),
            Some(slots) => builder.by_hash(slots),
            None => builder.by_range([""]),
        }
    }
}

/// Returns the options of all groups. Short logs make a lagging replica need a snapshot.
pub(crate) fn short_logs() -> NodeConfig {
    NodeConfig::default()
        .snapshot_every_entries(12)
        .keep_bytes(0)
        .compare_interval_min(Duration::from_secs(3))
}

/// A simulated cluster with its recorded history. `S` is the state of a partition.
pub(crate) struct World<S: Partition = Table> {
    pub(crate) sim: Simulation<Actor<S>>,
    pub(crate) fault_state: FaultState,
    history: Arc<Mutex<History>>,
}

impl<S: Partition> Scenario for World<S> {
    type App = Actor<S>;

    fn simulation(&mut self) -> &mut Simulation<Actor<S>> {
        &mut self.sim
    }

    fn poll_interval(&self) -> Duration {
        SECOND / 2
    }
}

impl<S: Partition<Query = Lookup, Answer = Rows>> World<S> {
    /// Creates `hosts` machines, and starts `program` on each.
    pub(crate) fn with_program<F>(
        seed: u64,
        hosts: u64,
        program: impl Fn(Boot<SharedFileLog>, Arc<Mutex<History>>, FaultState) -> F + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Actor<S>, BootError>> + Send + 'static,
    {
        let history = Arc::<Mutex<History>>::default();
        let fault_state = FaultState::default();
        let mut setup = Setup::new(seed, hosts);
        setup.prints_journal = std::env::var_os("QUORATE_TELL").is_some();
        let sim = Simulation::new(setup, Files::new, {
            let history = history.clone();
            let fault_state = fault_state.clone();
            move |boot| program(boot, history.clone(), fault_state.clone())
        });
        Self {
            sim,
            fault_state,
            history,
        }
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap()
    }

    pub(crate) fn map(&self, host: u64) -> Arc<Map> {
        self.sim
            .app(host)
            .map_or_default(|actor| actor.partitions.map())
    }

    /// Runs `work` on a host, and fails the test if the host is down.
    pub(crate) fn on<T, F>(
        &mut self,
        host: u64,
        work: impl FnOnce(Actor<S>) -> F + Send + 'static,
    ) -> T
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let outcome = self.sim.call(host, |actor, _| work(actor));
        outcome.unwrap_or_else(|| self.sim.fail(format!("host {host} is down")))
    }

    /// Runs `work` on a host like [`on`](Self::on), and fails the test if `work` returns an error.
    pub(crate) fn run_ok_on<T, F>(
        &mut self,
        host: u64,
        work: impl FnOnce(Actor<S>) -> F + Send + 'static,
    ) -> T
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        self.on(host, work)
            .unwrap_or_else(|error| self.sim.fail(format!("{error}\n{}", self.state())))
    }

    /// Runs the [`Nemesis`] for `duration`, with a fault each second on average. Calls `meanwhile`
    /// after each fault. Returns the kinds of faults that have occurred.
    pub(crate) fn run_with_faults(
        &mut self,
        duration: Duration,
        meanwhile: impl FnMut(&mut Simulation<Actor<S>>),
    ) -> FaultKinds {
        Nemesis::new(&mut self.sim, self.fault_state.clone())
            .inject_faults(SECOND, duration, meanwhile)
    }

    /// Stops all faults and clients, and waits until `divergence` describes no difference between
    /// the hosts. Records a violation after the timeout.
    pub(crate) fn await_convergence(&mut self, divergence: impl Fn(&Self) -> Option<String>) {
        self.history().is_over = true;
        self.sim.stop_faults();
        // Lets the requests in flight complete.
        self.sim.run_for(3 * SECOND);
        if let Err(divergence) =
            self.retry_for(TIMEOUT, |world| divergence(world).map_or(Ok(()), Err))
        {
            let state = self.state();
            self.history()
                .record_violation(CONVERGES, format!("{divergence}\n{state}"));
        }
    }

    /// Checks the history against a last scan from `host`. Returns all violations of the run.
    pub(crate) fn check_history(&mut self, host: u64) -> Violations {
        match self.on(host, async |actor| actor.scan().await) {
            Ok(rows) => self.history().check_once(&rows),
            Err(error) => self
                .history()
                .record_violation(CONVERGES, format!("the last scan fails: {error}")),
        }
        self.history().check_linearizable();
        self.history().violations()
    }

    /// Describes the maps and replicas of all hosts, for a failure message.
    pub(crate) fn state(&self) -> String {
        let mut state = String::new();
        for actor in self
            .sim
            .nodes()
            .into_iter()
            .filter_map(|host| self.sim.app(host))
        {
            let context = actor.partitions.context();
            let map = actor.partitions.map();
            writeln!(
                state,
                "host {}, synced {}: {map}",
                context.id,
                context.is_synced()
            )
            .unwrap();
            let replicas = map
                .groups()
                .filter_map(|(group, _)| Some((group, context.replica(group)?.status())));
            for (group, status) in [(GroupId::ZERO, context.map_replica().status())]
                .into_iter()
                .chain(replicas)
            {
                let members = &status.membership;
                let warnings = &status.warnings;
                let members = (members.voters(), members.outgoing(), members.learners());
                writeln!(
                    state,
                    "  group {group}: {status}; {members:?} {:?} {warnings:?}",
                    status.stopped
                )
                .unwrap();
            }
        }
        state
    }
}

impl World {
    pub(crate) fn new(engine: TestEngine, seed: u64, spec: ClusterSpec) -> Self {
        Self::with_program(
            seed,
            spec.hosts,
            move |boot, history, fault_state| async move {
                let groups = (spec.group_config)(boot.process.id(), short_logs());
                let actor = match engine {
                    TestEngine::Raft => {
                        Actor::start::<Raft>(boot, history, fault_state, groups, |host| {
                            spec.partitions(host)
                        })
                        .await?
                    }
                    TestEngine::MultiPaxos => {
                        // The window is small, because each membership change fills the window.
                        let options = MultiPaxosConfig::default().window_entries_max(8);
                        let open = |host: &Host<(), MultiPaxos>| {
                            spec.partitions(host).engine_options(options)
                        };
                        Actor::start(boot, history, fault_state, groups, open).await?
                    }
                    TestEngine::Paxos => {
                        let open = |host: &Host<(), Paxos>| spec.partitions(host);
                        Actor::start(boot, history, fault_state, groups, open).await?
                    }
                };
                if spec.has_clients {
                    tokio::spawn(actor.clone().run_client());
                }
                if spec.has_operators {
                    tokio::spawn(actor.clone().run_operator(spec.hosts));
                }
                Ok(actor)
            },
        )
    }

    /// Returns a world whose partitions serve, with a value at each key.
    pub(crate) fn filled(engine: TestEngine, seed: u64, spec: ClusterSpec) -> Self {
        let mut world = Self::new(engine, seed, spec);
        world.write_all(1);
        world
    }

    pub(crate) fn newest_map(&self) -> Arc<Map> {
        self.sim
            .nodes()
            .into_iter()
            .map(|host| self.map(host.0))
            .max_by_key(|map| map.epoch())
            .unwrap()
    }

    pub(crate) fn group_of(&self, key: &str) -> GroupId {
        self.newest_map().group_of(key.as_bytes()).unwrap()
    }

    pub(crate) fn leader_of(&mut self, group: GroupId) -> u64 {
        let leader = |sim: &Simulation<Actor>| {
            sim.nodes().into_iter().find(|host| {
                sim.app(*host)
                    .is_some_and(|it| it.partitions.context().leads(group))
            })
        };
        self.sim.run_until(TIMEOUT, |sim| leader(sim).is_some());
        leader(&self.sim)
            .unwrap_or_else(|| self.sim.fail(format!("group {group} has no leader")))
            .0
    }

    pub(crate) fn write_all(&mut self, host: u64) {
        self.run_ok_on(host, async |actor| {
            for key in all_keys() {
                actor.write(vec![key]).await?;
            }
            Ok(())
        });
    }

    /// Starts a split, and waits until some host's map shows the new group at `stage`. Returns the
    /// new group.
    pub(crate) fn split_until(&mut self, host: u64, at: &str, stage: Stage) -> GroupId {
        let key = Key::from(at);
        self.sim
            .spawn(host, async |actor, _| actor.partitions.split(key).await);
        let new_group = |sim: &Simulation<Actor>| {
            sim.nodes().into_iter().find_map(|host| {
                let map = sim.app(host)?.partitions.map();
                let new_group = map.partition_of(at.as_bytes())?.split.as_ref()?.group;
                (map.stage(new_group) == Some(stage)).then_some(new_group)
            })
        };
        self.sim.run_until(TIMEOUT, |sim| new_group(sim).is_some());
        new_group(&self.sim).unwrap_or_else(|| {
            self.sim
                .fail(format!("the split does not begin\n{}", self.state()))
        })
    }

    /// Stops all faults, waits until all changes are complete, and checks all properties.
    pub(crate) fn finish(&mut self) -> Violations {
        self.await_convergence(Self::divergence);
        for host in self.sim.nodes() {
            self.on(host.0, async |actor| actor.audit().await);
        }
        let host = self.newest_map().hosts().last().unwrap_or(NodeId(1));
        self.check_history(host.0)
    }

    /// Describes a difference between the hosts and a settled map, or returns `None` if they have
    /// converged.
    fn divergence(&self) -> Option<String> {
        let map = self.newest_map();
        if !map.is_settled() {
            return Some("the map has not settled".to_owned());
        }
        map.hosts().find_map(|host| {
            let Some(actor) = self.sim.app(host) else {
                return Some(format!("host {host} is down"));
            };
            let context = actor.partitions.context();
            let assigned = map
                .groups()
                .filter(|(group, it)| *group == GroupId::ZERO || it.has_replica_on(host));
            let assigned: Vec<GroupId> = assigned.map(|(group, _)| group).collect();
            // The map has a log of its own, and after recoveries also the logs of its last two
            // generations.
            let (logs, of_map): (Vec<_>, Vec<_>) = actor
                .host
                .groups()
                .into_iter()
                .partition(|it| Map::is_partition_id(*it));
            let of_map_max = 1 + map.generation().min(2) as usize;
            if actor.partitions.map() != map || logs != assigned[1..] || of_map.len() > of_map_max {
                return Some(format!(
                    "host {host} has an old map, or the logs {:?}",
                    actor.host.groups()
                ));
            }
            let differs = assigned.into_iter().find(|group| {
                let status = context.replica(*group).map_or_else(
                    || context.map_replica().status(),
                    |replica| replica.status(),
                );
                let members = status.membership;
                let voters = map.placement(*group).unwrap().hosts();
                let count = if *group == GroupId::ZERO {
                    map.hosts().count()
                } else {
                    voters.len()
                };
                status.leader.is_none()
                    || members.voters() != voters
                    || members.members().count() != count
            });
            differs
                .map(|group| format!("group {group} has no leader or other members on host {host}"))
        })
    }
}
