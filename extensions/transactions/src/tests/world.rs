//! [`World`]: four simulated hosts with a table each, on real partitions or on the model.

use std::any::Any;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use consensus_api::{Engine, StartError};
use node::{Choice, Host, NodeConfig};
use quorate::{MultiPaxos, Raft};
use quorate_partitions::Partitions;
use storage_file::FileLogs;
use testkit::Random;
use testkit::hosts::{Boot, Fault, Process, Setup, Simulation};

use super::clients::{Client, KEYS, Notes, key, lists, stored};
use super::files::Files;
use super::history::{Breach, Key, Law, Lists, require};
use super::mischief::{Mischief, Pranks};
use super::model::Model;
use crate::protocol::{Answer, Leftovers, Query};
use crate::route::{Freshness, Route, Router};
use crate::{Error, Table, TableConfig, Tablet};

pub(super) const HOSTS: u64 = 4;
/// Where the partitions are cut at first.
pub(super) const CUTS: [Key; 2] = [4, 8];
/// The error that clocks state, in runs with the clock-bound wait.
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
    /// Whether clocks have a bound, and tables wait by it.
    pub(super) is_bounded: bool,
    /// Fixed partitions instead of ranges.
    pub(super) is_hashed: bool,
}

#[derive(Clone)]
pub(super) struct App {
    pub(super) table: Table,
    /// Without mischief.
    pub(super) route: Arc<dyn Route>,
    pub(super) partitions: Option<Partitions<Tablet>>,
    _host: Arc<dyn Any + Send + Sync>,
}

pub(super) struct World {
    pub(super) sim: Simulation<App>,
    pub(super) model: Model,
    scenario: Scenario,
    notes: Arc<Mutex<Notes>>,
    pranks: Arc<Mutex<Pranks>>,
    random: Random,
}

type Opened = (Arc<dyn Route>, Option<Partitions<Tablet>>, Arc<dyn Any + Send + Sync>);

fn open<E: Engine + Choice>(boot: Boot<FileLogs>, is_hashed: bool) -> Result<Opened, StartError> {
    let Boot { process, storage, transport } = boot;
    // Snapshots are frequent, so that tablets with locks and decisions are restored from them.
    let config = NodeConfig::default().snapshot_every_entries(40).keep_bytes(1 << 10);
    let host = Host::<()>::builder("table", process.id())
        .storage(storage)
        .transport(transport)
        .engine::<E>()
        .clock(process.clock())
        .group_config(config)
        .simulated(process.seed())
        .start()?;
    let builder = Partitions::<Tablet>::open(&host).hosts(1..=HOSTS).copies(3);
    let builder =
        if is_hashed { builder.by_hash(4) } else { builder.by_range(CUTS.map(|cut| key(cut).to_vec())) };
    let partitions = builder.start()?;
    Ok((Arc::new(Router::new(partitions.clone())), Some(partitions), Arc::new(host)))
}

impl Scenario {
    pub(super) const fn new(ground: Ground, seed: u64) -> Self {
        Self { ground, seed, is_bounded: false, is_hashed: false }
    }

    /// What all durations are multiples of. The model has no elections to wait for.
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
    /// All partitions serve. There are no clients yet, and no pranks.
    pub(super) fn new(scenario: Scenario) -> Self {
        let mut setup = Setup::new(scenario.seed, HOSTS);
        setup.wall_bound = scenario.is_bounded.then_some(BOUND);
        setup.fault_duration_max = scenario.beat() * 10;
        let (model, pranks) = (Model::new(), Arc::<Mutex<Pranks>>::default());
        let notes = Arc::new(Mutex::new(Notes::default()));
        notes.lock().unwrap().is_over = true;
        CUTS.iter().for_each(|cut| model.split(&key(*cut)));
        let shared = (model.clone(), pranks.clone(), notes.clone());
        let sim = Simulation::new(setup, Files::new, move |boot| {
            let (model, pranks, notes) = shared.clone();
            async move {
                let process = boot.process.clone();
                let (route, partitions, host): Opened = match scenario.ground {
                    Ground::Model => (Arc::new(model.route(&process)), None, Arc::new(())),
                    Ground::Raft => open::<Raft>(boot, scenario.is_hashed)?,
                    Ground::MultiPaxos => open::<MultiPaxos>(boot, scenario.is_hashed)?,
                };
                let random = Arc::new(Mutex::new(process.random("mischief")));
                let mischief = Mischief { route: route.clone(), process: process.clone(), pranks, random };
                tokio::spawn(mischief.clone().deliver_late(scenario.beat() * 2));
                let config = scenario.config().seed(Some(process.random("table").next()));
                let table = Table::start(Box::new(mischief), Arc::new(process.clock()), config)?;
                spawn_clients(&table, &process, &notes, scenario);
                Ok(App { table, route, partitions, _host: host })
            }
        });
        let mut world = Self { sim, model, scenario, notes, pranks, random: Random::new(scenario.seed) };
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

    /// Runs something on a host that does not die of it.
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

    /// What is left in the partition of a key; `None` if that does not answer.
    pub(super) fn leftovers(&mut self, host: u64, of: Key) -> Option<Leftovers> {
        let query = Query::Leftovers(key(of).to_vec().into());
        match self.on(host, |app| async move { app.route.query(query, Freshness::Linearizable).await }) {
            Ok(Answer::Leftovers(leftovers)) => Some(leftovers),
            _ => None,
        }
    }

    /// Clients work on every host, also after a restart, and one command in so many meets with a prank.
    pub(super) fn start_clients(&mut self, pranks_one_in: u64) {
        self.notes.lock().unwrap().is_over = false;
        self.pranks().one_in = pranks_one_in;
        self.pranks().deaths_one_in = if self.scenario.ground == Ground::Model { 12 } else { 20 };
        for host in 1..=HOSTS {
            let (notes, scenario) = (self.notes.clone(), self.scenario);
            self.sim.spawn(host, move |app, process| async move {
                spawn_clients(&app.table, &process, &notes, scenario);
            });
        }
    }

    /// Lets so many beats pass, with faults, splits and moves.
    pub(super) fn storm(&mut self, beats: u32) {
        let beat = self.scenario.beat();
        let faults: &[Fault] = match self.scenario.ground {
            Ground::Model => &[Fault::Kill, Fault::Pause, Fault::WallJump],
            _ => &Fault::ALL,
        };
        for _ in 0..beats {
            self.sim.run_for(beat * self.random.below(2000) as u32 / 1000);
            let (at, host) = (key(self.random.below(KEYS.into()) as Key), self.random.between(1, HOSTS));
            match (self.random.below(12), self.scenario.ground) {
                (0..=1, _) => self.sim.inject(*self.random.pick(faults).unwrap()),
                (2..=3, Ground::Model) => self.model.split(&at),
                (4, Ground::Model) => {
                    self.model.stall(&at, self.sim.now() + beat * self.random.below(16) as u32);
                }
                (2..=3, _) => self.change(host, async move |it| drop(it.split(at.as_slice()).await)),
                (4, _) => self.change(host, async move |it| move_some_replica(it, &at).await),
                _ => {}
            }
        }
    }

    fn change<F>(&mut self, host: u64, work: impl FnOnce(Partitions<Tablet>) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.sim.spawn(host, |app, _| work(app.partitions.unwrap()));
    }

    /// Ends faults and clients, and checks all laws. Returns how many transactions were answered as committed.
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
        notes.lock().unwrap().history.check(&last, self.scenario.is_bounded)?;
        require(is_tidy, Law::Recovers, || format!("this is left behind: {left:?}"))?;
        Ok(commits(&notes))
    }
}

/// A clock may have been ahead by all that is allowed: ten seconds, which are so many beats of the model, and some more.
const PATIENCE_BEATS: u32 = 300;

fn spawn_clients(table: &Table, process: &Process, notes: &Arc<Mutex<Notes>>, scenario: Scenario) {
    if notes.lock().unwrap().is_over {
        return;
    }
    for name in ["first client", "second client"] {
        let (table, notes, random) = (table.clone(), notes.clone(), process.random(name));
        let pause_max = if scenario.ground == Ground::Model { scenario.beat() } else { scenario.beat() * 2 };
        tokio::spawn(Client { table, process: process.clone(), notes, random, pause_max }.run());
    }
}

/// Moves a replica of the key's partition to the one host that has none.
async fn move_some_replica(partitions: Partitions<Tablet>, key: &[u8]) {
    let map = partitions.map();
    let Some((group, placement)) = map.group_of(key).and_then(|group| Some((group, map.placement(group)?)))
    else {
        return;
    };
    let (members, mut hosts) = (placement.hosts(), map.hosts());
    if let Some(to) = hosts.find(|host| !members.contains(host)) {
        let _ = partitions.move_replica(group, members[usize::from(key[0]) % members.len()], to).await;
    }
}

/// One whole run.
pub(super) fn simulate(scenario: Scenario) -> Result<usize, Breach> {
    let mut world = World::new(scenario);
    world.start_clients(8);
    world.storm(30);
    world.verdict()
}
