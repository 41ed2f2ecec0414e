//! [`Versions`]: exchanges the members' versions, and proposes a new [`ClusterVersion`] once all
//! members support it.
//!
//! A member that runs a version above the agreed version queries the others, and includes its own
//! version. The leader, or the first voter of a leaderless engine, proposes the lowest version once
//! it has a recent report from every member. If a member is downgraded at that moment, the
//! agreement entry stops it. A member may offer less than it runs: see [`finalize`] and
//! [`on_demand`].
//!
//! The *agreed version* is the version that all members support, as the log records it. A
//! *command schema* describes the encoding of a program's commands.

mod command_schemas;
mod finalize;
pub(crate) mod on_demand;

use std::collections::BTreeMap;
use std::time::Duration;

use consensus_api::internal::PayloadSchema;
use consensus_api::{Membership, NodeId, Role, Time};

use crate::cluster_version::{ClusterVersion, Upgrade};
use crate::message::peer_message::{NodeMessage, PeerMessage};
use crate::message::running_version::RunningVersion;
use crate::peer_support::Features;
use crate::replica::context::Context;
use crate::replica::members::versions::command_schemas::CommandSchemas;
use crate::replica::members::versions::on_demand::Repeats;

/// The version of this node, the agreed version, and the versions that other members have reported.
#[derive(Debug)]
pub(crate) struct Versions {
    pub(crate) own: ClusterVersion,
    pub(crate) agreed: ClusterVersion,
    /// The option [`manual_finalize`](crate::NodeConfig::manual_finalize).
    is_manual: bool,
    /// Whether this process bootstraps a cluster that has no earlier state, and knows of no member
    /// that offers an earlier version. Such a cluster has no version to roll back to.
    pub(crate) is_cluster_new: bool,
    /// The time at which a queued agreement that a request has proposed is withdrawn, or
    /// [`Time::MAX`].
    withdraw_at: Time,
    key_repeats: Repeats,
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
    /// The highest level of quorate that the member supports.
    core_max: u32,
}

impl Versions {
    pub(crate) fn new(is_manual: bool) -> Self {
        Self {
            own: ClusterVersion::with_machine(0),
            agreed: ClusterVersion::default(),
            is_manual,
            is_cluster_new: false,
            withdraw_at: Time::MAX,
            key_repeats: Repeats::NOW,
            reports: BTreeMap::default(),
            query_at: Time::ZERO,
            deadline: Time::MAX,
            agreeing_until: Time::ZERO,
            ahead_since: None,
            waited: None,
            has_no_peers: false,
            changes: 0,
            schemas: CommandSchemas::default(),
        }
    }

    /// Returns whether this node offers a version above the agreed version.
    const fn is_ahead(&self) -> bool {
        !self.agreed.covers(self.own) && !self.holds_back()
    }

    /// Returns whether this node offers a version above the agreed version, and no member is known
    /// to block an agreement.
    pub(crate) fn is_undecided(&self, members: &Membership) -> bool {
        let is_behind = |member| match self.reports.get(&member) {
            Some(VersionReport::Runs(version, _)) => {
                self.agreed.covers(version.offers.lowest(self.own))
            }
            report => report == Some(&VersionReport::TimedOut),
        };
        self.is_ahead() && !members.members().any(is_behind)
    }

    pub(crate) fn next_deadline(&self) -> Time {
        self.deadline
            .min(self.withdraw_at)
            .min(self.schemas.next_deadline())
    }

    /// Returns whether the schemas were exchanged and match, and no new version is to be agreed on.
    pub(crate) fn is_steady(&self, members: &Membership, me: NodeId) -> bool {
        let is_digest_sent =
            self.schemas.is_digest_sent || members.members().all(|member| member == me);
        is_digest_sent
            && !self.is_ahead()
            && !self.schemas.are_mixed()
            && self.next_deadline() == Time::MAX
    }

    /// Returns whether `node` has reported its version. If so, it can decode messages that release
    /// 0.1.0 cannot.
    pub(crate) fn has_sent_version(&self, node: NodeId) -> bool {
        matches!(self.reports.get(&node), Some(VersionReport::Runs(..)))
    }

    /// Schedules a new exchange of versions and schemas, because a peer has connected.
    pub(crate) const fn peer_connected(&mut self, now: Time) {
        self.query_at = now;
        self.schemas.resend_digest();
    }

    /// Discards the version of an unreachable member, which may restart with another version.
    pub(crate) fn peer_unreachable(&mut self, now: Time, node: NodeId) {
        self.schemas.peer_unreachable(node);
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
        let mut lowest = self.own;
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
}

impl Versions {
    /// Records an agreed version from an entry or a snapshot.
    pub(crate) fn agree(&mut self, version: ClusterVersion) {
        let agreed = self.agreed.highest(version);
        if agreed != self.agreed {
            if self.holds_back() {
                // Members before 0.1.3 have not compared their schemas with this node's schema.
                self.schemas.resend_digest();
            }
            self.agreed = agreed;
            if agreed.machine >= self.own.machine {
                self.withdraw_at = Time::MAX;
            }
            self.ahead_since = None;
            self.waited = None;
            self.changes += 1;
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
            // A level that was agreed on demand is above the level that this node offers.
            own: ClusterVersion {
                core: own.core.max(agreed.core),
                ..*own
            },
            waited: *waited,
            behind: Vec::new(),
            awaits_finalize: self.holds_back(),
        };
        if !agreed.covers(*own) {
            for node in members.members().filter(|node| *node != me) {
                match reports.get(&node) {
                    Some(VersionReport::Runs(MemberVersion { runs, offers, .. }, _)) => {
                        upgrade.awaits_finalize |= offers.machine < runs.machine;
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

    /// Records the version that a member `offers` with its schema digest, and the version that it
    /// runs. With `asks`, responds with this node's version. Returns whether the report is new.
    pub(crate) fn record_report(
        &mut self,
        from: NodeId,
        offers: ClusterVersion,
        schema: u32,
        running: Option<RunningVersion>,
        asks: bool,
        cx: &mut Context,
    ) -> bool {
        self.is_cluster_new &= offers.machine >= self.own.machine;
        let (runs, schema) = match running {
            Some(running) => (running.version, running.schema),
            // The member does not know this node's digest, so it would not send its full schema.
            None if self.holds_back() => (offers, 0),
            None => (offers, schema),
        };
        let core_max = running.map_or(runs.core, |running| running.core_max);
        let version = MemberVersion {
            runs,
            offers,
            core_max,
        };
        // Another version of the state machine may have other commands, so its schema is not
        // compared.
        let is_same_version = runs.machine == self.own.machine;
        if self
            .schemas
            .record_digest(cx.now, from, if is_same_version { schema } else { 0 })
        {
            cx.send(
                from,
                PeerMessage::PayloadSchema(PayloadSchema::clone(self.schemas.own())),
            );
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
        is_new
    }

    /// Sends this node's version to `to`. With `asks`, requests the receiver's version.
    pub(crate) fn send_version(&self, to: NodeId, asks: bool, cx: &mut Context) {
        let running = RunningVersion {
            version: self.own,
            schema: self.schemas.own_digest(),
            core_max: ClusterVersion::supported(self.own.machine).core,
        };
        let message: NodeMessage = PeerMessage::Version {
            version: self.offered(cx),
            asks,
            // The digest does not describe the commands of an earlier version.
            schema: if self.holds_back() { 0 } else { running.schema },
            supports_placement: true,
            supports_health: cx.health_enabled_at.is_some(),
            supports_slow: true,
        };
        cx.send_with(to, &message, running.attachment(), None);
    }

    /// Returns the features of `peer`. If they are unknown, requests its version.
    pub(crate) fn features_or_ask(&self, peer: NodeId, cx: &mut Context) -> Option<Features> {
        let features = cx.peer_support.of(peer);
        if features.is_none() {
            self.send_version(peer, true, cx);
        }
        features
    }

    /// Requests the members' addresses from `node`. A node that has not reported its version may be
    /// unable to decode that request, so it is asked for its version instead. Returns whether the
    /// addresses were requested.
    pub(crate) fn ask_for_members(&self, node: NodeId, cx: &mut Context) -> bool {
        let has_sent_version = self.has_sent_version(node);
        if has_sent_version {
            cx.send(node, PeerMessage::MembersWanted);
        } else {
            self.send_version(node, true, cx);
        }
        has_sent_version
    }

    /// Sends the digest of this node's command schema to `member`, if the schema is known.
    pub(crate) fn send_schema_digest(&self, member: NodeId, cx: &mut Context) {
        if self.schemas.own_digest() != 0 {
            self.send_version(member, true, cx);
        }
    }

    /// Sends the digest of this node's command schema to all members, unless that was done since
    /// the last new connection.
    pub(crate) fn broadcast_schema_digest(&mut self, members: &Membership, cx: &mut Context) {
        let me = cx.identity.node;
        if !self.schemas.is_digest_sent {
            for member in members.members().filter(|member| *member != me) {
                self.schemas.is_digest_sent = true;
                self.send_schema_digest(member, cx);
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
        if has_no_peers {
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

    /// Returns the version to propose, if this node is the proposer, no proposal is in flight, and
    /// all reports are recent.
    fn next_agreement(&mut self, members: &Membership, cx: &Context) -> Option<ClusterVersion> {
        let me = cx.identity.node;
        let proposes = match cx.engine_status.role {
            Role::Leader => true,
            Role::Peer => members.voters().first() == Some(&me),
            _ => false,
        };
        if !proposes || self.agreeing_until > cx.now {
            return None;
        }
        let lowest = self.lowest(members, me, cx.now - cx.config.election_timeout_max)?;
        if self.agreed.covers(lowest) {
            return None;
        }
        self.agreeing_until = cx.now + cx.config.request_timeout;
        Some(self.agreed.highest(lowest))
    }
}
