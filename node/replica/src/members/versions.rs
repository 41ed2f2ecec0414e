//! [`Versions`]: exchanges the members' versions, and proposes a new [`ClusterVersion`] once all
//! members support it.
//!
//! A member that runs a version above the agreed version queries the others, and includes its own
//! version. The leader, or the first voter of a leaderless engine, proposes the lowest version once
//! it has a recent report from every member. If a member is downgraded at that moment, the
//! agreement entry stops it. A member may offer less than it runs: see [`finalize`].

mod agreed_schema;
mod cluster_age;
mod command_schemas;
mod decode_checks;
mod finalize;
mod key_limit;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::{Entry, Membership, NodeId, Role, Time};
use quorate_serde_check::PayloadSchema;

use crate::cluster_version::{ClusterVersion, Upgrade};
use crate::context::Context;
use crate::members::versions::agreed_schema::SchemaProposal;
use crate::members::versions::command_schemas::{CommandSchemas, Digests};
use crate::members::versions::decode_checks::DecodeChecks;
use crate::message::attachment::Attachment;
use crate::message::peer_message::{ForwardRefusal, NodeMessage, PeerMessage, ProbeId};
use crate::message::running_version::{ProgramDigests, RunningVersion};
use crate::origin::age::ClusterAge;
use crate::requests::proposals::Proposals;
use crate::requests::queue::client_commands;

/// The version of this node, the agreed version, and the versions that other members have reported.
#[derive(Debug)]
pub(crate) struct Versions {
    pub(crate) own: ClusterVersion,
    pub(crate) agreed: ClusterVersion,
    /// The option [`manual_finalize`](crate::NodeConfig::manual_finalize).
    is_manual: bool,
    /// The highest version of the state machine that this node may offer, if an extension finalizes
    /// upgrades for many groups at once. It replaces `is_manual`.
    allowed: Option<u32>,
    /// Whether this process bootstraps a cluster that has no earlier state, and knows of no member
    /// that offers an earlier version. Such a cluster has no version to roll back to.
    pub(crate) is_cluster_new: bool,
    /// `None` while this node has no data, and has not heard from a cluster.
    age: Option<ClusterAge>,
    /// The time at which a queued finalization is withdrawn, or [`Time::MAX`].
    withdraw_at: Time,
    reports: BTreeMap<NodeId, VersionReport>,
    /// The time of the next round of queries.
    query_at: Time,
    /// The time of the next query or timeout, or [`Time::MAX`].
    deadline: Time,
    /// The deadline of the agreement proposal in flight.
    agreeing_until: Time,
    /// The time since which this node has run a version above the agreed version.
    ahead_since: Option<Time>,
    /// The request timeout, once it has passed since `ahead_since`.
    waited: Option<Duration>,
    /// Whether there are no members to agree with, because the cluster is not bootstrapped or this
    /// node is not a member.
    has_no_peers: bool,
    /// Counts changes of [`upgrade`](Self::upgrade).
    changes: u64,
    pub(crate) schemas: CommandSchemas,
    /// Set once a member has run another executable, if the schema of the commands is incomplete.
    decode_checks: Option<Box<DecodeChecks>>,
    /// Set while the agreed schema lacks something of this program's schema.
    schema_proposal: Option<Box<SchemaProposal>>,
}

/// The state of the version query to another member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum VersionReport {
    /// No response yet. Holds the time of the first query.
    Pending(Time),
    /// No response within the timeout. [`Upgrade`] lists the member as behind.
    TimedOut,
    /// The member reported this version at this time.
    Runs(MemberVersion, Time),
}

/// The versions that a member has reported.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct MemberVersion {
    runs: ClusterVersion,
    /// The highest version that the members may agree on without the operator.
    offers: ClusterVersion,
    program: Option<ProgramDigests>,
}

impl Versions {
    pub(crate) fn new(is_manual: bool) -> Self {
        Self {
            own: ClusterVersion::with_machine(0),
            agreed: ClusterVersion::default(),
            is_manual,
            allowed: None,
            is_cluster_new: false,
            age: None,
            withdraw_at: Time::MAX,
            reports: BTreeMap::default(),
            query_at: Time::ZERO,
            deadline: Time::MAX,
            agreeing_until: Time::ZERO,
            ahead_since: None,
            waited: None,
            has_no_peers: false,
            changes: 0,
            schemas: CommandSchemas::default(),
            decode_checks: None,
            schema_proposal: None,
        }
    }

    /// Returns whether this node offers a version above the agreed version.
    fn is_ahead(&self) -> bool {
        !self.agreed.covers(self.offered())
    }

    /// Returns whether this node offers a version above the agreed version, and no member is known
    /// to block an agreement.
    pub(crate) fn is_undecided(&self, members: &Membership) -> bool {
        let is_behind = |member| match self.reports.get(&member) {
            Some(VersionReport::Runs(version, _)) => {
                let offers = version.offers.highest(ClusterVersion::BASELINE);
                self.agreed.covers(offers.lowest(self.offered()))
            }
            report => report == Some(&VersionReport::TimedOut),
        };
        self.is_ahead() && !members.members().any(is_behind)
    }

    /// Returns whether an agreement on idempotency keys is still expected. After the request
    /// timeout it is not, so a member that stays down delays the commands only once. The applier
    /// then refuses each command with a key.
    pub(crate) const fn awaits_keys(&self) -> bool {
        !self.agreed.has_keys() && self.waited.is_none()
    }

    pub(crate) fn next_deadline(&self) -> Time {
        let checks = self.decode_checks.as_ref();
        self.deadline
            .min(self.withdraw_at)
            .min(checks.map_or(Time::MAX, |checks| checks.next_deadline()))
            .min(self.schemas.next_deadline())
    }

    /// Returns whether the schemas were exchanged and match, and no new version is to be agreed on.
    pub(crate) fn is_steady(&self, members: &Membership, cx: &Context) -> bool {
        let me = cx.identity.node;
        let is_digest_sent =
            self.schemas.is_digest_sent || members.members().all(|member| member == me);
        is_digest_sent
            && !self.is_ahead()
            && !self.schemas.are_mixed()
            && self.decode_checks.is_none()
            && !self.is_schema_due(self.agreed, members, cx)
            && !self.is_upgraded_without_schema(members, cx)
            && self.next_deadline() == Time::MAX
    }

    /// Schedules a new exchange of versions and schemas, because a peer has connected.
    pub(crate) const fn peer_connected(&mut self, now: Time) {
        self.query_at = now;
        self.schemas.resend_digest();
    }

    /// Discards the version of an unreachable member, which may restart with another version.
    pub(crate) fn peer_unreachable(&mut self, now: Time, node: NodeId) {
        self.schemas.peer_unreachable(node);
        if let Some(checks) = &mut self.decode_checks {
            checks.peer_unreachable(node);
        }
        if let Some(report @ VersionReport::Runs(..)) = self.reports.get_mut(&node) {
            *report = VersionReport::Pending(now);
            self.changes += 1;
        }
    }

    /// Tracks the wait for an agreement. A request that needs the new version waits no longer than
    /// it would for a leader.
    fn track_agreement_wait(&mut self, now: Time, deadline: Duration) {
        let expires_at = *self.ahead_since.get_or_insert(now) + deadline;
        if self.waited.is_none() && now >= expires_at {
            self.waited = Some(deadline);
            self.changes += 1;
        }
        self.deadline = if self.waited.is_none() {
            expires_at
        } else {
            Time::MAX
        };
    }

    /// Records a query to `node`, and expires its report if that is too old.
    fn record_query(&mut self, now: Time, node: NodeId, timeout: Duration) {
        let report = self
            .reports
            .entry(node)
            .or_insert(VersionReport::Pending(now));
        let before = *report;
        *report = match before {
            VersionReport::Pending(since) if since + timeout <= now => VersionReport::TimedOut,
            VersionReport::Runs(_, at) if at + timeout * 2 <= now => VersionReport::Pending(at),
            as_before => as_before,
        };
        self.changes += u64::from(*report != before);
    }

    /// Returns the lowest offer of all members, if each has reported its version at or after
    /// `since`.
    fn lowest(&self, members: &Membership, me: NodeId, since: Time) -> Option<ClusterVersion> {
        let mut lowest = self.offered();
        for member in members.members().filter(|member| *member != me) {
            match self.reports.get(&member)? {
                VersionReport::Runs(version, at) if *at >= since => {
                    lowest = lowest.lowest(version.offers);
                }
                _ => return None,
            }
        }
        Some(lowest)
    }

    /// Returns a digest of this node's schema and version.
    pub(crate) fn program_digest(&self) -> u32 {
        let ProgramDigests {
            service,
            executable,
        } = self.own_program();
        let grammar = self.schemas.own_digests().grammar;
        grammar ^ service ^ executable ^ self.own.machine ^ self.own.core.reverse_bits()
    }

    fn own_program(&self) -> ProgramDigests {
        let own = self.schemas.own();
        ProgramDigests {
            service: own.digest,
            executable: own.executable.map_or(0, u32::from),
        }
    }

    /// Refuses the queued commands that another member could not decode, and holds back those for
    /// which that is not known yet. Returns `false` while no command may be proposed.
    pub(crate) fn check_commands<P>(
        &mut self,
        members: &Membership,
        proposals: &mut Proposals<P>,
        cx: &mut Context,
    ) -> bool {
        self.decode_checks.take_if(|it| !it.is_needed(members));
        proposals.needs_checks = self.decode_checks.is_some();
        if let Some(checks) = &mut self.decode_checks {
            let me = cx.identity.node;
            let is_reachable = |node| {
                node == me || matches!(self.reports.get(&node), Some(VersionReport::Runs(..)))
            };
            checks.advance(&is_reachable, members, proposals, cx);
        }
        self.schemas.refuse_unreadable(members, proposals, cx)
    }

    /// Handles the `answer` of `from` to the query `id`.
    pub(crate) fn decode_answer_received<P>(
        &mut self,
        from: NodeId,
        id: ProbeId,
        answer: Attachment,
        proposals: &mut Proposals<P>,
    ) {
        if let Some(checks) = &mut self.decode_checks {
            checks.answer_received(from, id, answer, self.schemas.own(), proposals);
        }
    }

    /// Returns whether `node` has reported release 0.1.3, which sends no digests of its program.
    pub(crate) fn runs_last_release(&self, node: NodeId) -> bool {
        matches!(self.reports.get(&node), Some(VersionReport::Runs(it, _)) if it.program.is_none())
    }

    /// Returns whether `entry` has a command that this node cannot decode, although its schema does
    /// not show that. The sender may not know yet that this node runs another executable.
    fn has_undecodable(&self, from: NodeId, entry: &Entry) -> bool {
        let own = self.schemas.own();
        let runs_same = || {
            matches!(self.reports.get(&from), Some(VersionReport::Runs(it, _))
                if it.program == Some(self.own_program()))
        };
        own.executable.is_some()
            && !runs_same()
            && client_commands(entry.kind, entry.commands()).any(|it| own.reencoded(it).is_none())
    }

    /// Returns the response to a forwarded entry whose commands a member cannot decode.
    #[inline]
    pub(crate) fn check_forwarded(
        &self,
        from: NodeId,
        entry: &Entry,
        effective: &Membership,
        cx: &mut Context,
    ) -> Option<ForwardRefusal> {
        let me = cx.identity.node;
        if !self.schemas.is_unreadable(from, entry, me, effective)
            && !self.has_undecodable(from, entry)
        {
            return None;
        }
        // The schema exchange lets the sender learn which commands this node can decode, before it
        // retries.
        self.send_version(from, true, cx);
        Some(ForwardRefusal::NotLeader)
    }
}

impl Versions {
    /// Records an agreed version from an entry or a snapshot.
    pub(crate) fn agree(&mut self, version: ClusterVersion) {
        let agreed = self.agreed.highest(version);
        if agreed != self.agreed {
            self.agreed = agreed;
            self.forget_outdated_programs();
            self.agreeing_until = Time::ZERO;
            if agreed.machine >= self.own.machine {
                self.withdraw_at = Time::MAX;
            }
            self.ahead_since = None;
            self.waited = None;
            self.changes += 1;
        }
    }

    /// Records that this process has found an existing cluster, instead of bootstrapping one.
    pub(crate) const fn cluster_found(&mut self) {
        self.is_cluster_new = false;
    }

    /// Stops comparing programs with the members below the agreed version. They may have reported
    /// before this node knew of the agreement.
    fn forget_outdated_programs(&mut self) {
        for (node, report) in &self.reports {
            if let VersionReport::Runs(version, at) = report
                && version.runs.machine < self.agreed.machine
            {
                self.schemas
                    .record_digests(*at, *node, Digests::default(), false);
                if let Some(checks) = &mut self.decode_checks {
                    checks.record_executable(*node, false);
                }
            }
        }
    }

    /// Returns the progress of the upgrade.
    pub(crate) fn upgrade(&self, me: NodeId, members: &Membership) -> Upgrade {
        let Self {
            own,
            agreed,
            reports,
            waited,
            ..
        } = self;
        let mut upgrade = Upgrade {
            agreed: *agreed,
            own: *own,
            waited: *waited,
            has_agreed_schema: self.schemas.has_agreement,
            age: self.age(),
            behind: Vec::new(),
            awaits_finalize: self.holds_back() && self.offered().machine <= agreed.machine,
        };
        if !agreed.covers(*own) {
            for node in members.members().filter(|node| *node != me) {
                match reports.get(&node) {
                    Some(VersionReport::Runs(MemberVersion { runs, offers, .. }, _)) => {
                        let expected = runs.machine.min(self.allowed.unwrap_or(u32::MAX));
                        upgrade.awaits_finalize |= offers.machine < expected;
                        if !runs.covers(*own) {
                            upgrade.behind.push((node, Some(*runs)));
                        }
                    }
                    Some(VersionReport::TimedOut) => upgrade.behind.push((node, None)),
                    Some(VersionReport::Pending(_)) | None => {}
                }
            }
        }
        upgrade
    }

    /// Returns a counter that increases whenever [`upgrade`](Self::upgrade) changes.
    pub(crate) const fn changes(&self) -> u64 {
        self.changes
    }

    /// Records the version that a member `offers`, and the version that it runs. With `asks`,
    /// responds with this node's version.
    pub(crate) fn record_report(
        &mut self,
        from: NodeId,
        offers: ClusterVersion,
        running: RunningVersion,
        asks: bool,
        cx: &mut Context,
    ) {
        self.is_cluster_new &= offers.machine >= self.offered().machine;
        let runs = ClusterVersion {
            core: running.core_max,
            ..running.version
        };
        let program = running.program;
        let version = MemberVersion {
            runs,
            offers,
            program,
        };
        // A member below the agreed version stops, and must not hold back any command.
        let is_outdated = runs.machine < self.agreed.machine;
        let digests = if is_outdated {
            Digests::default()
        } else {
            Digests {
                grammar: running.schema,
                service: program.unwrap_or_default().service,
            }
        };
        let own = self.own_program().executable;
        let differs = own != 0 && !is_outdated && program.is_some_and(|it| it.executable != own);
        if differs || self.decode_checks.is_some() {
            let checks = self.decode_checks.get_or_insert_default();
            checks.record_executable(from, differs);
        }
        let is_same_version = runs.machine == self.own.machine;
        if self
            .schemas
            .record_digests(cx.now, from, digests, is_same_version)
        {
            let own = self.schemas.own().commands.clone();
            cx.send(from, PeerMessage::PayloadSchema(own));
        }
        if asks {
            self.send_version(from, false, cx);
        }
        let before = self
            .reports
            .insert(from, VersionReport::Runs(version, cx.now));
        let is_new = !matches!(before, Some(VersionReport::Runs(before, _)) if before == version);
        if is_new {
            self.changes += 1;
            // The reports of the other members may be too old for an agreement.
            self.query_at = cx.now;
        }
    }

    /// Records the command schema of a member, unless that member is below the agreed version.
    pub(crate) fn record_schema(&mut self, now: Time, from: NodeId, schema: PayloadSchema) {
        match self.reports.get(&from) {
            Some(VersionReport::Runs(it, _)) if it.runs.machine < self.agreed.machine => {}
            _ => self.schemas.record_schema(now, from, schema),
        }
    }

    /// Sends this node's version to `to`. With `asks`, requests the receiver's version.
    pub(crate) fn send_version(&self, to: NodeId, asks: bool, cx: &mut Context) {
        let running = RunningVersion {
            version: self.own,
            schema: self.schemas.own_digests().grammar,
            core_max: self.own.core,
            program: Some(self.own_program()),
        };
        let message: NodeMessage = PeerMessage::Version {
            version: self.offered(),
            asks,
        };
        cx.send_with(to, &message, running.attachment(), None);
    }

    /// Exchanges versions and digests of command schemas with all members, unless that was done
    /// since the last new connection.
    pub(crate) fn broadcast_schema_digest(&mut self, members: &Membership, cx: &mut Context) {
        let me = cx.identity.node;
        if !self.schemas.is_digest_sent {
            for member in members.members().filter(|member| *member != me) {
                self.schemas.is_digest_sent = true;
                self.send_version(member, true, cx);
            }
        }
    }

    /// Queries the other members' versions. Returns the version to propose, if all members run a
    /// version above the agreed version.
    #[inline]
    pub(crate) fn exchange(
        &mut self,
        members: &Membership,
        is_bootstrapping: bool,
        cx: &mut Context,
    ) -> Option<ClusterVersion> {
        if !self.is_ahead() {
            self.deadline = Time::MAX;
            return None; // the common case
        }
        self.seek_agreement(members, is_bootstrapping, cx)
    }

    /// The slow path of [`exchange`](Self::exchange), for a node that runs a version above the
    /// agreed version.
    #[cold]
    fn seek_agreement(
        &mut self,
        members: &Membership,
        is_bootstrapping: bool,
        cx: &mut Context,
    ) -> Option<ClusterVersion> {
        let me = cx.identity.node;
        let timeout = cx.config.election_timeout_max;
        let has_no_peers = is_bootstrapping || !members.contains(me);
        if has_no_peers != self.has_no_peers {
            self.has_no_peers = has_no_peers;
            self.ahead_since = None;
            self.waited = None;
            self.changes += 1;
        }
        self.track_agreement_wait(cx.now, cx.config.request_timeout);
        // After a restart, the agreement on the baseline is usually in the log, and only its commit
        // is unknown. A host would query the members of each of its groups for nothing.
        let awaits_commit = cx.engine_status.role != Role::Peer
            && cx.engine_status.leader.is_none()
            && ClusterVersion::BASELINE.covers(self.offered());
        if has_no_peers || awaits_commit {
            return None;
        }
        if self.query_at <= cx.now {
            let is_awaited = self
                .reports
                .values()
                .any(|report| matches!(report, VersionReport::Pending(_)));
            let interval = if is_awaited {
                cx.config.heartbeat
            } else {
                timeout
            };
            self.query_at = cx.now + interval;
            for node in members.members().filter(|node| *node != me) {
                self.record_query(cx.now, node, timeout);
                self.send_version(node, true, cx);
            }
        }
        self.deadline = self.query_at.min(self.deadline);
        self.next_agreement(members, cx)
    }

    /// Returns the version that this node should propose, if no proposal is in flight, and all
    /// reports are recent.
    fn next_agreement(&mut self, members: &Membership, cx: &Context) -> Option<ClusterVersion> {
        // A proposal would replace a queued finalization.
        if self.agreeing_until > cx.now || self.withdraw_at != Time::MAX {
            return None;
        }
        let me = cx.identity.node;
        let lowest = self.lowest(members, me, cx.now - cx.config.election_timeout_max)?;
        let baseline = self.agreed.highest(ClusterVersion::BASELINE);
        let version = if is_proposer(members, cx) {
            baseline.highest(lowest)
        } else if !lowest.covers(ClusterVersion::BASELINE) {
            // Release 0.1.3 supports the baseline without offering it, so as the proposer it would
            // never propose it.
            baseline
        } else {
            return None;
        };
        if self.agreed.covers(version) {
            return None;
        }
        self.agreeing_until = cx.now + cx.config.request_timeout;
        Some(version)
    }
}

/// Returns whether this node proposes agreements: it leads, or is the first voter of a leaderless
/// engine.
fn is_proposer(members: &Membership, cx: &Context) -> bool {
    match cx.engine_status.role {
        Role::Leader => true,
        Role::Peer => members.voters().first() == Some(&cx.identity.node),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::tests::context;
    use crate::fixtures::voters;
    use crate::service_schema::ProgramSchema;

    const fn version(core: u32, machine: u32) -> ClusterVersion {
        ClusterVersion { core, machine }
    }

    /// Returns what node 1 proposes in a new cluster that `leader` leads. All members run version 1
    /// of the state machine, and the others offer `offers`.
    fn proposal(leader: u64, is_manual: bool, offers: ClusterVersion) -> Option<ClusterVersion> {
        let mut cx = context(leader);
        let mut versions = Versions::new(is_manual);
        versions.own = ClusterVersion::with_machine(1);
        versions.agree(ClusterVersion::BOOTSTRAPPED);
        let running = RunningVersion {
            version: version(offers.core, 1),
            schema: 0,
            core_max: 2,
            program: None,
        };
        let members = voters(&[1, 2, 3]);
        for node in [2, 3] {
            assert_eq!(
                versions.exchange(&members, false, &mut cx),
                None,
                "node {node} is silent"
            );
            versions.record_report(NodeId(node), offers, running, false, &mut cx);
        }
        assert_eq!(versions.upgrade(NodeId(1), &members).behind, []);
        versions.exchange(&members, false, &mut cx)
    }

    #[test]
    fn baseline_that_peers_support_without_offering_is_proposed_by_any_member() {
        assert_eq!(proposal(1, false, version(1, 1)), Some(version(2, 1)));
        assert_eq!(proposal(2, false, version(1, 1)), Some(version(2, 0)));
        assert_eq!(proposal(2, false, version(2, 1)), None);
    }

    #[test]
    fn member_that_reported_before_agreement_holds_back_no_command() {
        let mut cx = context(2);
        let mut versions = Versions::new(false);
        versions.own = ClusterVersion::with_machine(1);
        let mut own = ProgramSchema::of_commands::<u64>();
        own.digest = 1;
        versions.schemas.set_own(own.into());
        let running = RunningVersion {
            version: version(2, 0),
            schema: 0,
            core_max: 2,
            program: Some(ProgramDigests {
                service: 2,
                executable: 0,
            }),
        };
        versions.record_report(NodeId(3), version(2, 0), running, false, &mut cx);
        assert!(versions.schemas.are_mixed());
        versions.agree(version(2, 1));
        assert!(!versions.schemas.are_mixed());
    }

    #[test]
    fn held_back_version_is_not_proposed_with_baseline() {
        assert_eq!(proposal(1, true, version(2, 1)), Some(version(2, 0)));
        assert_eq!(proposal(1, false, version(1, 0)), Some(version(2, 0)));
    }
}
