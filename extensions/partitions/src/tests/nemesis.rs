//! [`Nemesis`]: injects random faults into machines and single replicas, also during splits and moves. The tests of transactions include
//! this file.
//!
//! An even seed and the next seed divide all fault kinds between them. Each seed retries its kinds until they have had their effect.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use consensus_api::{GroupId, NodeId};
use node::{Host, HostConfig};
use testkit::Random;
use testkit::hosts::{Fault, Health, Hindrance, Hindrances, Simulation, Task};

use super::{Map, Partition, Partitions};

const SECOND: Duration = Duration::from_secs(1);
/// A duration longer than every election timeout.
const LONG: Duration = Duration::from_secs(3);
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Maximum number of attempts at one fault kind in a run.
const ATTEMPTS_MAX: usize = 3;
/// Maximum number of extra seeds that are run while a fault kind has not occurred. Any change to the code shifts the faults.
const SPARE_SEEDS: u64 = 12;

/// A kind of fault. It counts as having occurred only if it had the effect described here.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Trouble {
    /// A fault of a healthy machine. Network faults count only while groups are quiescent.
    Machine(Fault),
    /// A process is paused for longer than an election timeout.
    LongPause,
    /// The power fails while several groups have a write in flight.
    AmidBatch,
    /// The power fails while a log is removed.
    AmidRemoval,
    /// Half of the hosts run without host heartbeats, and so without quiescence.
    NoPulses,
    /// A host restarts with fewer groups, and starts the others later.
    LateStart,
    /// A host restarts without the log of a group in which it votes.
    LostLog,
    /// A replica receives no frames.
    Deaf,
    /// A replica's log stalls, and so does its state machine.
    Stall,
    /// A replica is moved away and back, and frames for its earlier incarnation arrive.
    Return,
    /// A range is split while one of its members receives no frames.
    Lag,
    /// A router's map lists the wrong hosts for a partition.
    OldMap,
}

pub(crate) type Troubles = BTreeSet<Trouble>;

fn all() -> Vec<Trouble> {
    use Trouble::{
        AmidBatch, AmidRemoval, Deaf, Lag, LateStart, LongPause, LostLog, NoPulses, OldMap, Return, Stall,
    };
    let others =
        [LongPause, AmidBatch, AmidRemoval, NoPulses, LateStart, LostLog, Deaf, Stall, Return, Lag, OldMap];
    Fault::ALL.map(Trouble::Machine).into_iter().chain(others).collect()
}

/// Runs `seeds`, and further seeds until each fault kind has occurred. A single seed is run alone, for debugging.
pub(crate) fn assert_all_occur(seeds: Range<u64>, mut run: impl FnMut(u64) -> Troubles) {
    let mut missing: Troubles = all().into_iter().collect();
    for seed in seeds.start..seeds.end + SPARE_SEEDS {
        missing = &missing - &run(seed);
        println!("seed {seed} keeps all laws; yet to occur: {missing:?}");
        if seeds.end - seeds.start == 1 || (seed + 1 >= seeds.end && missing.is_empty()) {
            return;
        }
    }
    panic!("these faults have not occurred: {missing:?}");
}

/// Fault state that the nemesis shares with the hosts' programs. Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct Fates {
    pub(crate) hindrances: Hindrances,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    restless: Vec<NodeId>,
    /// The replica of each group that loses its log. A group of 3 tolerates only one such loss.
    losers: BTreeMap<GroupId, NodeId>,
    losses_due: BTreeMap<NodeId, GroupId>,
    has_lost_a_log: bool,
    is_lull: bool,
}

impl Fates {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn config_of(&self, host: NodeId) -> HostConfig {
        HostConfig::default().rests(!self.state().restless.contains(&host))
    }

    /// Removes the log that the host is scheduled to lose. Call it before the partitions start.
    pub(crate) async fn befall<E>(&self, host: &Host<(), E>) -> Result<(), consensus_api::Error> {
        let due = self.state().losses_due.remove(&host.id());
        if let Some(group) = due.filter(|group| host.groups().contains(group)) {
            host.remove(group).await?;
            self.state().has_lost_a_log = true;
        }
        Ok(())
    }

    /// Returns true if clients and operators should pause, so that groups can quiesce.
    pub(crate) fn is_lull(&self) -> bool {
        self.state().is_lull
    }

    /// Returns the host that was made to lose its log of `group`.
    pub(crate) fn loser_of(&self, group: GroupId) -> Option<NodeId> {
        self.state().losers.get(&group).copied()
    }
}

/// The interface through which the nemesis accesses a host's program.
pub(crate) trait Exposed: Clone + Send + 'static {
    type State: Partition;

    fn partitions(&self) -> &Partitions<Self::State>;

    fn groups_resting(&self) -> usize;

    /// Returns the keys that clients use.
    fn keys() -> Vec<Vec<u8>>;
}

/// The target of a fault: a replica of a partition without a split or move in progress.
#[derive(Clone)]
struct Target {
    host: NodeId,
    group: GroupId,
    /// A key of the partition.
    key: Vec<u8>,
    /// Another healthy member.
    peer: NodeId,
    stranger: NodeId,
}

pub(crate) struct Storm<'a, A> {
    sim: &'a mut Simulation<A>,
    fates: Fates,
    chance: Random,
    /// The fault kinds that are assigned to this seed, each with its number of attempts.
    hand: Vec<(Trouble, usize)>,
    occurred: Troubles,
    /// Splits and moves in progress. Each task returns whether its fault kind has occurred.
    changes: Vec<(Trouble, Task<bool>)>,
    /// The time at which the hosts without host heartbeats are restarted with them.
    upgrade_at: Duration,
}

impl<'a, A: Exposed> Storm<'a, A> {
    pub(crate) fn new(sim: &'a mut Simulation<A>, fates: Fates) -> Self {
        let (seed, mut deck) = (sim.seed(), all());
        let mut shuffle = Random::new(seed / 2).stream("deck", 0);
        deck.sort_by_cached_key(|_| shuffle.next());
        let hand = deck.into_iter().skip(seed as usize % 2).step_by(2).map(|trouble| (trouble, 0)).collect();
        fates.hindrances.echo_within(2 * SECOND);
        let (chance, occurred) = (Random::new(seed).stream("storm", 0), Troubles::new());
        Self { sim, fates, chance, hand, occurred, changes: Vec::new(), upgrade_at: Duration::MAX }
    }

    /// Runs for `duration`, with a fault every `gap` on average, and up to 50 % longer for kinds that have not occurred. Calls `meanwhile`
    /// after each fault.
    pub(crate) fn rage(
        mut self,
        gap: Duration,
        duration: Duration,
        mut meanwhile: impl FnMut(&mut Simulation<A>),
    ) -> Troubles {
        let (end, latest) = (self.sim.now() + duration, self.sim.now() + duration * 3 / 2);
        loop {
            let wait = self.up_to(2 * gap);
            self.wait(wait, |_| false);
            if self.sim.now() >= if self.hand.is_empty() { end } else { latest } {
                return self.occurred;
            }
            self.strike_next();
            meanwhile(self.sim);
        }
    }

    /// Runs without new faults until `holds` is true, for at most `limit`.
    fn wait(&mut self, limit: Duration, holds: impl Fn(&Self) -> bool) {
        let end = self.sim.now() + limit;
        while self.sim.now() < end && !holds(self) {
            self.sim.run_for(LOOK_EVERY.min(end.saturating_sub(self.sim.now())));
            self.look();
        }
    }

    fn up_to(&mut self, most: Duration) -> Duration {
        Duration::from_micros(self.chance.below(most.as_micros() as u64))
    }

    fn strike_next(&mut self) {
        self.hand.retain(|(trouble, attempts)| !self.occurred.contains(trouble) && *attempts < ATTEMPTS_MAX);
        self.hand.sort_by_key(|(_, attempts)| *attempts);
        if let Some(place) = (0..self.hand.len()).find(|place| self.strike(self.hand[*place].0).is_some()) {
            self.hand[place].1 += 1;
        } else {
            let any = *self.chance.pick(&all()).unwrap();
            self.strike(any);
        }
    }

    /// Injects a fault. Returns `None` if there is currently no target for it.
    fn strike(&mut self, trouble: Trouble) -> Option<()> {
        let host = *self.chance.pick(&well(self.sim))?;
        match trouble {
            Trouble::Machine(Fault::Storm) => self.storm_at_rest(),
            Trouble::Machine(fault) => {
                self.sim.inject_at(host, fault);
                self.occurred.insert(trouble);
            }
            Trouble::LongPause => {
                self.sim.inject_for(host, Fault::Pause, LONG);
                self.occurred.insert(trouble);
            }
            Trouble::AmidBatch => self.crash_when(|hindrances, host| hindrances.groups_writing(host) > 1),
            Trouble::NoPulses => {
                let mut hosts = self.sim.nodes();
                hosts.sort_by_cached_key(|_| self.chance.next());
                hosts.truncate(hosts.len().div_ceil(2));
                self.set_restless(hosts);
                self.upgrade_at = self.sim.now() + 2 * LONG;
            }
            _ => {
                let target = self.target()?;
                self.strike_replica(trouble, target)?;
            }
        }
        self.sim.tell(format_args!("that was {trouble:?}"));
        Some(())
    }

    fn strike_replica(&mut self, trouble: Trouble, target: Target) -> Option<()> {
        let Target { host, group, peer, stranger, .. } = target;
        let duration = SECOND / 2 + self.up_to(LONG);
        match trouble {
            Trouble::Deaf => self.hinder(host, group, Hindrance::Deaf, duration),
            Trouble::Stall => self.hinder(host, group, Hindrance::Stalled, duration),
            Trouble::LateStart => {
                for other in newest_map(self.sim).partitions().iter().map(|partition| partition.group) {
                    if other == group || self.chance.one_in(2) {
                        self.hinder(host, other, Hindrance::Absent, duration + SECOND);
                    }
                }
                self.restart(host);
            }
            Trouble::LostLog => {
                self.fates.loser_of(group).is_none().then_some(())?;
                self.sim.tell(format_args!("node {host} is to lose its log of group {group}"));
                self.fates.state().losers.insert(group, host);
                self.fates.state().losses_due.insert(host, group);
                self.restart(host);
            }
            Trouble::Lag => self.split_without(target)?,
            Trouble::Return => {
                let hindrances = self.fates.hindrances.clone();
                let change = self.sim.spawn(peer, async move |app, _| {
                    let (partitions, before) = (app.partitions().clone(), hindrances.tally().echoes);
                    partitions.move_replica(group, host, stranger).await.is_ok()
                        && partitions.move_replica(group, stranger, host).await.is_ok()
                        && hindrances.tally().echoes > before
                });
                self.changes.push((trouble, change));
            }
            Trouble::OldMap => {
                self.hinder(host, GroupId::ZERO, Hindrance::Deaf, LONG);
                self.begin_move(&target);
            }
            _ => {
                self.begin_move(&target);
                self.crash_when(Hindrances::is_removing);
            }
        }
        Some(())
    }

    fn target(&mut self) -> Option<Target> {
        let (map, well) = (newest_map(self.sim), well(self.sim));
        let targets = A::keys().into_iter().filter(|_| map.is_ready()).filter_map(|key| {
            let partition = map.partition_of(&key).filter(|partition| partition.split.is_none())?;
            let members = map.placement(partition.group).filter(|it| it.is_settled())?.hosts();
            let host = *self.chance.pick(members).filter(|host| well.contains(host))?;
            let peer = *members.iter().find(|peer| **peer != host && well.contains(peer))?;
            let stranger = map.hosts().find(|other| !members.contains(other) && !map.is_draining(*other))?;
            Some(Target { host, group: partition.group, key, peer, stranger })
        });
        let targets: Vec<Target> = targets.collect();
        self.chance.pick(&targets).cloned()
    }

    fn hinder(&self, host: NodeId, group: GroupId, hindrance: Hindrance, duration: Duration) {
        self.sim.tell(format_args!("group {group} on node {host} is {hindrance:?} for {duration:?}"));
        self.fates.hindrances.set(host, group, hindrance, self.sim.now() + duration);
    }

    fn restart(&mut self, host: NodeId) {
        self.sim.kill(host);
        self.sim.start(host);
    }

    /// Disables host heartbeats on exactly `hosts`, and restarts the hosts whose setting changes.
    fn set_restless(&mut self, hosts: Vec<NodeId>) {
        self.sim.tell(format_args!("the nodes {hosts:?} are to know no pulses"));
        let before = std::mem::replace(&mut self.fates.state().restless, hosts.clone());
        let changed = self.sim.nodes().into_iter().filter(|it| before.contains(it) != hosts.contains(it));
        changed.for_each(|host| self.restart(host));
    }

    fn begin_move(&mut self, &Target { host, group, peer, stranger, .. }: &Target) {
        self.sim.spawn(peer, async move |app, _| {
            let partitions = app.partitions().clone();
            partitions.move_replica(group, host, stranger).await
        });
    }

    /// Pauses the clients until a group quiesces, and then injects network faults.
    fn storm_at_rest(&mut self) {
        let rests = |nemesis: &Self| {
            well(nemesis.sim)
                .into_iter()
                .filter_map(|host| nemesis.sim.app(host))
                .any(|app| app.groups_resting() > 0)
        };
        self.fates.state().is_lull = true;
        self.wait(LONG, rests);
        self.fates.state().is_lull = false;
        self.occurred.extend(rests(self).then_some(Trouble::Machine(Fault::Storm)));
        self.sim.inject(Fault::Storm);
    }

    fn split_without(&mut self, Target { host, group, key, peer, .. }: Target) -> Option<()> {
        newest_map(self.sim).partition_of(&key)?.span.range().filter(|range| range.start.as_ref() != key)?;
        let leads = self.sim.app(host)?.partitions().led().iter().any(|span| span.contains(&key));
        let (host, peer) = if leads { (peer, host) } else { (host, peer) };
        let until = self.sim.now() + 2 * LONG;
        self.hinder(host, group, Hindrance::Deaf, 2 * LONG);
        let change = self.sim.spawn(peer, async move |app, process| {
            let partitions = app.partitions().clone();
            partitions.split(key).await.is_ok() && process.now() < until
        });
        self.changes.push((Trouble::Lag, change));
        // With one member receiving no frames, almost any other fault would block the split until that member recovers.
        self.wait(LONG, |nemesis| nemesis.changes.last().is_some_and(|(_, change)| change.is_over()));
        Some(())
    }

    /// Waits up to a second for a machine on which `holds` is true, and cuts its power at one of its next 2 disk operations.
    fn crash_when(&mut self, holds: fn(&Hindrances, NodeId) -> bool) {
        let (hindrances, hosts) = (&self.fates.hindrances, well(self.sim));
        let due = || hosts.iter().copied().find(|host| holds(hindrances, *host));
        self.sim.run_until(SECOND, |_| due().is_some());
        if let Some(host) = due() {
            let (operations, down_for) = (self.chance.below(2), self.up_to(SECOND));
            self.sim.crash_amid_writes_for(host, operations, down_for);
        }
    }

    /// Records the fault kinds that have occurred.
    fn look(&mut self) {
        let (tally, newest) = (self.fates.hindrances.tally(), newest_map(self.sim));
        let map_of = |host: &NodeId| Some(self.sim.app(*host)?.partitions().map()).filter(|it| it.is_ready());
        let misleads = |map: Arc<Map>| {
            let hosts = |map: &Map, group| map.placement(group).map(|it| it.hosts().to_vec());
            map.partitions().iter().any(|it| hosts(&map, it.group) != hosts(&newest, it.group))
        };
        let state = self.fates.state();
        let seen = [
            (Trouble::AmidBatch, tally.ends_amid_batches > 0),
            (Trouble::AmidRemoval, tally.ends_amid_removals > 0),
            (Trouble::LateStart, tally.refused_starts > 0),
            (Trouble::Deaf, tally.untaken_frames > 0),
            (Trouble::Stall, tally.stalled_writes > 0),
            (Trouble::LostLog, state.has_lost_a_log),
            (
                Trouble::NoPulses,
                2 * state.restless.iter().filter_map(map_of).count() >= self.sim.nodes().len(),
            ),
            (Trouble::OldMap, well(self.sim).iter().filter_map(map_of).any(misleads)),
        ];
        for (host, app) in state.restless.iter().filter_map(|host| Some((host, self.sim.app(*host)?))) {
            assert_eq!(app.groups_resting(), 0, "groups rest on host {host}, which is to know no pulses");
        }
        drop(state);
        let done = self.changes.iter().map(|(trouble, change)| (*trouble, change.take() == Some(true)));
        self.occurred
            .extend(seen.into_iter().chain(done).filter_map(|(trouble, has)| has.then_some(trouble)));
        if self.upgrade_at <= self.sim.now() {
            self.upgrade_at = Duration::MAX;
            self.set_restless(Vec::new());
        }
    }
}

fn well<A: Exposed>(sim: &Simulation<A>) -> Vec<NodeId> {
    sim.nodes().into_iter().filter(|host| sim.health(*host) == Health::Well).collect()
}

fn newest_map<A: Exposed>(sim: &Simulation<A>) -> Arc<Map> {
    let maps = sim.nodes().into_iter().filter_map(|host| Some(sim.app(host)?.partitions().map()));
    maps.max_by_key(|map| map.epoch()).unwrap_or_default()
}
