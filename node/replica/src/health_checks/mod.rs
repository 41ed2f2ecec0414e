//! [`HealthChecks`]: runs health checks with the other members, and responds to their queries.
//!
//! The driver enables health checks, because a report includes findings of the storage and the
//! transport.
//!
//! The *target* of a check is the commit index that every member must reach.

pub(crate) mod commit_watch;

use std::mem;
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{Engine, Index, LogTime, Membership, NodeId, StoreId, Time};

use crate::context::Context;
use crate::health::Health;
use crate::health::MemberReport;
use crate::health::archives::{ArchiveReport, Archives};
use crate::health::outbox::{OutboxReport, OutboxWatch};
use crate::health::survey::{Inquiry, KnownPeers, RunningCheck};
use crate::health::tracker::ProblemTracker;
use crate::members::Members;
use crate::message::attachment::Attachment;
use crate::message::peer_message::{NodeMessage, PeerMessage};
use crate::status::{Status, StoreRefusal};

/// Number of times that a check asks a member that has not reached the target.
const QUERIES_MAX: u32 = 20;

/// A replica's health checks.
#[derive(Default, Debug)]
pub(crate) struct HealthChecks {
    /// Set once this node has taken part in a health check.
    state: Option<Box<State>>,
}

/// The checks in progress, and what earlier checks and reports have shown.
#[derive(Default, Debug)]
struct State {
    peers: KnownPeers,
    /// The peers that wait for this node's report, each with the ID of its check.
    queries: Vec<(NodeId, u64)>,
    /// This node's own check, while it is in progress.
    running: Option<RunningCheck>,
    /// Number of checks that this incarnation has started.
    started: u64,
    /// The time at which the check asks again.
    query_at: Time,
    /// Whether a report has arrived since the check was last advanced.
    has_new_report: bool,
    /// The start times of the problems in this member's own report.
    own_problems: ProblemTracker,
    /// The start times of the problems in the results of this node's checks.
    cluster_problems: ProblemTracker,
    archives: Archives,
    /// Set while this member has events to deliver.
    outbox: Option<OutboxWatch>,
}

impl HealthChecks {
    /// Starts a health check, in place of any check in progress.
    pub(crate) fn start(&mut self, now: Time, cx: &Context) {
        let checks = self.state.get_or_insert_default();
        checks.started += 1;
        // The incarnation is random, so a response to an earlier process has another ID.
        let id = cx.identity.incarnation.0.wrapping_add(checks.started);
        checks.running = Some(RunningCheck::new(id, now));
        checks.query_at = now;
    }

    /// Records the report of an archiver.
    pub(crate) fn record_archive(&mut self, now: Time, report: ArchiveReport, gap: Option<Index>) {
        let checks = self.state.get_or_insert_default();
        checks.archives.record(now, report, gap);
    }

    /// Ends the monitoring of each archive until its archiver reports again.
    pub(crate) fn forget_archives(&mut self) {
        self.state.get_or_insert_default().archives.forget();
    }

    /// Records a report of the outbox's deliverer, and warns once if the outbox is stuck.
    pub(crate) fn record_outbox(&mut self, now: Time, report: OutboxReport, cx: &mut Context) {
        let outbox = &mut self.state.get_or_insert_default().outbox;
        *outbox = OutboxWatch::after(outbox.take(), now, report);
        if let Some(watch) = outbox.as_mut().filter(|watch| !watch.has_warned)
            && let Some(condition) = watch.condition(now, cx.identity.node, &cx.config)
        {
            watch.has_warned = true;
            cx.warn(condition.cause);
        }
    }

    /// Returns the time for which this member has tried to deliver the oldest event of the outbox.
    pub(crate) fn outbox_wait(&self, now: Time) -> Duration {
        self.outbox_watch()
            .map_or(Duration::ZERO, |watch| watch.waited(now))
    }

    fn outbox_watch(&self) -> Option<&OutboxWatch> {
        self.state.as_ref()?.outbox.as_ref()
    }

    /// Returns the condition of an outbox that is stuck.
    pub(crate) fn outbox_condition(&self, now: Time, cx: &Context) -> Option<Condition> {
        self.outbox_watch()?
            .condition(now, cx.identity.node, &cx.config)
    }

    /// Returns the time at which [`advance`](Self::advance) has work.
    #[inline]
    pub(crate) fn deadline(&self) -> Time {
        match &self.state {
            Some(checks) if checks.has_new_report || !checks.queries.is_empty() => Time::ZERO,
            Some(checks) if checks.running.is_some() => checks.query_at,
            _ => Time::MAX,
        }
    }

    /// Returns the part of this member's report that follows from its status and its members.
    pub(crate) fn begin_report<O: Clone>(
        &self,
        now: Time,
        wall: LogTime,
        status: &Status,
        effective: &Membership,
        members: &Members<O>,
        cx: &Context,
    ) -> MemberReport {
        let status = &self.with_other_stores(status.clone(), effective);
        let mut report = MemberReport::from_status(status, wall);
        report.cluster_id = cx.origin.get().map(|origin| origin.id);
        report.version = Some(env!("CARGO_PKG_VERSION").to_owned());
        report.machine_version = members.versions.own.machine;
        report.agreed_version = Some(members.versions.agreed.machine);
        report.manual_finalize = cx.config.manual_finalize;
        report.uptime_seconds = cx
            .health_enabled_at
            .map_or(0, |start| now.since(start).as_secs());
        report.zone = cx.config.own_zone().map(str::to_owned);
        for problem in &mut report.problems {
            if problem.kind == ProblemKind::StoreRefused
                && let Some(node) = problem.node
                && let Some(cause) = members.foreign_cluster_warning(node, status)
            {
                problem.kind = ProblemKind::ClusterMismatch;
                problem.cause = cause;
            }
        }
        report
    }

    /// Sets the start times of the problems in this member's complete report.
    pub(crate) fn date_problems(&mut self, report: &mut MemberReport) {
        let checks = self.state.get_or_insert_default();
        checks.own_problems.set_start_times(&mut report.problems);
    }

    /// Responds to queries with `report`, and advances the health check. Returns the result of a
    /// check that has ended.
    pub(crate) fn advance(
        &mut self,
        now: Time,
        status: &Status,
        mut report: MemberReport,
        is_bootstrapping: bool,
        engine: &impl Engine,
        cx: &mut Context,
    ) -> Option<Health> {
        let checks = self.state.as_mut()?;
        for (to, check_id) in mem::take(&mut checks.queries) {
            let message: NodeMessage = PeerMessage::HealthReport { check_id };
            let mut bytes = report.encode();
            bytes.extend(checks.archives.encode(now));
            bytes.push(report.is_permanent_learner.into());
            cx.send_with(to, &message, Bytes::from(bytes).into(), None);
        }
        checks.has_new_report = false;
        let check = checks.running.as_mut()?;
        let wall = report.wall;
        let timeout = cx.config.health_timeout;
        // Only the observer judges the archives, because it has the newest report of all members.
        report.problems.extend(checks.archives.problems(now, wall));
        check.record(report, now, wall);
        if is_bootstrapping {
            check.inquiry = Inquiry::Impossible;
        }
        check.voters_needed = Some(engine.voters_needed());
        let awaited = status
            .membership
            .members()
            .filter(|node| check.waits_for(*node, status));
        let awaited: Vec<NodeId> = awaited.collect();
        if awaited.is_empty() || now >= check.started_at + timeout {
            return self.finish(now, wall, status, cx);
        }
        if now >= checks.query_at {
            checks.query_at = (now + timeout / QUERIES_MAX).min(check.started_at + timeout);
            for node in awaited.into_iter().filter(|node| *node != status.node) {
                cx.send(node, PeerMessage::HealthQuery { check_id: check.id });
            }
        }
        None
    }

    /// Ends this node's check, and returns its result.
    fn finish(
        &mut self,
        now: Time,
        wall: LogTime,
        status: &Status,
        cx: &Context,
    ) -> Option<Health> {
        let checks = self.state.as_mut()?;
        let config = &cx.config;
        let before = |age: Duration| LogTime(wall.0.saturating_sub(age.as_millis() as u64));
        checks
            .peers
            .retain(|node, _| status.membership.contains(*node));
        let check = checks.running.take()?;
        let mut health = check.finish(status, &checks.peers, config.clock_ahead_max, wall);
        health.cluster = cx.identity.cluster.to_string();
        health.archive_lags = checks.archives.lags(now);
        health.warnings = cx
            .warnings
            .with_times()
            .map(|(at, text)| (before(now.since(at)), text.to_owned()))
            .collect();
        checks
            .cluster_problems
            .set_start_times(&mut health.problems);
        // Versions differ during every rolling upgrade.
        health.problems.retain(|problem| {
            problem.kind != ProblemKind::VersionSkew
                || problem.since <= before(config.version_skew_max)
        });
        if !cx.is_hosted {
            checks.cluster_problems.log_changes(
                status.node,
                &health.problems,
                before(config.health_timeout),
            );
        }
        Some(health)
    }

    /// Adds the members that have only sent handshakes from another store, as a member with a wiped
    /// disk does.
    fn with_other_stores(&self, mut status: Status, effective: &Membership) -> Status {
        let members = effective.members();
        let refusals = members.filter_map(|node| self.handshake_refusal(node, effective));
        status.refused_stores.extend(refusals);
        status
    }

    /// Returns the refusal of the store that `node` has sent a handshake from, unless the membership
    /// records that store.
    pub(crate) fn handshake_refusal(
        &self,
        node: NodeId,
        effective: &Membership,
    ) -> Option<StoreRefusal> {
        let found = self.state.as_ref()?.peers.get(&node)?.other_store?;
        let known = effective.store(node)?;
        (known != found).then_some(StoreRefusal { node, known, found })
    }

    /// Records the store that `peer` has sent a handshake from.
    pub(crate) fn record_handshake_store(
        &mut self,
        peer: NodeId,
        store: StoreId,
        effective: &Membership,
        cx: &Context,
    ) {
        if cx.health_enabled_at.is_some()
            && effective.store(peer).is_some_and(|known| known != store)
        {
            self.state
                .get_or_insert_default()
                .peers
                .entry(peer)
                .or_default()
                .other_store = Some(store);
        }
    }

    /// Forgets the other store of `peer`, which has disconnected or has sent from its own store.
    pub(crate) fn forget_other_store(&mut self, peer: NodeId) {
        if let Some(known) = self
            .state
            .as_mut()
            .and_then(|checks| checks.peers.get_mut(&peer))
        {
            known.other_store = None;
        }
    }

    /// Queues a peer's query, in place of any earlier query of that peer.
    pub(crate) fn query_received(&mut self, from: NodeId, check_id: u64, cx: &Context) {
        if cx.health_enabled_at.is_some() {
            let queries = &mut self.state.get_or_insert_default().queries;
            queries.retain(|(peer, _)| *peer != from);
            queries.push((from, check_id));
        }
    }

    /// Records a member's encoded report, if `id` is the ID of the check in progress.
    pub(crate) fn report_received(
        &mut self,
        from: NodeId,
        id: u64,
        body: Attachment,
        cx: &mut Context,
    ) {
        let Some(checks) = &mut self.state else {
            return;
        };
        let Some(check) = checks.running.as_mut().filter(|check| check.id == id) else {
            return;
        };
        match MemberReport::decode(&body.into_bytes()) {
            Ok((mut report, archives)) if report.node == from => {
                let rest = checks.archives.merge(cx.now, archives);
                report.is_permanent_learner = rest.first() == Some(&1);
                let peer = checks.peers.entry(from).or_default();
                peer.other_store = None;
                peer.client_address.clone_from(&report.client_address);
                peer.zone.clone_from(&report.zone);
                check.record(report, cx.now, cx.wall);
                checks.has_new_report = true;
            }
            _ => cx.warn(format!("node {from} sent an invalid health report")),
        }
    }
}
