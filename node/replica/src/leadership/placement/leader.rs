//! The leader's side of placement: it records the members' reports, and begins the transfers.

use quorate_consensus_api::{Engine, Membership, NodeId, Time};

use crate::context::Context;
use crate::context::rounds::{rounds, timeouts};
use crate::leadership::placement::{Placement, PlacementState, Transfer};
use crate::leadership::ranking::{Ranking, own_rank, write_latency};
use crate::leadership::succession::REPORT_ROUNDS;
use crate::leadership::succession::{LeadershipBackoff, log};
use crate::message::peer_message::PeerMessage;
use crate::message::placement::{PlacementMessage, PlacementReport, Rank};
use crate::placement_status::{LeaderMove, MoveReason, PlacementReason, PlacementStatus};

/// Time after a move in which latency causes no further move, in multiples of
/// `election_timeout_min`.
const HOLD_OFF_TIMEOUTS: u32 = 30;
/// Time after an operator's transfer in which placement is suspended, in multiples of
/// `election_timeout_min`.
const OPERATOR_TIMEOUTS: u32 = 300;

/// A member that has reported to this leader.
#[derive(Default, Debug)]
pub(super) struct Reporter {
    report: PlacementReport,
    /// The time until which `report` counts. Zero if the member has not reported in this term.
    expires_at: Time,
    /// Number of consecutive reports at which the member was ready to lead.
    ready_reports: u32,
    /// Number of reports that followed new writes, since the member began to show a gain.
    gain_reports: u32,
    /// The leader's count of writes when the report arrived.
    writes: u64,
    /// The backoff after a transfer to this member. A successful transfer resets it.
    pub(super) backoff: LeadershipBackoff,
}

impl Reporter {
    /// Discards the report, and keeps the backoff.
    pub(super) fn expire(&mut self) {
        *self = Self {
            backoff: self.backoff,
            ..Self::default()
        };
    }
}

impl PlacementState {
    /// Enters the latency of this leader, and the voters with a current report, into `ranking`.
    ///
    /// The leader's estimate uses its shortest round trips, and the other estimates use medians. So
    /// neither noise nor the queues of a loaded leader appear as a gain.
    fn enter_reports(&self, ranking: &mut Ranking, engine: &impl Engine, cx: &Context) {
        let me = cx.identity.node;
        let measurements = self.measurements.as_ref();
        let voters = engine.membership().voters();
        let quorum = engine.commit_quorum();
        let writers = measurements.map_or_default(|measurements| measurements.writers(me));
        for &node in voters {
            let reporter = self.reporters.get(&node);
            let Some(reporter) = reporter.filter(|reporter| cx.now < reporter.expires_at) else {
                continue;
            };
            let report = &reporter.report;
            let row = ranking.row(node);
            row.rank = Some(report.rank);
            row.latency = write_latency(node, voters, quorum, &writers, |to| {
                report.round_trips.get(&to).copied()
            });
            row.ready_reports = reporter.ready_reports;
            row.gain_reports = reporter.gain_reports;
        }
        ranking.leader.latency = write_latency(me, voters, quorum, &writers, |to| {
            measurements?.shortest_round_trip(to)
        });
    }

    /// Returns the reason for the move that began the current term, if that was less than `count`
    /// election timeouts ago.
    fn moved_within(&self, count: u32, cx: &Context) -> Option<MoveReason> {
        let term = self.term?;
        let moved = self.status.last_move?;
        let is_recent =
            moved.generation == term.generation && cx.now.since(term.since) < timeouts(count, cx);
        if is_recent { Some(moved.reason) } else { None }
    }

    /// Returns whether placement is suspended, because an operator has recently chosen the leader.
    fn is_suspended(&self, cx: &Context) -> bool {
        self.moved_within(OPERATOR_TIMEOUTS, cx) == Some(MoveReason::Operator)
    }

    /// Completes `ranking`, and recomputes the reason why this leader keeps leadership.
    pub(super) fn update_reason(
        &mut self,
        ranking: &mut Ranking,
        engine: &impl Engine,
        cx: &Context,
    ) {
        self.enter_reports(ranking, engine, cx);
        let rank = own_rank(engine, cx);
        let reason = match ranking.preferred(|_| true) {
            _ if self.is_suspended(cx) => PlacementReason::Operator,
            Some((best, _)) => PlacementReason::Waiting { node: best.node },
            None if rank.is_in_preferred_zone => PlacementReason::Zone,
            None if rank > Rank::default() => PlacementReason::Priority,
            None => match ranking.leader.latency {
                Some(estimate) => PlacementReason::Latency { estimate },
                None => PlacementReason::Elected,
            },
        };
        self.set_status(PlacementStatus {
            reason: Some(reason),
            ..self.status
        });
    }

    /// Records the report of `from`, and counts it towards the reports that a move needs.
    fn record_report(
        &mut self,
        from: NodeId,
        report: PlacementReport,
        ranking: &mut Ranking,
        engine: &impl Engine,
        cx: &Context,
    ) {
        let is_eligible =
            report.can_lead && !self.is_suspended(cx) && !engine.membership().is_joint();
        let reporter = self.reporters.entry(from).or_default();
        if cx.now >= reporter.expires_at {
            reporter.expire();
        }
        let is_ready = is_eligible && cx.now >= reporter.backoff.until;
        reporter.ready_reports = if is_ready {
            reporter.ready_reports.saturating_add(1)
        } else {
            0
        };
        reporter.expires_at = cx.now + rounds(REPORT_ROUNDS, cx);
        if is_ready && report.rank > own_rank(engine, cx) {
            self.awake_until = reporter.expires_at;
        }
        reporter.report = report;
        let Some(writes) = self
            .measurements
            .as_ref()
            .map(|measurements| measurements.writes)
        else {
            return;
        };
        self.enter_reports(ranking, engine, cx);
        let counts = ranking.shows_gain(from) && self.moved_within(HOLD_OFF_TIMEOUTS, cx).is_none();
        let reporter = self.reporters.entry(from).or_default();
        // A single burst of writes is no sustained gain, although its weight lasts.
        let has_new_writes = std::mem::replace(&mut reporter.writes, writes) != writes;
        reporter.gain_reports = if counts {
            reporter.gain_reports.saturating_add(has_new_writes.into())
        } else {
            0
        };
    }

    /// Records a transfer that this leader has begun, and announces it to the members that report.
    fn announce(&mut self, to: Option<NodeId>, reason: MoveReason, cx: &mut Context) {
        let generation = cx.engine_status.generation;
        let from = cx.identity.node;
        let deadline = cx.now + cx.config.election_timeout_max;
        self.transfer = Some(Transfer {
            generation,
            from,
            to,
            reason,
            deadline,
        });
        // A report expires while the group is quiescent, so every member that has reported in this
        // term is informed.
        for (node, _) in self
            .reporters
            .iter()
            .filter(|(_, reporter)| reporter.expires_at > Time::ZERO)
        {
            cx.send(
                *node,
                PeerMessage::Placement(PlacementMessage::Transfer {
                    generation,
                    to,
                    reason,
                }),
            );
        }
    }
}

impl Placement {
    /// Handles a report on the leader. If the sender is the successor, returns the reason to
    /// transfer leadership to it.
    pub(crate) fn report_received(
        &mut self,
        from: NodeId,
        mut report: PlacementReport,
        last_move: Option<LeaderMove>,
        mut ranking: Ranking,
        engine: &impl Engine,
        cx: &mut Context,
    ) -> Option<MoveReason> {
        report.can_lead &= ranking.is_fit(from);
        if !engine.membership().contains(from) {
            return None;
        }
        report
            .round_trips
            .retain(|node, _| engine.membership().contains(*node));
        let placement = self.state.get_or_insert_default();
        placement.observe_leader(cx);
        let generation = cx.engine_status.generation;
        if let Some(moved) = last_move.filter(|moved| moved.generation <= generation) {
            placement.record_move(moved, cx);
        }
        placement.record_report(from, report, &mut ranking, engine, cx);
        placement.update_reason(&mut ranking, engine, cx);
        cx.send(
            from,
            PeerMessage::Placement(PlacementMessage::Status {
                generation,
                status: placement.status,
            }),
        );
        let (to, reason) = ranking.successor()?;
        (to == from && placement.transfer.is_none()).then_some(reason)
    }

    /// Announces a transfer that placement has begun.
    pub(crate) fn record_transfer(&mut self, to: NodeId, reason: MoveReason, cx: &mut Context) {
        if let Some(placement) = &mut self.state {
            log(
                cx,
                format_args!("transferring leadership to node {to}, {reason}"),
            );
            placement.announce(Some(to), reason, cx);
            let reporter = placement.reporters.entry(to).or_default();
            reporter.backoff.start(cx);
            reporter.ready_reports = 0;
        }
    }

    /// Announces the transfer that an operator has requested, unless the engine will refuse its
    /// target.
    pub(crate) fn record_operator_transfer(
        &mut self,
        to: Option<NodeId>,
        effective: &Membership,
        cx: &mut Context,
    ) {
        if let Some(placement) = &mut self.state
            && to.is_none_or(|to| to != cx.identity.node && effective.is_voter(to))
        {
            placement.announce(to, MoveReason::Operator, cx);
        }
    }
}
