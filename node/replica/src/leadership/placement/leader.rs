//! The leader's side of placement: it records the members' reports, and begins the transfers.
//!
//! *Placement* moves leadership to the preferred voter. A voter's *rank* is its preference as the
//! leader, from its priorities and its zone. Members report to the leader once per *round*, which
//! is half an election timeout.

use quorate_consensus_api::{Engine, NodeId, Time};

use crate::context::Context;
use crate::context::rounds::{rounds, timeouts};
use crate::leadership::placement::{PlacementState, Transfer};
use crate::leadership::ranking::{self as decision, Candidate};
use crate::leadership::succession::{LeadershipBackoff, REPORT_ROUNDS, log};
use crate::message::peer_message::PeerMessage;
use crate::message::placement::{PlacementMessage, PlacementReport, Rank};
use crate::placement_status::{LeaderMove, MoveReason, PlacementReason, PlacementStatus};
use crate::replica::Replica;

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
    /// See [`Candidate::ready_reports`].
    ready_reports: u32,
    /// See [`Candidate::gain_reports`].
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
    /// Returns this leader and the voters with a current report, as candidates.
    ///
    /// The leader's estimate uses its shortest round trips, and the other estimates use medians. So
    /// neither noise nor the queues of a loaded leader appear as a gain.
    fn candidates(
        &self,
        rank: Rank,
        engine: &impl Engine,
        cx: &Context,
    ) -> (Candidate, Vec<Candidate>) {
        let me = cx.identity.node;
        let measurements = self.measurements.as_ref();
        let voters = engine.membership().voters();
        let quorum = engine.commit_quorum();
        let writers = measurements
            .map(|measurements| measurements.writers(me))
            .unwrap_or_default();
        let others = voters.iter().filter_map(|&node| {
            let reporter = self
                .reporters
                .get(&node)
                .filter(|reporter| cx.now < reporter.expires_at)?;
            let Reporter {
                ref report,
                ready_reports,
                gain_reports,
                ..
            } = *reporter;
            let latency = decision::write_latency(node, voters, quorum, &writers, |to| {
                report.round_trips.get(&to).copied()
            });
            Some(Candidate {
                node,
                rank: report.rank,
                latency,
                ready_reports,
                gain_reports,
            })
        });
        let latency = decision::write_latency(me, voters, quorum, &writers, |to| {
            measurements?.shortest_round_trip(to)
        });
        (
            Candidate {
                node: me,
                rank,
                latency,
                ready_reports: 0,
                gain_reports: 0,
            },
            others.collect(),
        )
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

    /// Recomputes the reason why this leader keeps leadership.
    pub(super) fn update_reason(&mut self, rank: Rank, engine: &impl Engine, cx: &Context) {
        let (leader, others) = self.candidates(rank, engine, cx);
        let reason = match decision::preferred(&leader, others.iter()) {
            _ if self.is_suspended(cx) => PlacementReason::Operator,
            Some((best, _)) => PlacementReason::Waiting { node: best.node },
            None if rank.is_in_preferred_zone => PlacementReason::Zone,
            None if rank > Rank::default() => PlacementReason::Priority,
            None => match leader.latency {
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
        rank: Rank,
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
        if is_ready && report.rank > rank {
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
        let (leader, others) = self.candidates(rank, engine, cx);
        let latency = others
            .iter()
            .find(|other| other.node == from)
            .and_then(|other| other.latency);
        let has_gain = leader
            .latency
            .zip(latency)
            .is_some_and(|(before, after)| decision::has_gain(before, after));
        let counts = has_gain && self.moved_within(HOLD_OFF_TIMEOUTS, cx).is_none();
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
    pub(crate) fn announce(&mut self, to: Option<NodeId>, reason: MoveReason, cx: &mut Context) {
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

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Handles a report on the leader, and transfers leadership to the sender if it is the
    /// successor.
    pub(super) fn report_received(
        &mut self,
        from: NodeId,
        mut report: PlacementReport,
        last_move: Option<LeaderMove>,
    ) {
        let rank = self.rank();
        report.can_lead &= self.is_ready_successor(from);
        let Self {
            placement,
            engine,
            cx,
            ..
        } = self;
        if !engine.membership().contains(from) {
            return;
        }
        report
            .round_trips
            .retain(|node, _| engine.membership().contains(*node));
        let placement = placement.get_or_insert_default();
        placement.observe_leader(cx);
        let generation = cx.engine_status.generation;
        if let Some(moved) = last_move.filter(|moved| moved.generation <= generation) {
            placement.record_move(moved, cx);
        }
        placement.record_report(from, report, rank, engine, cx);
        placement.update_reason(rank, engine, cx);
        cx.send(
            from,
            PeerMessage::Placement(PlacementMessage::Status {
                generation,
                status: placement.status,
            }),
        );
        let (leader, others) = placement.candidates(rank, engine, cx);
        if let Some((to, reason)) = decision::successor(&leader, &others)
            && to == from
            && placement.transfer.is_none()
            && !self.members.admin.is_busy()
        {
            self.move_leadership(to, reason);
        }
    }

    /// Begins a leadership transfer to `to`, and announces it unless the engine refuses it.
    fn move_leadership(&mut self, to: NodeId, reason: MoveReason) {
        // After a refusal, the next report causes another attempt.
        if self.try_transfer(Some(to))
            && let Self {
                placement: Some(placement),
                cx,
                ..
            } = self
        {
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
}
