//! [`Placement`]: moves leadership to the preferred voter, by zone, priority and write latency.
//!
//! A member with placement options reports to its leader in each round. The leader needs no options
//! of its own. It decides when a report arrives, and transfers leadership only to the sender, which
//! was therefore alive a moment ago.
//!
//! Placement sets no timer. Its rounds run when heartbeats advance the replica, so a quiescent
//! group has no rounds.
//!
//! Three rules prevent loops:
//!
//! * All leaders see the same order of ranks, and the engine's own priority is the first part of a
//!   rank.
//! * A member that would transfer leadership away, because of an impairment or a shutdown, reports
//!   that it cannot lead.
//! * A member that loses leadership for any other cause than placement or an operator reports that
//!   it cannot lead, for a growing backoff.

mod leader;
mod measurements;

use std::collections::BTreeMap;

use quorate_consensus_api::{Engine, Entry, Generation, NodeId, Time};

use crate::config::{LeaderPlacement, NodeConfig};
use crate::context::rounds::{rounds, timeouts};
use crate::context::{Activity, Context};
use crate::leadership::placement::leader::Reporter;
use crate::leadership::placement::measurements::Measurements;
use crate::leadership::ranking::{Ranking, own_rank};
use crate::leadership::succession::{LeadershipBackoff, STABLE_TIMEOUTS, log};
use crate::message::peer_message::{ClockMessage, PeerMessage};
use crate::message::placement::{PlacementMessage, PlacementReport};
use crate::placement_status::{LeaderMove, MoveReason, PlacementStatus};

/// Leader placement: the moves of leadership to the preferred voter.
#[derive(Debug)]
pub(crate) struct Placement {
    /// Set on a member with placement options, and on a leader that has received a report.
    state: Option<Box<PlacementState>>,
}

/// The state of a member that takes part in placement.
#[derive(Default, Debug)]
struct PlacementState {
    status: PlacementStatus,
    /// Number of changes of `status`.
    changes: u64,
    /// The current leadership, while a leader is known.
    term: Option<Term>,
    /// The transfer that a leader has announced, until its outcome is known.
    transfer: Option<Transfer>,
    /// The time of the next round.
    round_at: Time,
    /// The backoff after this member lost leadership.
    backoff: LeadershipBackoff,
    /// Whether this node is shutting down, and so reports that it cannot lead.
    is_stopping: bool,
    /// Set if this member places by latency.
    measurements: Option<Measurements>,
    /// The members that have reported to this node.
    reporters: BTreeMap<NodeId, Reporter>,
    /// The time until which this leader must not quiesce, because a voter with a higher rank is
    /// ready.
    awake_until: Time,
}

/// A generation with a known leader.
#[derive(Clone, Copy, Debug)]
struct Term {
    generation: Generation,
    leader: NodeId,
    /// The time at which this node learned of the leader.
    since: Time,
}

/// A transfer that the leader `from` began in `generation`.
#[derive(Clone, Copy, Debug)]
struct Transfer {
    generation: Generation,
    from: NodeId,
    to: Option<NodeId>,
    reason: MoveReason,
    /// The time after which a new leader is no longer attributed to this transfer.
    deadline: Time,
}

impl PlacementState {
    /// Returns the state for a member with placement options. `can_transfer` says whether the
    /// engine transfers leadership. If not, there is no placement.
    fn of(config: &NodeConfig, can_transfer: bool) -> Option<Box<Self>> {
        if !can_transfer || !config.has_placement() {
            return None;
        }
        let mut placement = Box::<Self>::default();
        if config.leader_placement == LeaderPlacement::Latency {
            placement.measurements = Some(Measurements::default());
        }
        Some(placement)
    }

    /// Records the round trip of a clock query.
    fn clock_message_received(&mut self, from: NodeId, message: ClockMessage, cx: &Context) {
        if let Some(measurements) = &mut self.measurements
            && let ClockMessage::Reading {
                incarnation, asked, ..
            } = message
            && incarnation == cx.identity.incarnation
            && asked <= cx.now
        {
            measurements.record_round_trip(from, cx.now.since(asked));
        }
    }

    fn set_status(&mut self, status: PlacementStatus) {
        self.changes += u64::from(self.status != status);
        self.status = status;
    }

    /// Records a move, unless a later move is known.
    fn record_move(&mut self, moved: LeaderMove, cx: &Context) {
        if self
            .status
            .last_move
            .is_some_and(|known| known.generation >= moved.generation)
        {
            return;
        }
        self.set_status(PlacementStatus {
            last_move: Some(moved),
            ..self.status
        });
        if let Some(reporter) = self.reporters.get_mut(&moved.to) {
            reporter.backoff = LeadershipBackoff::default();
        }
        if moved.generation == cx.engine_status.generation {
            log(cx, format_args!("leadership moved {moved}"));
        }
    }

    /// Follows the engine's leadership: ends the previous term, and completes an announced
    /// transfer.
    fn observe_leader(&mut self, cx: &Context) {
        let generation = cx.engine_status.generation;
        let leader = cx.engine_status.leader;
        self.transfer.take_if(|transfer| cx.now > transfer.deadline);
        if self.term.map(|term| (term.generation, term.leader))
            != leader.map(|leader| (generation, leader))
        {
            let next = leader.map(|leader| Term {
                generation,
                leader,
                since: cx.now,
            });
            let led = std::mem::replace(&mut self.term, next)
                .filter(|term| term.leader == cx.identity.node);
            if led.is_some_and(|led| cx.now.since(led.since) >= timeouts(STABLE_TIMEOUTS, cx)) {
                self.backoff = LeadershipBackoff::default();
            }
            if led.is_some() && self.transfer.is_none() {
                self.backoff.start(cx);
            }
            for reporter in self.reporters.values_mut() {
                reporter.expire();
            }
            self.set_status(PlacementStatus {
                reason: None,
                ..self.status
            });
            self.round_at = Time::ZERO;
            self.awake_until = Time::ZERO;
        }
        if let Some(to) = leader
            && let Some(transfer) = self
                .transfer
                .take_if(|transfer| transfer.generation < generation)
            && to != transfer.from
            && transfer.to.is_none_or(|target| target == to)
        {
            self.record_move(
                LeaderMove {
                    from: transfer.from,
                    to,
                    generation,
                    reason: transfer.reason,
                },
                cx,
            );
        }
    }
}

impl Placement {
    /// Returns the placement of a member. `can_transfer` says whether the engine transfers
    /// leadership.
    pub(crate) fn new(config: &NodeConfig, can_transfer: bool) -> Self {
        Self {
            state: PlacementState::of(config, can_transfer),
        }
    }

    /// Returns the status, if this node takes part in placement.
    pub(crate) fn status(&self) -> Option<PlacementStatus> {
        self.state.as_ref().map(|placement| placement.status)
    }

    /// Returns a number that changes whenever [`status`](Self::status) changes.
    pub(crate) fn changes(&self) -> u64 {
        self.state
            .as_ref()
            .map_or(0, |placement| placement.changes + 1)
    }

    /// Returns whether this leader is about to move leadership, and so must not quiesce.
    pub(crate) fn is_moving(&self, now: Time) -> bool {
        self.state
            .as_ref()
            .is_some_and(|placement| now < placement.awake_until)
    }

    /// Records that this node is shutting down.
    pub(crate) fn stop(&mut self) {
        if let Some(placement) = &mut self.state {
            placement.is_stopping = true;
        }
    }

    /// Records the round trip of a clock query.
    pub(crate) fn clock_message_received(
        &mut self,
        from: NodeId,
        message: ClockMessage,
        cx: &Context,
    ) {
        if let Some(placement) = &mut self.state {
            placement.clock_message_received(from, message, cx);
        }
    }

    /// Counts the commands of an entry that this leader accepts.
    #[inline]
    pub(crate) fn count_writes(&mut self, entry: &Entry) {
        if let Some(PlacementState {
            measurements: Some(measurements),
            ..
        }) = self.state.as_deref_mut()
        {
            measurements.record_writes(entry.proposal.node, entry.count);
        }
    }

    /// Follows changes of leadership. Returns whether a round is due.
    #[inline]
    pub(crate) fn advance(&mut self, cx: &Context) -> bool {
        let Some(placement) = &mut self.state else {
            return false;
        };
        placement.observe_leader(cx);
        if placement.term.is_none() {
            return false;
        }
        if !cx.leads() && !cx.config.has_placement() {
            self.state = None;
            return false;
        }
        cx.now >= placement.round_at && cx.activity == Activity::Awake
    }

    /// Measures the round trips, and sends a follower's report or updates a leader's reason.
    #[cold]
    pub(crate) fn run_round(
        &mut self,
        is_impaired: bool,
        mut ranking: Ranking,
        engine: &impl Engine,
        cx: &mut Context,
    ) {
        let Some(placement) = &mut self.state else {
            return;
        };
        let members = engine.membership();
        let me = cx.identity.node;
        placement.round_at = cx.now + rounds(1, cx);
        placement
            .reporters
            .retain(|node, _| members.contains(*node));
        if let Some(measurements) = &mut placement.measurements {
            measurements.begin_round(members, me);
            let query = ClockMessage::Query {
                incarnation: cx.identity.incarnation,
                asked: cx.now,
            };
            // A learner is no candidate, so its round trips are measured from the voters only.
            for node in members
                .members()
                .filter(|node| *node != me && members.is_voter(me))
            {
                cx.send(node, PeerMessage::Clocks(query));
            }
        }
        if cx.leads() {
            return placement.update_reason(&mut ranking, engine, cx);
        }
        if let Some(term) = placement.term {
            let round_trips = placement
                .measurements
                .as_ref()
                .map_or_default(Measurements::median_round_trips);
            let report = PlacementReport {
                rank: own_rank(engine, cx),
                can_lead: !placement.is_stopping
                    && cx.now >= placement.backoff.until
                    && !is_impaired,
                round_trips,
            };
            let message = PlacementMessage::Report {
                generation: term.generation,
                report,
                last_move: placement.status.last_move,
            };
            cx.send(term.leader, PeerMessage::Placement(message));
        }
    }

    /// Handles the response of `from` to a report, if `from` leads `generation`.
    pub(crate) fn status_received(
        &mut self,
        from: NodeId,
        generation: Generation,
        status: PlacementStatus,
        cx: &Context,
    ) {
        let Some(placement) = &mut self.state else {
            return;
        };
        placement.observe_leader(cx);
        if placement
            .term
            .is_some_and(|term| (term.generation, term.leader) == (generation, from))
        {
            if let Some(moved) = status.last_move {
                placement.record_move(moved, cx);
            }
            placement.set_status(PlacementStatus {
                reason: status.reason,
                ..placement.status
            });
        }
    }

    /// Records the transfer that the leader `from` has announced.
    pub(crate) fn transfer_announced(
        &mut self,
        from: NodeId,
        generation: Generation,
        to: Option<NodeId>,
        reason: MoveReason,
        cx: &Context,
    ) {
        // The message may arrive just after the election that it causes.
        if let Some(placement) = &mut self.state
            && generation.round.saturating_add(1) >= cx.engine_status.generation.round
        {
            let deadline = cx.now + cx.config.election_timeout_max;
            placement.transfer = Some(Transfer {
                generation,
                from,
                to,
                reason,
                deadline,
            });
        }
    }
}
