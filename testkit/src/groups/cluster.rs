//! [`Cluster`]: simulated hosts with their groups, polled by the checkers.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use quorate_consensus_api::{Engine, Error, GroupId, Index, NodeId, Role};
use quorate_node::{ReadLevel, Status};

use super::audit::{Auditor, LogModels};
use super::leadership::Leadership;
use super::plan::Plan;
use super::replacement::Replacement;
use super::service::Service;
use super::state::{ClusterState, Group};
use super::view::{ActiveFaults, MemberHealth, ReplicaView, View};
use crate::hosts::{Boot, Disk, Health, Scenario, Simulation, Task, bundle};
use crate::recording::{Event, Kind, Recording};
use crate::shared::Shared;

/// Simulated hosts with groups on engine `E`. The methods that advance time fail the run as soon as
/// a [`Property`](super::Property) is violated.
pub struct Cluster<E: Engine> {
    /// The underlying simulation, for injecting faults. Advance time through the cluster's methods,
    /// because only they run the checkers.
    pub simulation: Simulation<Service<E>>,
    pub(super) plan: Plan,
    pub(super) state: Shared<ClusterState>,
    /// The longest election timeout.
    pub(super) timeout: Duration,
    pub(super) leaderships: BTreeMap<GroupId, Leadership>,
    /// The state of each group at the checkers' last poll.
    views: BTreeMap<GroupId, View>,
    /// The latest replacement in each group.
    pub(super) replacements: BTreeMap<GroupId, Replacement>,
    /// The group whose roles and commits a recording shows in the lanes of the nodes.
    recorded_group: Option<GroupId>,
}

impl<E: Engine> Cluster<E> {
    /// Starts the plan's groups, and injects no fault. `disk` creates each machine's disk from a
    /// seed.
    pub fn start<D: Disk>(plan: Plan, disk: impl FnMut(u64) -> D, options: E::Options) -> Self {
        let state = Shared::new(ClusterState::new(&plan));
        let models: Vec<Shared<LogModels>> =
            (0..=plan.setup.nodes).map(|_| Shared::default()).collect();
        let shared_state = state.clone();
        let host_config = plan.host_config;
        let config = plan.config.clone();
        let program = move |boot: Boot<D::Storage>| {
            let process = boot.process.clone();
            let models = models[boot.process.id().0 as usize].clone();
            let auditor = Auditor {
                process,
                state: shared_state.clone(),
                models,
            };
            let config = config.clone();
            let options = options.clone();
            async move {
                let booted = Service::boot(boot, auditor.clone(), host_config, config, options);
                Ok(booted.inspect_err(|error| {
                    auditor.report_failure(format_args!("cannot start: {error}"));
                })?)
            }
        };
        let simulation = Simulation::new(plan.setup.clone(), disk, program);
        let timeout = plan.config.election_timeout_max;
        let leaderships = BTreeMap::new();
        let views = BTreeMap::new();
        let replacements = BTreeMap::new();
        Self {
            simulation,
            plan,
            state,
            timeout,
            leaderships,
            views,
            replacements,
            recorded_group: None,
        }
    }

    /// Records the run into `recording` from now on; [`Simulation::take_recording`] returns the
    /// result. The lanes of the nodes show the roles and commits of `group`. Role changes in other
    /// groups appear as notes. Recording does not change the run.
    pub fn start_recording(&mut self, group: impl Into<GroupId>, recording: Recording) {
        self.recorded_group = Some(group.into());
        self.simulation
            .start_recording_with(recording, bundle::describe::<E::Message>);
    }

    /// Returns all groups.
    pub fn groups(&self) -> Vec<GroupId> {
        self.state.lock().groups.keys().copied().collect()
    }

    /// Returns the hosts that should run a replica of `group`.
    pub fn members(&self, group: impl Into<GroupId>) -> Vec<NodeId> {
        self.state
            .lock()
            .group(group.into())
            .placements
            .keys()
            .copied()
            .collect()
    }

    /// Returns the state of the running replicas of `group` at the checkers' last poll.
    pub fn replicas(&self, group: impl Into<GroupId>) -> BTreeMap<NodeId, ReplicaView> {
        self.views
            .get(&group.into())
            .map_or_default(|view| view.replicas.clone())
    }

    /// Returns the leader with the highest generation at the checkers' last poll.
    pub fn leader(&self, group: impl Into<GroupId>) -> Option<NodeId> {
        let leaders = self
            .views
            .get(&group.into())?
            .replicas
            .iter()
            .filter(|(_, it)| it.role == Role::Leader);
        leaders
            .max_by_key(|(_, it)| it.generation)
            .map(|(node, _)| *node)
    }

    /// Returns the number of commands in each replica's state, as of its last applied command.
    /// Unlike a status, this number never lags.
    pub fn applied(&self, group: impl Into<GroupId>) -> BTreeMap<NodeId, usize> {
        self.state.lock().group(group.into()).applied.clone()
    }

    /// Returns the number of hits of a coverage mark, named as in
    /// [`Report::counts`](super::Report::counts).
    pub fn count(&self, what: &str) -> u64 {
        self.state
            .lock()
            .findings
            .counts()
            .get(what)
            .copied()
            .unwrap_or(0)
    }

    /// Returns the status of a replica, if the replica is running.
    pub fn status(&self, node: impl Into<NodeId>, group: impl Into<GroupId>) -> Option<Status> {
        Some(self.simulation.app(node)?.replica(group.into())?.status())
    }

    /// Runs the simulation and the checkers for `duration`.
    pub fn run_for(&mut self, duration: Duration) {
        Scenario::run_for(self, duration);
    }

    /// Runs until `holds` returns true, but for at most `limit`. `holds` is called after each poll
    /// of the checkers. Returns its last result.
    pub fn run_until(&mut self, limit: Duration, mut holds: impl FnMut(&Self) -> bool) -> bool {
        Scenario::run_until(self, limit, |cluster| holds(cluster))
    }

    /// Starts a write on a replica. The task returns the latency of the write.
    pub fn write(
        &mut self,
        node: impl Into<NodeId>,
        group: impl Into<GroupId>,
    ) -> Task<Result<Duration, Error>> {
        let group = group.into();
        self.simulation
            .spawn(node, move |service, process| async move {
                let began = process.now();
                service
                    .write(group, 0)
                    .await
                    .map(|()| process.now().saturating_sub(began))
            })
    }

    /// Starts a client that sends `writes` sequential writes to a replica.
    pub fn write_in_a_row(
        &mut self,
        node: impl Into<NodeId>,
        group: impl Into<GroupId>,
        writes: usize,
    ) -> Task<Result<(), Error>> {
        let group = group.into();
        self.simulation.spawn(node, move |service, _| async move {
            for _ in 0..writes {
                service.write(group, 0).await?;
            }
            Ok(())
        })
    }

    /// Starts a read on a replica. `level` must be `Linearizable` or `Lease`.
    pub fn read(
        &mut self,
        node: impl Into<NodeId>,
        group: impl Into<GroupId>,
        level: ReadLevel,
    ) -> Task<Result<(), Error>> {
        let group = group.into();
        self.simulation.spawn(node, move |service, _| async move {
            service.read(group, level).await
        })
    }

    /// Runs until `task` ends, and returns its result. Returns `None` if the task dies or exceeds
    /// the timeout [`Setup::call_timeout`](crate::hosts::Setup::call_timeout).
    pub fn wait<T>(&mut self, task: Task<T>) -> Option<T> {
        self.run_until(self.plan.setup.call_timeout, |_| task.is_over());
        task.take()
    }

    /// Fails the run if a property was violated.
    pub(super) fn fail_on_violation(&self) {
        let violation = self.state.lock().findings.violations().first().cloned();
        if let Some((property, what)) = violation {
            self.simulation
                .fail(format_args!("{} violates \"{property}\": {what}", E::NAME));
        }
    }

    /// Returns the current state of `group`, and starts its replicas that are due.
    fn view(
        &mut self,
        group: GroupId,
        hosts: &BTreeMap<NodeId, (Health, Option<Service<E>>)>,
    ) -> View {
        let now = self.simulation.now();
        let (placements, busy_at, is_unstable) = {
            let mut state = self.state.lock();
            let Group {
                placements,
                busy_at,
                is_changing,
                not_bootstrapped,
                ..
            } = state.group(group);
            let before = self.views.get(&group).map(|view| &view.replicas);
            not_bootstrapped.retain(|node| {
                before
                    .and_then(|all| all.get(node))
                    .is_none_or(|status| status.commit == Index::ZERO)
            });
            (
                placements.clone(),
                *busy_at,
                *is_changing
                    || !not_bootstrapped.is_empty()
                    || self.simulation.is_network_unreliable(),
            )
        };
        let mut view = View {
            now,
            busy_at,
            faults: ActiveFaults {
                is_unstable,
                has_torn_member: !self.state.lock().group(group).torn.is_empty(),
                ..ActiveFaults::default()
            },
            ..View::default()
        };
        for (node, placement) in &placements {
            let (health, service) = &hosts[node];
            let is_due = placement.start_not_before <= now && *health != Health::Paused;
            let replica = service
                .as_ref()
                .and_then(|service| self.supervise(service, group, is_due));
            let condition = match (health, service) {
                (Health::Down | Health::Paused, _) => MemberHealth::Down,
                (Health::Healthy, Some(service))
                    if replica.is_some() && placement.stalled_until <= now =>
                {
                    MemberHealth::Healthy {
                        incarnation: service.process().incarnation(),
                        quiesces: service.quiesces,
                    }
                }
                (Health::Healthy, Some(service))
                    if replica.is_none() && !service.is_stopping(group) =>
                {
                    MemberHealth::Down
                }
                _ => MemberHealth::Degraded,
            };
            view.faults.members.insert(*node, condition);
            view.replicas
                .extend(replica.map(|replica| (*node, replica)));
            view.faults.cuts.extend(
                placements
                    .keys()
                    .filter(|to| self.simulation.is_cut(*node, **to))
                    .map(|to| (*node, *to)),
            );
        }
        view
    }

    /// Returns the state of a running replica. Starts the replica if it is not running and
    /// `is_due`.
    fn supervise(
        &mut self,
        service: &Service<E>,
        group: GroupId,
        is_due: bool,
    ) -> Option<ReplicaView> {
        let node = service.process().id();
        if let Some(replica) = service.replica(group) {
            let status = replica.watch();
            let status = status.borrow();
            let Some(cause) = &status.stopped else {
                return Some(ReplicaView::of(&status, service.host().quiescent(group)));
            };
            service
                .auditor
                .report_failure(format_args!("has stopped in group {group}: {cause}"));
            service.replicas.lock().remove(&group);
        }
        if is_due {
            self.simulation
                .spawn(node, move |service, process| async move {
                    if let Err(error) = service.start(group) {
                        service
                            .auditor
                            .report_failure(format_args!("cannot start group {group}: {error}"));
                        process.exit(error);
                    }
                });
        }
        None
    }

    fn log_changes(&self, group: GroupId, view: &View) {
        let before = self.views.get(&group);
        for (node, replica) in &view.replicas {
            let summary = |it: &ReplicaView| (it.role, it.generation, it.leader, it.quiescent);
            let before = before.and_then(|view| view.replicas.get(node));
            let ReplicaView {
                role,
                generation,
                leader,
                commit,
                quiescent,
            } = replica;
            let lane = self
                .recorded_group
                .filter(|it| *it == group)
                .and_then(|_| self.simulation.process(*node));
            let first_new = before.map_or(*commit, |before| before.commit.next());
            if let Some(process) = lane
                .as_ref()
                .filter(|_| Index::ZERO < first_new && first_new <= *commit)
            {
                process.record(Kind::Commit, |event| event.about(first_new.0, commit.0));
            }
            if before.map(summary) == Some(summary(replica)) {
                continue;
            }
            let role = role.as_str();
            let quiescence = if quiescent.is_some() {
                ", quiescent"
            } else {
                ""
            };
            let leader = leader.map_or("none".to_owned(), |leader| leader.to_string());
            let text = format!(
                "group {group}: node {node} is {role} at {generation}, leader {leader}, commit {commit}{quiescence}"
            );
            if let Some(process) = lane {
                self.simulation.log_line(|| text.clone());
                process.record(Kind::Role, |event| Event {
                    role: Some(role),
                    term: Some(generation.to_string()),
                    text,
                    ..event
                });
            } else {
                self.simulation.log_event(Kind::Note, *node, text);
            }
            if quiescent.is_some() {
                self.state.lock().findings.count("replicas quiesced");
            }
        }
    }
}

impl<E: Engine> Scenario for Cluster<E> {
    type App = Service<E>;

    fn simulation(&mut self) -> &mut Simulation<Service<E>> {
        &mut self.simulation
    }

    fn poll_interval(&self) -> Duration {
        self.plan.poll_interval
    }

    /// Checks all groups, and starts the replicas that should be running and are not.
    fn check(&mut self) {
        let simulation = &self.simulation;
        let host = |node| (node, (simulation.health(node), simulation.app(node)));
        let hosts: BTreeMap<_, _> = simulation.nodes().into_iter().map(host).collect();
        for group in self.groups() {
            let view = self.view(group, &hosts);
            let new = || Leadership::new(E::CAPABILITIES, self.timeout, group != GroupId::ZERO);
            let violations = self
                .leaderships
                .entry(group)
                .or_insert_with(new)
                .check(&view);
            self.state.lock().violate_all(group, violations);
            self.log_changes(group, &view);
            self.views.insert(group, view);
        }
        self.replacements
            .values_mut()
            .for_each(|replacement| replacement.proceed(&mut self.simulation, &self.state));
        self.fail_on_violation();
    }
}

impl<E: Engine> fmt::Debug for Cluster<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster")
            .field("plan", &self.plan)
            .finish_non_exhaustive()
    }
}
