//! [`World`]: four simulated hosts with a table each, on real partitions or on the model.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate::internal::HostInternals;
use quorate::{MultiPaxos, Paxos, Raft};
use quorate_consensus_api::{Engine, NodeId, Queryable, Time};
use quorate_node::{Host, NodeConfig};
use quorate_partitions::Partitions;
use quorate_storage_file::SharedFileLog;
use quorate_storage_file::internal::faulty::FaultPlan;
use quorate_storage_file::internal::simulated::SimulatedDisk;
use quorate_testkit::Random;
use quorate_testkit::hosts::{Boot, BootError, Fault, Process, Scenario as _, Setup, Simulation};
use quorate_tests::simulation::host_files::Files;
use quorate_tests::simulation::nemesis::{FaultKinds, FaultState, Nemesis};
use quorate_tests::simulation::partitions::HostProgram;

use super::backups::take_repeatedly;
use super::clients::{Client, ClientState, KEYS, key, read_lists, row_key};
use super::faulty_route::{CommandFault, CommandFaults, FaultyRoute, Mechanism, Phase};
use super::history::{Key, Lists, Property, SCANNED, Violation, require};
use super::model::Model;
use super::progress::check_progress;
use crate::protocol::{Answer, Leftovers, Query};
use crate::route::{Freshness, Route, Router};
use crate::{Error, Table, TableConfig, Tablet, TabletStatus};

pub(super) const HOSTS: u64 = 4;
/// The initial partition boundaries.
pub(super) const CUTS: [Key; 2] = [4, 8];
/// The error bound that clocks report in runs with the clock-bound wait.
pub(super) const BOUND: Duration = Duration::from_millis(20);

/// The implementation of partitions in a run: the model, or real partitions on an engine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Backend {
    Model,
    Raft,
    MultiPaxos,
    Paxos,
}

/// The parameters of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) backend: Backend,
    pub(super) seed: u64,
    /// If true, clocks have a bound, and tables use the clock-bound wait.
    pub(super) is_bounded: bool,
    /// If true, keys are partitioned by hash instead of by range.
    pub(super) is_hashed: bool,
    /// If true, clocks exceed the bound that they report. Real-time order is not guaranteed then.
    pub(super) clocks_exceed_bound: bool,
    /// The `host_retention_bytes_max` of the tables, if it is not the default.
    pub(super) retention_bytes_max: Option<u64>,
    /// The factor by which history and outcomes are kept for longer than usual.
    pub(super) retention_factor: u32,
    /// The number of hosts whose clients use a remote table, whose transactions wait in the queues
    /// of the host's table.
    pub(super) remote_tables: u64,
}

/// Statistics of a run.
#[derive(Default, Debug)]
pub(super) struct Report {
    /// Number of acknowledged commits.
    pub(super) commits: usize,
    pub(super) fault_kinds: FaultKinds,
    pub(super) command_faults: BTreeSet<(Phase, CommandFault)>,
    pub(super) mechanisms: BTreeSet<Mechanism>,
    /// Number of times that a primary's leader was killed during a transaction.
    pub(super) primaries_killed: usize,
    /// Number of times that a clock was set beyond its bound.
    pub(super) bound_violations: usize,
}

/// The program of one simulated host.
#[derive(Clone)]
pub(super) struct App {
    pub(super) table: Table,
    /// The route without injected faults.
    pub(super) route: Arc<dyn Route>,
    pub(super) faulty_route: FaultyRoute,
    pub(super) partitions: Option<Partitions<Tablet>>,
    host: Option<Host<(), ()>>,
}

impl App {
    fn partitions(&self) -> &Partitions<Tablet> {
        self.partitions
            .as_ref()
            .expect("the nemesis does not run on the model")
    }

    fn keys() -> Vec<Vec<u8>> {
        (0..KEYS).map(|it| key(it).to_vec()).collect()
    }
}

impl HostProgram for App {
    fn quiescent_groups(&self) -> usize {
        self.host.as_ref().map_or(0, |host| host.status().quiescent)
    }

    quorate_tests::partition_methods!();
}

/// A simulated cluster with its clients and injected faults.
pub(super) struct World {
    pub(super) sim: Simulation<App>,
    pub(super) model: Model,
    pub(super) scenario: Scenario,
    pub(super) shared_state: Arc<Mutex<ClientState>>,
    command_faults: Arc<Mutex<CommandFaults>>,
    pub(super) fault_state: FaultState,
    /// The disk of each host. Host 1 is at index 0.
    pub(super) disks: Vec<(SimulatedDisk, FaultPlan)>,
    random: Random,
}

type Opened = (
    Arc<dyn Route>,
    Option<Partitions<Tablet>>,
    Option<Host<(), ()>>,
);

async fn open<E: Engine>(
    boot: Boot<SharedFileLog>,
    fault_state: &FaultState,
    is_hashed: bool,
) -> Result<Opened, BootError> {
    // Snapshots are frequent, so that tablets with locks and decisions are restored from them.
    let config = NodeConfig::default()
        .snapshot_every_entries(40)
        .keep_bytes(1 << 10)
        .compare_interval_min(Duration::from_secs(3));
    let host = fault_state
        .start_host::<E, _>(boot, config, |storage| storage)
        .await?;
    let builder = Partitions::<Tablet>::open(&host).hosts(1..=HOSTS).copies(3);
    let builder = if is_hashed {
        builder.by_hash(4)
    } else {
        builder.by_range(CUTS.map(|cut| key(cut).to_vec()))
    };
    let partitions = builder.start()?;
    Ok((
        Arc::new(Router::new(partitions.clone())),
        Some(partitions),
        Some(host.erased()),
    ))
}

impl Scenario {
    pub(super) const fn new(backend: Backend, seed: u64) -> Self {
        Self {
            backend,
            seed,
            is_bounded: false,
            is_hashed: false,
            clocks_exceed_bound: false,
            retention_bytes_max: None,
            retention_factor: 1,
            remote_tables: 0,
        }
    }

    /// Returns the unit of all durations in a run. It is shorter on the model, which has no
    /// elections.
    pub(super) fn time_unit(self) -> Duration {
        Duration::from_millis(if self.backend == Backend::Model {
            50
        } else {
            500
        })
    }

    pub(super) fn config(self) -> TableConfig {
        let config = TableConfig::default();
        let retention = self.time_unit() * self.retention_factor;
        let bytes_max = self
            .retention_bytes_max
            .unwrap_or(config.host_retention_bytes_max);
        config
            .lock_timeout(self.time_unit())
            .request_deadline(self.time_unit() * 8)
            .outcome_retention(retention * 10)
            .history_retention(retention * 3)
            .host_retention_bytes_max(bytes_max)
            .clock_bound_wait(self.is_bounded)
    }
}

impl quorate_testkit::hosts::Scenario for World {
    type App = App;

    fn simulation(&mut self) -> &mut Simulation<App> {
        &mut self.sim
    }

    fn poll_interval(&self) -> Duration {
        self.scenario.time_unit()
    }
}

impl World {
    /// Returns a world in which all partitions serve, without clients or command faults.
    pub(super) fn new(scenario: Scenario) -> Self {
        let mut setup = Setup::new(scenario.seed, HOSTS);
        setup.wall_bound = scenario.is_bounded.then_some(BOUND);
        setup.fault_duration_max = scenario.time_unit() * 10;
        let model = Model::new();
        let command_faults = Arc::<Mutex<CommandFaults>>::default();
        let shared_state = Arc::new(Mutex::new(ClientState::default()));
        shared_state.lock().unwrap().is_over = true;
        CUTS.iter().for_each(|cut| model.split(&key(*cut)));
        let fault_state = FaultState::default();
        let shared = (
            model.clone(),
            command_faults.clone(),
            shared_state.clone(),
            fault_state.clone(),
        );
        let mut disks = Vec::new();
        let files = |seed| {
            let files = Files::new(seed);
            disks.push((files.disk.clone(), files.plan.clone()));
            files
        };
        let sim = Simulation::new(setup, files, move |boot| {
            let (model, command_faults, shared_state, fault_state) = shared.clone();
            async move {
                let process = boot.process.clone();
                let (route, partitions, host): Opened = match scenario.backend {
                    Backend::Model => (Arc::new(model.route(&process)), None, None),
                    Backend::Raft => open::<Raft>(boot, &fault_state, scenario.is_hashed).await?,
                    Backend::MultiPaxos => {
                        open::<MultiPaxos>(boot, &fault_state, scenario.is_hashed).await?
                    }
                    Backend::Paxos => open::<Paxos>(boot, &fault_state, scenario.is_hashed).await?,
                };
                let random = Arc::new(Mutex::new(process.random("mischief")));
                let faulty_route = FaultyRoute {
                    route: route.clone(),
                    process: process.clone(),
                    command_faults,
                    random,
                    turn_host: None,
                };
                tokio::spawn(faulty_route.clone().deliver_late(scenario.time_unit() * 2));
                let config = scenario.config().seed(Some(process.random("table").next()));
                let mut table = Table::start(
                    Box::new(faulty_route.clone()),
                    Arc::new(process.clock()),
                    config,
                )?;
                if process.id().0 > HOSTS - scenario.remote_tables {
                    table =
                        faulty_route.remote_table(&table, process.random("remote table").next());
                }
                spawn_clients(&table, &process, &shared_state, &fault_state, scenario);
                let app = App {
                    table,
                    route,
                    faulty_route,
                    partitions,
                    host,
                };
                if shared_state.lock().unwrap().backups.is_some() {
                    tokio::spawn(take_repeatedly(app.clone(), process, shared_state));
                }
                Ok(app)
            }
        });
        let mut world = Self {
            sim,
            model,
            scenario,
            shared_state,
            command_faults,
            fault_state,
            disks,
            random: Random::new(scenario.seed),
        };
        for host in 1..=HOSTS {
            world.on(host, |app| async move {
                if let Some(partitions) = app.partitions {
                    partitions.ready().await.unwrap();
                }
            });
        }
        world
    }

    pub(super) fn command_faults(&self) -> MutexGuard<'_, CommandFaults> {
        self.command_faults.lock().unwrap()
    }

    /// Runs `work` on a host, and fails the test if the host is down or crashes.
    pub(super) fn on<T, F>(&mut self, host: u64, work: impl FnOnce(App) -> F + Send + 'static) -> T
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        self.sim
            .call(host, |app, _| work(app))
            .unwrap_or_else(|| self.sim.fail(format!("host {host} is down")))
    }

    pub(super) fn read(
        &mut self,
        host: u64,
        keys: impl IntoIterator<Item = Key>,
    ) -> Result<Lists, Error> {
        let keys: Vec<Key> = keys.into_iter().collect();
        self.on(host, |app| async move {
            Ok(read_lists(&app.table, &keys, None).await?.0)
        })
    }

    /// Returns the status of each partition of the model.
    pub(super) fn statuses(&self) -> Vec<TabletStatus> {
        let now = self.sim.app(1).unwrap().table.now().wall();
        let status = |tablet: Tablet| match tablet.query(Query::Usage {
            key: bytes::Bytes::new(),
            now,
        }) {
            Answer::Usage(usage) => usage.status,
            other => panic!("{other:?}"),
        };
        self.model.tablets().into_iter().map(status).collect()
    }

    /// Returns the unfinished work in the partition of a key, or `None` if the partition does not
    /// respond.
    pub(super) fn leftovers(&mut self, host: u64, list_key: Key) -> Option<Leftovers> {
        self.leftovers_at(host, key(list_key).to_vec())
    }

    fn leftovers_at(&mut self, host: u64, key: Vec<u8>) -> Option<Leftovers> {
        let query = Query::Leftovers(key.into());
        match self.on(host, |app| async move {
            app.route
                .query(query, Freshness::Linearizable, Time::MAX)
                .await
        }) {
            Ok(Answer::Leftovers(leftovers)) => Some(leftovers),
            _ => None,
        }
    }

    /// Starts clients on every host, now and after each restart. On average, one in `faults_one_in`
    /// commands gets a fault.
    pub(super) fn start_clients(&mut self, faults_one_in: u64) {
        self.shared_state.lock().unwrap().is_over = false;
        self.command_faults().one_in = faults_one_in;
        self.command_faults().crashes_one_in = if self.scenario.backend == Backend::Model {
            12
        } else {
            20
        };
        for host in 1..=HOSTS {
            let shared_state = self.shared_state.clone();
            let fault_state = self.fault_state.clone();
            let scenario = self.scenario;
            self.sim.spawn(host, move |app, process| async move {
                spawn_clients(&app.table, &process, &shared_state, &fault_state, scenario);
            });
        }
    }

    /// Runs for `units` time units with faults, splits and moves.
    pub(super) fn run_with_faults(&mut self, units: u32) -> Report {
        let mut report = Report::default();
        let scenario = self.scenario;
        let time_unit = scenario.time_unit();
        if scenario.backend == Backend::Model {
            for _ in 0..units {
                self.step_model();
                report.bound_violations += usize::from(
                    scenario.clocks_exceed_bound
                        && maybe_exceed_bound(&mut self.sim, &mut self.random),
                );
            }
            return report;
        }
        let random = &mut self.random;
        let command_faults = &self.command_faults;
        let meanwhile = |sim: &mut Simulation<App>| {
            let at = random.pick(&split_keys()).unwrap().clone();
            let host = random.between(1, HOSTS);
            match random.below(8) {
                0 | 1 => drop(sim.spawn(host, async move |app, _| {
                    app.partitions?.split(&at[..]).await.ok()
                })),
                2 => drop(sim.spawn(host, async move |app, _| {
                    move_some_replica(app.partitions?, &at).await
                })),
                drawn if drawn == 3 || report.primaries_killed == 0 => {
                    report.primaries_killed +=
                        usize::from(kill_primary_leader(sim, command_faults, random));
                }
                _ => {}
            }
            report.bound_violations +=
                usize::from(scenario.clocks_exceed_bound && maybe_exceed_bound(sim, random));
        };
        report.fault_kinds = Nemesis::new(&mut self.sim, self.fault_state.clone()).inject_faults(
            time_unit * 2,
            time_unit * units,
            meanwhile,
        );
        report
    }

    fn step_model(&mut self) {
        let time_unit = self.scenario.time_unit();
        self.sim
            .run_for(time_unit * self.random.below(2000) as u32 / 1000);
        // The seeds in `bugs.rs` depend on each of these draws.
        let (at, _) = (
            self.random.pick(&split_keys()).unwrap().clone(),
            self.random.between(1, HOSTS),
        );
        match self.random.below(12) {
            0..=1 => {
                self.sim.inject(
                    *self
                        .random
                        .pick(&[Fault::Kill, Fault::Pause, Fault::WallJump])
                        .unwrap(),
                );
            }
            2..=3 => self.model.split(&at),
            4 => self.model.stall(
                &at,
                self.sim.now() + time_unit * self.random.below(16) as u32,
            ),
            _ => {}
        }
    }

    pub(super) fn stop_faults(&mut self) {
        self.command_faults().one_in = 0;
        self.sim.stop_faults();
        split_keys()
            .iter()
            .for_each(|key| self.model.stall(key, Duration::ZERO));
    }

    /// Stops faults and clients, and checks all properties. Returns the number of acknowledged
    /// commits.
    pub(super) fn finish_and_check(&mut self) -> Result<usize, Violation> {
        let time_unit = self.scenario.time_unit();
        self.stop_faults();
        let (shared_state, commits) = (
            self.shared_state.clone(),
            |shared_state: &Mutex<ClientState>| shared_state.lock().unwrap().history.commits(),
        );
        let before = commits(&shared_state);
        let timeout = time_unit * RECOVERY_UNITS_MAX;
        let recovers = self.run_until(timeout, |_| commits(&shared_state) >= before + 3);
        require(recovers, Property::Recovers, || {
            "nothing commits after the faults".into()
        })?;

        shared_state.lock().unwrap().is_over = true;
        self.sim.run_for(time_unit * 12);
        let mut left = None;
        let is_clean = self.run_until(timeout, |world| {
            left = split_keys()
                .into_iter()
                .map(|key| world.leftovers_at(1, key))
                .find(|left| *left != Some(Leftovers::default()));
            let is_idle = |status: &TabletStatus| status.queued + status.held_bytes == 0;
            left.is_none()
                && world.command_faults().late.is_empty()
                && world.statuses().iter().all(is_idle)
        });
        let last = self
            .read(1, 0..KEYS)
            .map_err(|error| Violation(Property::Recovers, error.to_string()))?;
        if self.scenario.clocks_exceed_bound {
            shared_state
                .lock()
                .unwrap()
                .history
                .0
                .iter_mut()
                .for_each(|operation| operation.began = None);
        }
        shared_state
            .lock()
            .unwrap()
            .history
            .check(&last, self.scenario.is_bounded)?;
        require(is_clean, Property::Recovers, || {
            format!("this is left behind: {left:?}")
        })?;
        check_progress(self, self.scenario)?;
        Ok(commits(&shared_state))
    }
}

/// Returns the keys at which partitions are split: the key of each list, and keys between the rows
/// of the scanned lists.
fn split_keys() -> Vec<Vec<u8>> {
    let between_rows = SCANNED
        .into_iter()
        .flat_map(|list_key| [1, 3].map(|number| row_key(list_key, number, 0)));
    (0..KEYS)
        .map(|list_key| key(list_key).to_vec())
        .chain(between_rows)
        .collect()
}

/// Recovery timeout in time units. A clock may have been ahead by the allowed 10 seconds, which are
/// 200 units of the model.
pub(super) const RECOVERY_UNITS_MAX: u32 = 300;

fn spawn_clients(
    table: &Table,
    process: &Process,
    shared_state: &Arc<Mutex<ClientState>>,
    fault_state: &FaultState,
    scenario: Scenario,
) {
    if shared_state.lock().unwrap().is_over {
        return;
    }
    for name in ["first client", "second client"] {
        let table = table.clone();
        let shared_state = shared_state.clone();
        let fault_state = fault_state.clone();
        let random = process.random(name);
        let pause_max = if scenario.backend == Backend::Model {
            scenario.time_unit()
        } else {
            scenario.time_unit() * 2
        };
        tokio::spawn(
            Client {
                table,
                process: process.clone(),
                shared_state,
                fault_state,
                random,
                pause_max,
            }
            .run(),
        );
    }
}

/// Moves a replica of the key's partition to the only host that has none.
async fn move_some_replica(partitions: Partitions<Tablet>, key: &[u8]) -> Option<()> {
    let map = partitions.map();
    let group = map.group_of(key)?;
    let members = map.placement(group)?.hosts();
    let to = map.hosts().find(|host| !members.contains(host))?;
    partitions
        .move_replica(group, members[usize::from(key[0]) % members.len()], to)
        .await
        .ok()
}

/// Kills the leader of a transaction's primary just after a `Prepare` or `Commit` was sent. Returns
/// false if there was no such leader.
fn kill_primary_leader(
    sim: &mut Simulation<App>,
    command_faults: &Mutex<CommandFaults>,
    random: &mut Random,
) -> bool {
    command_faults.lock().unwrap().last_primary = None;
    sim.run_until(Duration::from_millis(500), |_| {
        command_faults.lock().unwrap().last_primary.is_some()
    });
    let Some(primary) = command_faults.lock().unwrap().last_primary.take() else {
        return false;
    };
    sim.run_for(Duration::from_micros(random.below(5_000)));
    let leads = |host: &NodeId| {
        sim.app(*host).is_some_and(|app| {
            app.partitions()
                .led()
                .iter()
                .any(|span| span.contains(&primary))
        })
    };
    let Some(leader) = sim.nodes().into_iter().find(leads) else {
        return false;
    };
    sim.restart(leader);
    true
}

/// With probability 1/3, sets a clock up to 2 seconds beyond the bound that it reports. Returns
/// true if a clock was set.
fn maybe_exceed_bound(sim: &mut Simulation<App>, random: &mut Random) -> bool {
    let exceeds = random.one_in(3);
    if exceeds {
        let error_ms =
            (BOUND.as_millis() as u64 + 1 + (random.below(2_000) >> random.below(6))).cast_signed();
        sim.set_wall(
            random.between(1, HOSTS),
            if random.one_in(2) {
                error_ms
            } else {
                -error_ms
            },
            Some(BOUND),
        );
    }
    exceeds
}

/// Runs a scenario from start to end, and checks all properties.
pub(super) fn simulate(scenario: Scenario) -> Result<Report, Violation> {
    let mut world = World::new(scenario);
    world.start_clients(8);
    let report = world.run_with_faults(30);
    let command_faults = world.command_faults().injected.clone();
    let mechanisms = world.command_faults().mechanisms.clone();
    Ok(Report {
        commits: world.finish_and_check()?,
        command_faults,
        mechanisms,
        ..report
    })
}
