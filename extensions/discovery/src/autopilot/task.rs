//! [`Task`]: runs the [`Autopilot`] alongside a node, and executes its steps.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use quorate_consensus_api::health::Condition;
use quorate_consensus_api::{
    ConnectionState, Error, Index, Membership, NodeId, Role, StateMachine,
};
use quorate_node::internal::NodeInternals;
use quorate_node::{HealthCheckGuard, Node, Status};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::{Admission, Autopilot, MembershipStep, ObservedMember, PresenceTracker};
use crate::datagram::{JoinOutcome, JoinRequest};
use crate::diagnosis::Debounce;
use crate::driver::{AssignmentState, Command};
use crate::machine::Machine;
use crate::policy::Policy;

/// Interval at which the task polls the node's status and gossip.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum lag, in log entries, of a learner that counts as caught up.
const LAG_MAX: u64 = 1000;
/// Durations of silence at which a warning about a suspected member is issued.
const WARN_AFTER: [Duration; 4] = [
    Duration::ZERO,
    Duration::from_secs(10),
    Duration::from_secs(60),
    Duration::from_secs(600),
];

/// The task that feeds a node's status to the [`Autopilot`] and executes its steps.
pub(crate) struct Task<S: StateMachine> {
    node: Node<S>,
    machines: watch::Receiver<Vec<Machine>>,
    /// The channel to the task that runs gossip.
    commands: mpsc::Sender<Command>,
    autopilot: Autopilot,
    presence: PresenceTracker,
    /// The number of warning thresholds that each suspected member has passed.
    warnings: BTreeMap<NodeId, usize>,
    /// Holds back each fault until the fault has lasted for some seconds.
    debounce: Debounce,
    /// The lasting faults, for the node's health checks.
    conditions: watch::Sender<Vec<Condition>>,
    /// The start of this task. The autopilot's times count from it.
    began: Instant,
}

impl<S: StateMachine> Task<S> {
    pub(crate) fn new(
        node: Node<S>,
        machines: watch::Receiver<Vec<Machine>>,
        commands: mpsc::Sender<Command>,
        policy: Policy,
    ) -> Self {
        let autopilot = Autopilot::new(policy);
        let presence = PresenceTracker::new(policy.replace_after);
        Self {
            node,
            machines,
            commands,
            autopilot,
            presence,
            warnings: BTreeMap::new(),
            debounce: Debounce::default(),
            conditions: watch::Sender::default(),
            began: Instant::now(),
        }
    }

    /// Runs until the node stops or discovery ends. If discovery has failed, the node is stopped
    /// with the error. If the service has dropped discovery, a warning is added to the node's
    /// status.
    pub(crate) async fn run(
        self,
        requests: mpsc::Receiver<(SocketAddr, JoinRequest)>,
        mut assigned: watch::Receiver<AssignmentState>,
    ) {
        let node = self.node.clone();
        tokio::select! {
            () = node.supervise("discovery", self.run_loop(requests)) => {}
            _ = assigned.wait_for(Result::is_err) => {}
        }
        if node.status().stopped.is_some() {
            return;
        }
        // Wait for the supervisor, which reports a panic only after the failed task has closed its
        // channels.
        match assigned.wait_for(Result::is_err).await.as_deref() {
            Ok(Err(error)) => node.fail(error.to_string()),
            _ => node.warn(
                "discovery has ended: this node follows and adds no machines until it is restarted"
                    .to_owned(),
            ),
        }
    }

    /// Handles join requests and periodic polls, with at most one membership change in flight.
    async fn run_loop(mut self, mut requests: mpsc::Receiver<(SocketAddr, JoinRequest)>) {
        let _check = report_conditions(&self.node, self.conditions.subscribe(), None);
        let mut poll = interval(POLL_INTERVAL);
        poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let command = tokio::select! {
                request = requests.recv() => {
                    let Some((to, request)) = request else { return };
                    Command::Respond { to, machine: request.machine, outcome: self.admit(&request).await }
                }
                _ = poll.tick() => {
                    let Some(command) = self.poll().await else { return };
                    command
                }
            };
            if self.commands.send(command).await.is_err() {
                return;
            }
        }
    }

    /// Passes address hints to the node, issues warnings, and executes a step on the leader.
    /// Returns `None` once the node has stopped.
    async fn poll(&mut self) -> Option<Command> {
        let status = self.node.status();
        if status.stopped.is_some() {
            return None;
        }
        let coordinator = self.node.coordinator();
        let has_leader = status.role != Role::Candidate
            && coordinator.is_some_and(|it| is_connected(&status, it));
        self.presence
            .observe_log(status.last, status.removed.map(|removal| removal.at));
        let presence =
            self.presence
                .observe(self.began.elapsed(), status.removed.is_some(), has_leader);
        self.observe(&status, &status.membership);
        for (node, address) in self.autopilot.hints() {
            self.node.suggest_address(node, address);
        }
        self.conditions.send_replace(
            self.debounce
                .lasting(self.began.elapsed(), self.autopilot.conditions()),
        );
        self.warn_about_suspects(&status.membership);
        if runs_autopilot(&status, coordinator)
            && !status.membership.is_joint()
            && let Some((step, reason)) = self.autopilot.next_step()
        {
            let _ = self.execute(step, &reason).await; // `execute` reports failures
        }
        Some(Command::Presence {
            presence,
            reaches_quorum: reaches_quorum(&status),
            cluster_id: self.node.cluster_id(),
        })
    }

    /// Passes the current state of `members` and of gossip to the autopilot. If `members` is empty,
    /// the node's peers count as the members.
    fn observe(&mut self, status: &Status, members: &Membership) {
        let member = |node: NodeId| {
            let connection = status
                .connections
                .iter()
                .find(|connection| connection.peer == node);
            let progress = status.peers.iter().find(|progress| progress.peer == node);
            let matched = match progress {
                Some(progress) if !progress.needs_snapshot => progress.matched,
                // A peer tracks no progress. The promotion itself waits for the catch-up.
                _ if status.role == Role::Peer && is_connected(status, node) => status.commit,
                _ => Index::ZERO,
            };
            ObservedMember {
                node,
                is_voter: members.is_voter(node),
                returns: members.returns(node),
                is_local: node == status.node,
                address: members.address(node).unwrap_or_default().to_owned(),
                dialled: connection.map_or_default(|it| it.address.to_string()),
                has_store: members.store(node).is_some(),
                is_connected: is_connected(status, node),
                is_caught_up: matched > Index::ZERO
                    && status.commit.0.saturating_sub(matched.0) <= LAG_MAX,
            }
        };
        let mut observed: Vec<ObservedMember> = members.members().map(member).collect();
        if observed.is_empty() {
            // A new node gets its membership only after it has reached the leader, which may have
            // moved since the node's assignment.
            observed.extend(status.connections.iter().map(|it| member(it.peer)));
        }
        let machines = self.machines.borrow().clone();
        self.autopilot
            .observe(self.began.elapsed(), observed, machines);
    }

    /// Issues a warning when a member becomes suspected, at each threshold of `WARN_AFTER`, and
    /// when the member recovers.
    fn warn_about_suspects(&mut self, members: &Membership) {
        self.warnings.retain(|node, _| members.contains(*node));
        let machines = self.machines.borrow();
        let alive: BTreeSet<NodeId> = machines
            .iter()
            .filter(|it| it.is_alive())
            .filter_map(|it| it.node)
            .collect();
        // A machine that has lost its state file leaves a dead record with the same node ID.
        for machine in machines
            .iter()
            .filter(|it| it.is_alive() || it.node.is_some_and(|node| !alive.contains(&node)))
        {
            let Some(node) = machine.node.filter(|node| members.contains(*node)) else {
                continue;
            };
            let Some(silence) = machine.suspected_for else {
                if machine.is_alive() && self.warnings.remove(&node).is_some() {
                    self.node
                        .warn(format!("node {node} responds to gossip again"));
                }
                continue;
            };
            let thresholds_passed = WARN_AFTER.iter().filter(|after| silence >= **after).count();
            if self.warnings.insert(node, thresholds_passed) != Some(thresholds_passed) {
                let address = &machine.address;
                let seconds = silence.as_secs_f64();
                self.node.warn(format!(
                    "node {node} at {address} is suspected to be dead: silent for {seconds:.0} s"
                ));
            }
        }
    }

    /// Handles a join request. The leader changes the membership until the machine is a member or
    /// must wait.
    async fn admit(&mut self, request: &JoinRequest) -> JoinOutcome {
        loop {
            let status = self.node.status();
            match self.node.coordinator() {
                coordinator if runs_autopilot(&status, coordinator) => {}
                Some(leader) if leader != status.node => {
                    return JoinOutcome::Redirect { leader: leader.0 };
                }
                _ => return JoinOutcome::NotYet("the cluster has no leader".to_owned()),
            }
            // The status may not reflect the last membership change yet.
            let members = match self.node.members().await {
                Ok(members) => members,
                Err(error) => return JoinOutcome::NotYet(error.to_string()),
            };
            self.observe(&status, &members);
            match self.autopilot.admit(request) {
                Admission::Member(NodeId(node)) => {
                    let peers = members
                        .members()
                        .filter_map(|it| Some((it.0, members.address(it)?.to_owned())));
                    return JoinOutcome::Added {
                        node,
                        peers: peers.collect(),
                    };
                }
                Admission::Wait(reason) => return JoinOutcome::NotYet(reason),
                Admission::After(step, reason) => {
                    if let Err(error) = self.execute(step, &reason).await {
                        return JoinOutcome::NotYet(error.to_string());
                    }
                }
            }
        }
    }

    /// Logs and executes `step`. After a failure, the autopilot backs off from that step.
    async fn execute(&mut self, step: MembershipStep, reason: &str) -> Result<(), Error> {
        self.node.warn(format!("the autopilot {step}: {reason}"));
        let result = self.change(&step).await;
        if let Err(error) = &result {
            self.node
                .warn(format!("the autopilot failed, and tries again: {error}"));
            self.autopilot.record_failure(self.began.elapsed(), step);
        }
        result
    }

    async fn change(&self, step: &MembershipStep) -> Result<(), Error> {
        match step {
            MembershipStep::Add { node, address } => self.node.add_learner(*node, address).await,
            MembershipStep::Move { node, address } => self.node.set_address(*node, address).await,
            MembershipStep::Promote { node } => self.node.promote(*node).await,
            MembershipStep::Remove { dead } => self.node.remove(*dead).await,
            MembershipStep::Replace { dead, by } => self.reassign(&[*by], &[], &[*dead]).await,
            MembershipStep::Swap { voter, by } => self.reassign(&[*by], &[*voter], &[]).await,
            MembershipStep::Demote { node } => self.reassign(&[], &[*node], &[]).await,
        }
    }

    /// Promotes, demotes and removes members in a single membership change.
    async fn reassign(
        &self,
        promoted: &[NodeId],
        demoted: &[NodeId],
        removed: &[NodeId],
    ) -> Result<(), Error> {
        let members = self.node.members().await?;
        // The step follows from the node's status, which may not have shown the last change.
        let is_current = promoted
            .iter()
            .all(|node| members.learners().contains(node))
            && demoted
                .iter()
                .chain(removed)
                .all(|node| members.voters().contains(node));
        if !is_current || members.is_joint() {
            return Err(Error::Refused {
                reason: "the membership has changed meanwhile".to_owned(),
            });
        }
        let (voters, learners): (Vec<_>, Vec<_>) = members
            .members()
            .filter(|node| !removed.contains(node))
            .partition(|node| {
                promoted.contains(node) || (members.is_voter(*node) && !demoted.contains(node))
            });
        let changed = Membership::new(voters, [], learners).map_err(|error| Error::Refused {
            reason: error.to_string(),
        })?;
        self.node
            .change_membership(changed.with_member_info_of(&members))
            .await
    }
}

/// Returns true on the leader, and on the peer that stands in for it in a leaderless engine.
fn runs_autopilot(status: &Status, coordinator: Option<NodeId>) -> bool {
    matches!(status.role, Role::Leader | Role::Peer) && coordinator == Some(status.node)
}

/// Adds the current `conditions` and `open_port` to each health check of `node`, until the result is
/// dropped.
pub(crate) fn report_conditions<S: StateMachine, D>(
    node: &Node<S, D>,
    conditions: watch::Receiver<Vec<Condition>>,
    open_port: Option<Condition>,
) -> HealthCheckGuard {
    node.add_health_check(move |findings| {
        findings.conditions.extend_from_slice(&conditions.borrow());
        findings.conditions.extend(open_port.clone());
    })
}

pub(crate) fn is_connected(status: &Status, node: NodeId) -> bool {
    node == status.node
        || status
            .connections
            .iter()
            .any(|it| it.peer == node && it.reach == ConnectionState::Open)
}

/// Returns true if the node is connected to a quorum of the voters.
pub(crate) fn reaches_quorum(status: &Status) -> bool {
    status
        .membership
        .quorum_holds(|node| is_connected(status, node))
}
