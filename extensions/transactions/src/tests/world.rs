//! [`World`]: 4 simulated hosts with a table each, on real partitions or on the model.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use consensus_api::{Engine, NodeId};
use node::{Choice, Host, NodeConfig};
use quorate::{MultiPaxos, Raft};
use quorate_partitions::Partitions;
use storage_file::SharedFileLog;
use storage_file::faulty::FaultPlan;
use storage_file::simulated::SimulatedDisk;
use testkit::Random;
use testkit::hosts::{Boot, BootError, Fault, Process, Setup, Simulation};

use super::clients::{Client, KEYS, Notes, key, lists, stored};
use super::faulty_route::{Mischief, Phase, Prank, Pranks};
use super::files::Files;
use super::history::{Breach, Key, Law, Lists, require};
use super::model::Model;
use super::nemesis::{Exposed, Fates, Storm, Troubles};
use crate::protocol::{Answer, Leftovers, Query};
use crate::route::{Freshness, Route, Router};
use crate::{Error, Table, TableConfig, Tablet};

pub(super) const HOSTS: u64 = 4;
/// The initial partition boundaries.
pub(super) const CUTS: [Key; 2] = [4, 8];
/// The error bound that clocks report in runs with the clock-bound wait.
pub(super) const BOUND: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Ground {
    Model,
    Raft,
    MultiPaxos,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) ground: Ground,
    pub(super) seed: u64,
    /// If true, clocks have a bound, and tables use the clock-bound wait.
    pub(super) is_bounded: bool,
    /// If true, keys are partitioned by hash instead of by range.
    pub(super) is_hashed: bool,
    /// If true, clocks exceed the bound that they report. Real-time order is not guaranteed then.
    pub(super) clocks_lie: bool,
}

/// Statistics of a run.
#[derive(Default, Debug)]
pub(super) struct Report {
    /// Number of acknowledged commits.
    pub(super) commits: usize,
    pub(super) troubles: Troubles,
    pub(super) pranks: BTreeSet<(Phase, Prank)>,
    /// Number of times that a primary's leader was killed during a transaction.
    pub(super) homes_killed: usize,
    /// Number of times that a clock was set beyond its bound.
    pub(super) lies: usize,
}

/// A closure that owns a host of any engine, and returns its number of quiescent groups.
type Resting = Arc<dyn Fn() -> usize + Send + Sync>;

#[derive(Clone)]
pub(super) struct App {
    pub(super) table: Table,
    /// The route without injected faults.
    pub(super) route: Arc<dyn Route>,
    pub(super) partitions: Option<Partitions<Tablet>>,
    resting: Resting,
}

impl Exposed for App {
    type State = Tablet;

    fn partitions(&self) -> &Partitions<Tablet> {
        self.partitions.as_ref().expect("the model has a storm of its own")
    }

    fn groups_resting(&self) -> usize {
        (self.resting)()
    }

    fn keys() -> Vec<Vec<u8>> {
        (0..KEYS).map(|it| key(it).to_vec()).collect()
    }
}

pub(super) struct World {
    pub(super) sim: Simulation<App>,
    pub(super) model: Model,
    scenario: Scenario,
    notes: Arc<Mutex<Notes>>,
    pranks: Arc<Mutex<Pranks>>,
    pub(super) fates: Fates,
    /// The disk of each host. Host 1 is at index 0.
    pub(super) disks: Vec<(SimulatedDisk, FaultPlan)>,
    random: Random,
}

type Opened = (Arc<dyn Route>, Option<Partitions<Tablet>>, Resting);

async fn open<E: Engine + Choice>(
    boot: Boot<SharedFileLog>,
    fates: &Fates,
    is_hashed: bool,
) -> Result<Opened, BootError> {
    let Boot { process, storage, transport } = boot;
    // Snapshots are frequent, so that tablets with locks and decisions are restored from them.
    let config = NodeConfig::default().snapshot_every_entries(40).keep_bytes(1 << 10);
    let host = Host::<()>::builder("table", process.id())
        .storage(fates.hindrances.wrap(&process, storage))
        .transport(fates.hindrances.wrap(&process, transport))
        .engine::<E>()
        .clock(process.clock())
        .config(fates.config_of(process.id()))
        .group_config(config)
        .simulated(process.seed())
        .start()?;
    fates.befall(&host).await?;
    let builder = Partitions::<Tablet>::open(&host).hosts(1..=HOSTS).copies(3);
    let builder =
        if is_hashed { builder.by_hash(4) } else { builder.by_range(CUTS.map(|cut| key(cut).to_vec())) };
    let partitions = builder.start()?;
    Ok((Arc::new(Router::new(partitions.clone())), Some(partitions), Arc::new(move || host.status().resting)))
}

impl Scenario {
    pub(super) const fn new(ground: Ground, seed: u64) -> Self {
        Self { ground, seed, is_bounded: false, is_hashed: false, clocks_lie: false }
    }

    /// Returns the unit of all durations in a run. It is shorter on the model, which has no elections.
    pub(super) fn beat(self) -> Duration {
        Duration::from_millis(if self.ground == Ground::Model { 50 } else { 500 })
    }

    pub(super) fn config(self) -> TableConfig {
        TableConfig::default()
            .lock_timeout(self.beat())
            .request_deadline(self.beat() * 8)
            .outcome_retention(self.beat() * 10)
            .history_retention(self.beat() * 3)
            .clock_bound_wait(self.is_bounded)
    }
}

impl World {
    /// Returns a world in which all partitions serve, without clients or command faults.
    pub(super) fn new(scenario: Scenario) -> Self {
        let mut setup = Setup::new(scenario.seed, HOSTS);
        setup.wall_bound = scenario.is_bounded.then_some(BOUND);
        setup.fault_duration_max = scenario.beat() * 10;
        let (model, pranks) = (Model::new(), Arc::<Mutex<Pranks>>::default());
        let notes = Arc::new(Mutex::new(Notes::default()));
        notes.lock().unwrap().is_over = true;
        CUTS.iter().for_each(|cut| model.split(&key(*cut)));
        let fates = Fates::default();
        let shared = (model.clone(), pranks.clone(), notes.clone(), fates.clone());
        let mut disks = Vec::new();
        let files = |seed| {
            let files = Files::new(seed);
            disks.push((files.disk.clone(), files.plan.clone()));
            files
        };
        let sim = Simulation::new(setup, files, move |boot| {
            let (model, pranks, notes, fates) = shared.clone();
            async move {
                let process = boot.process.clone();
                let (route, partitions, resting): Opened = match scenario.ground {
                    Ground::Model => (Arc::new(model.route(&process)), None, Arc::new(|| 0)),
                    Ground::Raft => open::<Raft>(boot, &fates, scenario.is_hashed).await?,
                    Ground::MultiPaxos => open::<MultiPaxos>(boot, &fates, scenario.is_hashed).await?,
                };
                let random = Arc::new(Mutex::new(process.random("mischief")));
                let faulty_route =
                    Mischief { route: route.clone(), process: process.clone(), pranks, random };
                tokio::spawn(faulty_route.clone().deliver_late(scenario.beat() * 2));
                let config = scenario.config().seed(Some(process.random("table").next()));
                let table = Table::start(Box::new(faulty_route), Arc::new(process.clock()), config)?;
                spawn_clients(&table, &process, &notes, &fates, scenario);
                Ok(App { table, route, partitions, resting })
            }
        });
        let mut world =
            Self { sim, model, scenario, notes, pranks, fates, disks, random: Random::new(scenario.seed) };
        for host in 1..=HOSTS {
            world.on(host, |app| async move {
                if let Some(partitions) = app.partitions {
                    partitions.ready().await.unwrap();
                }
            });
        }
        world
    }

    pub(super) fn pranks(&self) -> MutexGuard<'_, Pranks> {
        self.pranks.lock().unwrap()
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

    pub(super) fn read(&mut self, host: u64, keys: impl IntoIterator<Item = Key>) -> Result<Lists, Error> {
        let keys: Vec<Key> = keys.into_iter().collect();
        let names = stored(&keys);
        self.on(host, |app| async move { Ok(lists(&app.table.read(names).await?, keys)) })
    }

    /// Returns the unfinished work in the partition of a key, or `None` if the partition does not respond.
    pub(super) fn leftovers(&mut self, host: u64, of: Key) -> Option<Leftovers> {
        let query = Query::Leftovers(key(of).to_vec().into());
        match self.on(host, |app| async move { app.route.query(query, Freshness::Linearizable).await }) {
            Ok(Answer::Leftovers(leftovers)) => Some(leftovers),
            _ => None,
        }
    }

    /// Starts clients on every host, now and after each restart. On average, 1 in `faults_one_in` commands gets a fault.
    pub(super) fn start_clients(&mut self, pranks_one_in: u64) {
        self.notes.lock().unwrap().is_over = false;
        self.pranks().one_in = pranks_one_in;
        self.pranks().deaths_one_in = if self.scenario.ground == Ground::Model { 12 } else { 20 };
        for host in 1..=HOSTS {
            let (notes, fates, scenario) = (self.notes.clone(), self.fates.clone(), self.scenario);
            self.sim.spawn(host, move |app, process| async move {
                spawn_clients(&app.table, &process, &notes, &fates, scenario);
            });
        }
    }

    /// Runs for `units` time units with faults, splits and moves.
    pub(super) fn nemesis(&mut self, beats: u32) -> Report {
        let (mut report, scenario) = (Report::default(), self.scenario);
        let beat = scenario.beat();
        if scenario.ground == Ground::Model {
            for _ in 0..beats {
                self.beat_on_the_model();
                report.lies += usize::from(scenario.clocks_lie && may_lie(&mut self.sim, &mut self.random));
            }
            return report;
        }
        let (random, pranks) = (&mut self.random, &self.pranks);
        let meanwhile = |sim: &mut Simulation<App>| {
            let (at, host) = (key(random.below(KEYS.into()) as Key), random.between(1, HOSTS));
            match random.below(8) {
                0 | 1 => drop(sim.spawn(host, async move |app, _| app.partitions?.split(&at[..]).await.ok())),
                2 => drop(sim.spawn(host, async move |app, _| move_some_replica(app.partitions?, &at).await)),
                drawn if drawn == 3 || report.homes_killed == 0 => {
                    report.homes_killed += usize::from(kill_a_home(sim, pranks, random));
                }
                _ => {}
            }
            report.lies += usize::from(scenario.clocks_lie && may_lie(sim, random));
        };
        report.troubles =
            Storm::new(&mut self.sim, self.fates.clone()).rage(beat * 2, beat * beats, meanwhile);
        report
    }

    fn beat_on_the_model(&mut self) {
        let beat = self.scenario.beat();
        self.sim.run_for(beat * self.random.below(2000) as u32 / 1000);
        // The seeds in `bugs.rs` depend on each of these draws.
        let (at, _) = (key(self.random.below(KEYS.into()) as Key), self.random.between(1, HOSTS));
        match self.random.below(12) {
            0..=1 => {
                self.sim.inject(*self.random.pick(&[Fault::Kill, Fault::Pause, Fault::WallJump]).unwrap());
            }
            2..=3 => self.model.split(&at),
            4 => self.model.stall(&at, self.sim.now() + beat * self.random.below(16) as u32),
            _ => {}
        }
    }

    /// Stops faults and clients, and checks all properties. Returns the number of acknowledged commits.
    pub(super) fn verdict(&mut self) -> Result<usize, Breach> {
        let beat = self.scenario.beat();
        self.pranks().one_in = 0;
        self.sim.calm();
        (0..KEYS).for_each(|it| self.model.stall(&key(it), Duration::ZERO));
        let (notes, commits) =
            (self.notes.clone(), |notes: &Mutex<Notes>| notes.lock().unwrap().history.commits());
        let before = commits(&notes);
        let recovers = (0..PATIENCE_BEATS).any(|_| {
            self.sim.run_for(beat);
            commits(&notes) >= before + 3
        });
        require(recovers, Law::Recovers, || "nothing commits after the faults".into())?;

        notes.lock().unwrap().is_over = true;
        self.sim.run_for(beat * 12);
        let mut left = None;
        let is_tidy = (0..PATIENCE_BEATS / 4).any(|_| {
            self.sim.run_for(beat * 4);
            left = (0..KEYS).map(|it| self.leftovers(1, it)).find(|left| *left != Some(Leftovers::default()));
            left.is_none() && self.pranks().late.is_empty()
        });
        let last = self.read(1, 0..KEYS).map_err(|error| Breach(Law::Recovers, error.to_string()))?;
        if self.scenario.clocks_lie {
            notes.lock().unwrap().history.0.iter_mut().for_each(|operation| operation.began = None);
        }
        notes.lock().unwrap().history.check(&last, self.scenario.is_bounded)?;
        require(is_tidy, Law::Recovers, || format!("this is left behind: {left:?}"))?;
        Ok(commits(&notes))
    }
}

/// Recovery timeout in time units. A clock may have been ahead by the allowed 10 seconds, which are 200 units of the model.
const PATIENCE_BEATS: u32 = 300;

fn spawn_clients(
    table: &Table,
    process: &Process,
    notes: &Arc<Mutex<Notes>>,
    fates: &Fates,
    scenario: Scenario,
) {
    if notes.lock().unwrap().is_over {
        return;
    }
    for name in ["first client", "second client"] {
        let (table, notes, fates, random) =
            (table.clone(), notes.clone(), fates.clone(), process.random(name));
        let pause_max = if scenario.ground == Ground::Model { scenario.beat() } else { scenario.beat() * 2 };
        tokio::spawn(Client { table, process: process.clone(), notes, fates, random, pause_max }.run());
    }
}

/// Moves a replica of the key's partition to the only host that has none.
async fn move_some_replica(partitions: Partitions<Tablet>, key: &[u8]) -> Option<()> {
    let map = partitions.map();
    let group = map.group_of(key)?;
    let members = map.placement(group)?.hosts();
    let to = map.hosts().find(|host| !members.contains(host))?;
    partitions.move_replica(group, members[usize::from(key[0]) % members.len()], to).await.ok()
}

/// Kills the leader of a transaction's primary just after a `Prepare` or `Commit` was sent. Returns false if there was no such leader.
fn kill_a_home(sim: &mut Simulation<App>, pranks: &Mutex<Pranks>, random: &mut Random) -> bool {
    pranks.lock().unwrap().last_home = None;
    sim.run_until(Duration::from_millis(500), |_| pranks.lock().unwrap().last_home.is_some());
    let Some(home) = pranks.lock().unwrap().last_home.take() else { return false };
    sim.run_for(Duration::from_micros(random.below(5_000)));
    let leads = |host: &NodeId| {
        sim.app(*host).is_some_and(|app| app.partitions().led().iter().any(|span| span.contains(&home)))
    };
    let Some(leader) = sim.nodes().into_iter().find(leads) else { return false };
    sim.kill(leader);
    sim.start(leader);
    true
}

/// With probability 1/3, sets a clock up to 2 seconds beyond the bound that it reports. Returns true if a clock was set.
fn may_lie(sim: &mut Simulation<App>, random: &mut Random) -> bool {
    let lies = random.one_in(3);
    if lies {
        let error_ms =
            (BOUND.as_millis() as u64 + 1 + (random.below(2_000) >> random.below(6))).cast_signed();
        sim.set_wall(
            random.between(1, HOSTS),
            if random.one_in(2) { error_ms } else { -error_ms },
            Some(BOUND),
        );
    }
    lies
}

/// Runs a scenario from start to end, and checks all properties.
pub(super) fn simulate(scenario: Scenario) -> Result<Report, Breach> {
    let mut world = World::new(scenario);
    world.start_clients(8);
    let report = world.nemesis(30);
    let pranks = world.pranks().played.clone();
    Ok(Report { commits: world.verdict()?, pranks, ..report })
}
