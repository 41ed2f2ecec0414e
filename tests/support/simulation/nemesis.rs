//! [`Nemesis`]: injects random faults into machines and single replicas, also during splits and
//! moves.
//!
//! An even seed and the next seed divide all fault kinds between them. Each seed retries its kinds
//! until they have had their effect.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate_consensus_api::{Engine, GroupId, GroupStorage, NodeId};
use quorate_lock::lock;
use quorate_node::{Host, HostConfig, NodeConfig};
use quorate_storage_file::SharedFileLog;
use quorate_testkit::Random;
use quorate_testkit::hosts::{
    Boot, BootError, Fault, Faulty, Health, ReplicaFault, ReplicaFaults, Scenario, Simulation,
    SlowStorage, Task,
};

use super::partitions::{HostProgram, MapView};

const SECOND: Duration = Duration::from_secs(1);
/// A duration longer than every election timeout.
const LONG: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of attempts at one fault kind in a run.
const ATTEMPTS_MAX: usize = 3;
/// Maximum number of extra seeds that are run while a fault kind has not occurred. Any change to
/// the code shifts the faults.
const EXTRA_SEEDS_MAX: u64 = 12;

/// A kind of fault. It counts as having occurred only if it had the effect described here.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FaultKind {
    /// A fault of a healthy machine. Network faults count only while groups are quiescent, if the
    /// engine lets groups quiesce.
    Machine(Fault),
    /// A process is paused for longer than an election timeout.
    LongPause,
    /// The power fails while several groups have a write in flight.
    AmidBatch,
    /// The power fails while a log is removed.
    AmidRemoval,
    /// Half of the hosts run without host heartbeats, and so without quiescence.
    NoHostHeartbeats,
    /// A host restarts with fewer groups, and starts the others later.
    LateStart,
    /// A host restarts without the log of a group in which it votes.
    LostLog,
    /// A replica receives no frames.
    NoFrames,
    /// A replica's log stalls, and so does its state machine.
    Stall,
    /// A replica is moved away and back, and frames for its earlier incarnation arrive.
    MoveAndBack,
    /// A range is split while one of its members receives no frames.
    LaggingSplit,
    /// A router's map lists the wrong hosts for a partition.
    OldMap,
}

/// The kinds of faults that have occurred in a run.
pub type FaultKinds = BTreeSet<FaultKind>;

fn all_fault_kinds() -> Vec<FaultKind> {
    use FaultKind::{
        AmidBatch, AmidRemoval, LaggingSplit, LateStart, LongPause, LostLog, MoveAndBack, NoFrames,
        NoHostHeartbeats, OldMap, Stall,
    };
    let others = [
        LongPause,
        AmidBatch,
        AmidRemoval,
        NoHostHeartbeats,
        LateStart,
        LostLog,
        NoFrames,
        Stall,
        MoveAndBack,
        LaggingSplit,
        OldMap,
    ];
    Fault::ALL
        .map(FaultKind::Machine)
        .into_iter()
        .chain(others)
        .collect()
}

/// Runs `seeds`, and further seeds until each fault kind has occurred. A single seed is run alone,
/// for debugging.
pub fn assert_all_occur(seeds: Range<u64>, mut run: impl FnMut(u64) -> FaultKinds) {
    let mut missing: FaultKinds = all_fault_kinds().into_iter().collect();
    for seed in seeds.start..seeds.end + EXTRA_SEEDS_MAX {
        missing = &missing - &run(seed);
        println!("seed {seed} keeps all properties; yet to occur: {missing:?}");
        if seeds.end - seeds.start == 1 || (seed + 1 >= seeds.end && missing.is_empty()) {
            return;
        }
    }
    panic!("these faults have not occurred: {missing:?}");
}

/// Fault state that the nemesis shares with the hosts' programs. Clones share the state.
#[derive(Clone, Default)]
pub struct FaultState {
    /// The faults of single replicas.
    pub replica_faults: ReplicaFaults,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    without_heartbeats: Vec<NodeId>,
    /// The replica of each group that loses its log. A group of three tolerates only one such loss.
    lost_logs: BTreeMap<GroupId, NodeId>,
    losses_due: BTreeMap<NodeId, GroupId>,
    has_lost_a_log: bool,
    are_clients_paused: bool,
    /// Whether the engine has no leader. Its groups never quiesce.
    is_leaderless: bool,
}

impl FaultState {
    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Starts a host that is subject to these faults, and removes the log that the host is due to
    /// lose. `wrap` may add a checker to the storage.
    pub async fn start_host<E: Engine, G: GroupStorage>(
        &self,
        Boot {
            process,
            storage,
            transport,
        }: Boot<SharedFileLog>,
        group_config: NodeConfig,
        wrap: impl FnOnce(Faulty<SlowStorage<SharedFileLog>>) -> G,
    ) -> Result<Host<(), E>, BootError> {
        let storage = wrap(self.replica_faults.wrap(&process, storage));
        let transport = self.replica_faults.wrap(&process, transport);
        let config =
            HostConfig::default().quiesce(!self.state().without_heartbeats.contains(&process.id()));
        let builder = process
            .host_builder("table", storage, transport)
            .engine::<E>();
        let host = builder.config(config).group_config(group_config).start()?;
        self.state().is_leaderless = !E::CAPABILITIES.leader;
        let due = self.state().losses_due.remove(&host.id());
        if let Some(group) = due.filter(|group| host.groups().contains(group)) {
            host.remove(group).await?;
            self.state().has_lost_a_log = true;
        }
        Ok(host)
    }

    /// Returns true if clients and operators should pause, so that groups can quiesce.
    pub fn are_clients_paused(&self) -> bool {
        self.state().are_clients_paused
    }

    /// Returns the host that was made to lose its log of `group`.
    pub fn host_with_lost_log(&self, group: GroupId) -> Option<NodeId> {
        self.state().lost_logs.get(&group).copied()
    }
}

/// The target of a fault: a replica of a partition without a split or move in progress.
#[derive(Clone)]
struct Target {
    host: NodeId,
    group: GroupId,
    /// A key of the partition.
    key: Vec<u8>,
    /// Whether the partition can be split at `key`.
    can_split: bool,
    /// Another healthy member.
    peer: NodeId,
    /// A host that is not a member.
    non_member: NodeId,
}

/// The injector of random faults for one run.
pub struct Nemesis<'a, A> {
    sim: &'a mut Simulation<A>,
    fault_state: FaultState,
    random: Random,
    /// The fault kinds that are assigned to this seed, each with its number of attempts.
    assigned: Vec<(FaultKind, usize)>,
    occurred: FaultKinds,
    /// Splits and moves in progress. Each task returns whether its fault kind has occurred.
    changes: Vec<(FaultKind, Task<bool>)>,
    /// The time at which the hosts without host heartbeats are restarted with them.
    upgrade_at: Duration,
}

impl<'a, A: HostProgram> Nemesis<'a, A> {
    /// Assigns half of the fault kinds to the seed of `sim`.
    pub fn new(sim: &'a mut Simulation<A>, fault_state: FaultState) -> Self {
        let seed = sim.seed();
        let mut kinds = all_fault_kinds();
        let mut shuffle = Random::new(seed / 2).stream("deck", 0);
        kinds.sort_by_cached_key(|_| shuffle.next());
        let assigned = kinds
            .into_iter()
            .skip(seed as usize % 2)
            .step_by(2)
            .map(|kind| (kind, 0))
            .collect();
        fault_state.replica_faults.replay_within(2 * SECOND);
        let random = Random::new(seed).stream("storm", 0);
        let occurred = FaultKinds::new();
        Self {
            sim,
            fault_state,
            random,
            assigned,
            occurred,
            changes: Vec::new(),
            upgrade_at: Duration::MAX,
        }
    }

    /// Runs for `duration`, with a fault every `gap` on average, and up to 50 % longer for kinds
    /// that have not occurred. Calls `meanwhile` after each fault.
    pub fn inject_faults(
        mut self,
        gap: Duration,
        duration: Duration,
        mut meanwhile: impl FnMut(&mut Simulation<A>),
    ) -> FaultKinds {
        let end = self.sim.now() + duration;
        let latest = self.sim.now() + duration * 3 / 2;
        loop {
            let wait = self.random_duration(2 * gap);
            self.run_for(wait);
            if self.sim.now()
                >= if self.assigned.is_empty() {
                    end
                } else {
                    latest
                }
            {
                return self.occurred;
            }
            self.inject_next();
            meanwhile(self.sim);
        }
    }

    fn random_duration(&mut self, limit: Duration) -> Duration {
        Duration::from_micros(self.random.below(limit.as_micros() as u64))
    }

    fn inject_next(&mut self) {
        self.assigned
            .retain(|(kind, attempts)| !self.occurred.contains(kind) && *attempts < ATTEMPTS_MAX);
        self.assigned.sort_by_key(|(_, attempts)| *attempts);
        if let Some(position) = (0..self.assigned.len())
            .find(|position| self.inject(self.assigned[*position].0).is_some())
        {
            self.assigned[position].1 += 1;
        } else {
            let any = *self.random.pick(&all_fault_kinds()).expect("a fault kind");
            self.inject(any);
        }
    }

    /// Injects a fault. Returns `None` if there is currently no target for it.
    fn inject(&mut self, kind: FaultKind) -> Option<()> {
        let host = *self.random.pick(&healthy(self.sim))?;
        match kind {
            FaultKind::Machine(Fault::NetworkBurst) => self.network_faults_while_quiescent(),
            FaultKind::Machine(fault) => {
                self.sim.inject_at(host, fault);
                self.occurred.insert(kind);
            }
            FaultKind::LongPause => {
                self.sim.inject_for(host, Fault::Pause, LONG);
                self.occurred.insert(kind);
            }
            FaultKind::AmidBatch => {
                self.crash_when(|replica_faults, host| replica_faults.groups_writing(host) > 1);
            }
            FaultKind::NoHostHeartbeats => {
                let mut hosts = self.sim.nodes();
                hosts.sort_by_cached_key(|_| self.random.next());
                hosts.truncate(hosts.len().div_ceil(2));
                self.set_without_heartbeats(hosts);
                self.upgrade_at = self.sim.now() + 2 * LONG;
            }
            _ => {
                let target = self.target()?;
                self.inject_into_replica(kind, target)?;
            }
        }
        self.sim.log(format_args!("injected {kind:?}"));
        Some(())
    }

    fn inject_into_replica(&mut self, kind: FaultKind, target: Target) -> Option<()> {
        let Target {
            host,
            group,
            peer,
            non_member,
            ..
        } = target;
        let duration = SECOND / 2 + self.random_duration(LONG);
        match kind {
            FaultKind::NoFrames => {
                self.set_replica_fault(host, group, ReplicaFault::Deaf, duration);
            }
            FaultKind::Stall => {
                self.set_replica_fault(host, group, ReplicaFault::Stalled, duration);
            }
            FaultKind::LateStart => {
                for other in newest_map(self.sim).groups {
                    if other == group || self.random.one_in(2) {
                        self.set_replica_fault(
                            host,
                            other,
                            ReplicaFault::Absent,
                            duration + SECOND,
                        );
                    }
                }
                self.sim.restart(host);
            }
            FaultKind::LostLog => {
                self.fault_state
                    .host_with_lost_log(group)
                    .is_none()
                    .then_some(())?;
                self.sim.log(format_args!(
                    "node {host} is to lose its log of group {group}"
                ));
                self.fault_state.state().lost_logs.insert(group, host);
                self.fault_state.state().losses_due.insert(host, group);
                self.sim.restart(host);
            }
            FaultKind::LaggingSplit => self.split_without(target)?,
            // `echoes` counts replayed frames of the earlier replica.
            FaultKind::MoveAndBack => {
                let replica_faults = self.fault_state.replica_faults.clone();
                let change = self.sim.spawn(peer, async move |app, _| {
                    let before = replica_faults.counts().echoes;
                    app.move_replica(group, host, non_member).await
                        && app.move_replica(group, non_member, host).await
                        && replica_faults.counts().echoes > before
                });
                self.changes.push((kind, change));
            }
            FaultKind::OldMap => {
                self.set_replica_fault(host, GroupId::ZERO, ReplicaFault::Deaf, LONG);
                self.begin_move(&target);
            }
            _ => {
                self.begin_move(&target);
                self.crash_when(ReplicaFaults::is_removing);
            }
        }
        Some(())
    }

    fn target(&mut self) -> Option<Target> {
        let map = newest_map(self.sim);
        let healthy = healthy(self.sim);
        let targets = map
            .settled_keys
            .iter()
            .filter(|_| map.is_ready)
            .filter_map(|settled| {
                let members = &settled.members;
                let host = *self
                    .random
                    .pick(members)
                    .filter(|host| healthy.contains(host))?;
                let peer = *members
                    .iter()
                    .find(|peer| **peer != host && healthy.contains(peer))?;
                let non_member = *map.hosts.iter().find(|other| !members.contains(other))?;
                Some(Target {
                    host,
                    group: settled.group,
                    key: settled.key.clone(),
                    can_split: settled.can_split,
                    peer,
                    non_member,
                })
            });
        let targets: Vec<Target> = targets.collect();
        self.random.pick(&targets).cloned()
    }

    fn set_replica_fault(
        &self,
        host: NodeId,
        group: GroupId,
        fault: ReplicaFault,
        duration: Duration,
    ) {
        self.sim.log(format_args!(
            "group {group} on node {host} is {fault:?} for {duration:?}"
        ));
        self.fault_state
            .replica_faults
            .set(host, group, fault, self.sim.now() + duration);
    }

    /// Disables host heartbeats on exactly `hosts`, and restarts the hosts whose setting changes.
    fn set_without_heartbeats(&mut self, hosts: Vec<NodeId>) {
        self.sim.log(format_args!(
            "the nodes {hosts:?} run without host heartbeats"
        ));
        let before = std::mem::replace(
            &mut self.fault_state.state().without_heartbeats,
            hosts.clone(),
        );
        let changed = self
            .sim
            .nodes()
            .into_iter()
            .filter(|it| before.contains(it) != hosts.contains(it));
        changed.for_each(|host| self.sim.restart(host));
    }

    fn begin_move(
        &mut self,
        &Target {
            host,
            group,
            peer,
            non_member,
            ..
        }: &Target,
    ) {
        self.sim.spawn(peer, async move |app, _| {
            app.move_replica(group, host, non_member).await
        });
    }

    /// Pauses the clients until a group quiesces, and then injects network faults.
    fn network_faults_while_quiescent(&mut self) {
        let is_quiescent = |nemesis: &Self| {
            healthy(nemesis.sim)
                .into_iter()
                .filter_map(|host| nemesis.sim.app(host))
                .any(|app| app.quiescent_groups() > 0)
        };
        let is_leaderless = self.fault_state.state().is_leaderless;
        self.fault_state.state().are_clients_paused = true;
        let counts = is_leaderless
            || is_quiescent(self)
            || self.run_until(LONG, |nemesis| is_quiescent(nemesis));
        self.fault_state.state().are_clients_paused = false;
        self.occurred
            .extend(counts.then_some(FaultKind::Machine(Fault::NetworkBurst)));
        self.sim.inject(Fault::NetworkBurst);
    }

    /// Splits the target's range while one follower receives no frames.
    fn split_without(
        &mut self,
        Target {
            host,
            group,
            key,
            can_split,
            peer,
            ..
        }: Target,
    ) -> Option<()> {
        if !can_split {
            return None;
        }
        let leads = self.sim.app(host)?.leads(&key);
        let (host, peer) = if leads { (peer, host) } else { (host, peer) };
        let until = self.sim.now() + 2 * LONG;
        self.set_replica_fault(host, group, ReplicaFault::Deaf, 2 * LONG);
        let change = self.sim.spawn(peer, async move |app, process| {
            app.split(key).await && process.now() < until
        });
        self.changes.push((FaultKind::LaggingSplit, change));
        // With one member receiving no frames, almost any other fault would block the split until
        // that member recovers.
        self.run_until(LONG, |nemesis| {
            nemesis
                .changes
                .last()
                .is_some_and(|(_, change)| change.is_over())
        });
        Some(())
    }

    /// Waits up to a second for a machine on which `holds` is true, and cuts its power at one of
    /// its next two disk operations.
    fn crash_when(&mut self, holds: fn(&ReplicaFaults, NodeId) -> bool) {
        let replica_faults = &self.fault_state.replica_faults;
        let hosts = healthy(self.sim);
        let due = || {
            hosts
                .iter()
                .copied()
                .find(|host| holds(replica_faults, *host))
        };
        self.sim.run_until(SECOND, |_| due().is_some());
        if let Some(host) = due() {
            let operations = self.random.below(2);
            let down_for = self.random_duration(SECOND);
            self.sim.crash_amid_writes_for(host, operations, down_for);
        }
    }
}

impl<A: HostProgram> Scenario for Nemesis<'_, A> {
    type App = A;

    fn simulation(&mut self) -> &mut Simulation<A> {
        self.sim
    }

    fn poll_interval(&self) -> Duration {
        POLL_INTERVAL
    }

    /// Records the fault kinds that have occurred.
    fn check(&mut self) {
        let counts = self.fault_state.replica_faults.counts();
        let newest = newest_map(self.sim);
        let map_of = |host: &NodeId| Some(self.sim.app(*host)?.map_view()).filter(|it| it.is_ready);
        let is_stale = |map: MapView| {
            map.groups
                .iter()
                .any(|group| map.members.get(group) != newest.members.get(group))
        };
        let state = self.fault_state.state();
        let seen = [
            (FaultKind::AmidBatch, counts.ends_amid_batches > 0),
            (FaultKind::AmidRemoval, counts.ends_amid_removals > 0),
            (FaultKind::LateStart, counts.refused_starts > 0),
            (FaultKind::NoFrames, counts.untaken_frames > 0),
            (FaultKind::Stall, counts.stalled_writes > 0),
            (FaultKind::LostLog, state.has_lost_a_log),
            (
                FaultKind::NoHostHeartbeats,
                2 * state.without_heartbeats.iter().filter_map(map_of).count()
                    >= self.sim.nodes().len(),
            ),
            (
                FaultKind::OldMap,
                healthy(self.sim).iter().filter_map(map_of).any(is_stale),
            ),
        ];
        for (host, app) in state
            .without_heartbeats
            .iter()
            .filter_map(|host| Some((host, self.sim.app(*host)?)))
        {
            assert_eq!(
                app.quiescent_groups(),
                0,
                "groups are quiescent on host {host}, which runs without host heartbeats"
            );
        }
        drop(state);
        let done = self
            .changes
            .iter()
            .map(|(kind, change)| (*kind, change.take() == Some(true)));
        self.occurred.extend(
            seen.into_iter()
                .chain(done)
                .filter_map(|(kind, has)| has.then_some(kind)),
        );
        if self.upgrade_at <= self.sim.now() {
            self.upgrade_at = Duration::MAX;
            self.set_without_heartbeats(Vec::new());
        }
    }
}

fn healthy<A: HostProgram>(sim: &Simulation<A>) -> Vec<NodeId> {
    sim.nodes()
        .into_iter()
        .filter(|host| sim.health(*host) == Health::Healthy)
        .collect()
}

fn newest_map<A: HostProgram>(sim: &Simulation<A>) -> MapView {
    let maps = sim
        .nodes()
        .into_iter()
        .filter_map(|host| Some(sim.app(host)?.map_view()));
    maps.max_by_key(|map| map.epoch).unwrap_or_default()
}
