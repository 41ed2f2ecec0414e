//! [`PlacementMessage`]: the messages of leader placement, and their encoding.
//!
//! A leader writes only to members that report.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::internal::{Encoding, Flag, Map, Optional, Padded, Plain, Variants};
use quorate_consensus_api::{Generation, MessageError, NodeId, Time, Wire, wire};

use crate::placement_status::{LeaderMove, MoveReason, PlacementReason, PlacementStatus};

/// The kind of the peer message that holds a [`PlacementMessage::Report`].
pub(crate) const REPORT: u8 = 21;
/// The kind of the peer messages that hold the leader's placement messages.
pub(crate) const FROM_LEADER: u8 = 22;

// The byte after the generation in a message from the leader.
const STATUS: u8 = 1;
const TRANSFER: u8 = 2;

/// A message between the leader of `generation` and a member that has placement options.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum PlacementMessage {
    /// A member's periodic report. `last_move` informs a leader that missed the `Transfer`.
    Report {
        generation: Generation,
        report: PlacementReport,
        last_move: Option<LeaderMove>,
    },
    /// The leader's response to a report.
    Status {
        generation: Generation,
        status: PlacementStatus,
    },
    /// The leader has begun a transfer to `to`, or to a member that its engine chooses.
    Transfer {
        generation: Generation,
        to: Option<NodeId>,
        reason: MoveReason,
    },
}

/// The facts about a member that the leader needs for placement.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct PlacementReport {
    pub(crate) rank: Rank,
    /// Whether the member knows no reason against its leadership.
    pub(crate) can_lead: bool,
    /// The member's median round trips to other members. Empty unless the member places by latency.
    pub(crate) round_trips: BTreeMap<NodeId, Duration>,
}

/// A member's preference as a leader. Ranks are compared field by field.
///
/// Each member derives its rank from its own options. So all leaders see the same order, even if
/// their options differ.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct Rank {
    /// The engine's own priority. It comes first, because the engine would undo a move to a lower
    /// value.
    pub(crate) engine_priority: u8,
    pub(crate) is_in_preferred_zone: bool,
    pub(crate) priority: u8,
}

impl Variants for PlacementMessage {
    fn put_fields(&self, out: &mut BytesMut) -> u8 {
        match self {
            Self::Report {
                generation,
                report,
                last_move,
            } => {
                generation.put(out);
                report.rank.put(out);
                report.can_lead.put(out);
                <Optional>::put(last_move, out);
                RoundTrips::put(&report.round_trips, out);
                REPORT
            }
            Self::Status { generation, status } => {
                generation.put(out);
                STATUS.put(out);
                status.put(out);
                FROM_LEADER
            }
            Self::Transfer {
                generation,
                to,
                reason,
            } => {
                generation.put(out);
                TRANSFER.put(out);
                Padded::put(to, out);
                reason.put(out);
                FROM_LEADER
            }
        }
    }

    fn take_fields(kind: u8, from: &mut Bytes) -> Result<Self, MessageError> {
        let generation = Generation::take(from)?;
        if kind == REPORT {
            let rank = Rank::take(from)?;
            let can_lead = Flag::take(from)?;
            let last_move = <Optional>::take(from)?;
            let round_trips = RoundTrips::take(from)?;
            return Ok(Self::Report {
                generation,
                report: PlacementReport {
                    rank,
                    can_lead,
                    round_trips,
                },
                last_move,
            });
        }
        match u8::take(from)? {
            STATUS => Ok(Self::Status {
                generation,
                status: Wire::take(from)?,
            }),
            TRANSFER => Ok(Self::Transfer {
                generation,
                to: Padded::take(from)?,
                reason: Wire::take(from)?,
            }),
            _ => Err(MessageError("an unknown placement message")),
        }
    }
}

wire!(Rank { engine_priority, is_in_preferred_zone as Flag, priority });
wire!(PlacementStatus { reason as OptionalReason, last_move as Optional });
wire!(LeaderMove {
    from,
    to,
    generation,
    reason
});

wire!(enum PlacementReason {
    1 => Elected {},
    2 => Zone {},
    3 => Priority {},
    4 => Latency { estimate as Nanoseconds },
    5 => Operator {},
    6 => Waiting { node },
});

wire!(enum MoveReason {
    2 => Zone {},
    3 => Priority {},
    4 => Latency { before as Nanoseconds, after as Nanoseconds },
    5 => Operator {},
});

/// The encoding of [`PlacementReport::round_trips`].
type RoundTrips = Map<Plain, Nanoseconds>;

/// A [`PlacementReason`], or the kind 0 if there is none.
struct OptionalReason;

impl Encoding<Option<PlacementReason>> for OptionalReason {
    fn put(reason: &Option<PlacementReason>, out: &mut BytesMut) {
        match reason {
            Some(reason) => reason.put(out),
            None => 0_u8.put(out),
        }
    }

    fn take(from: &mut Bytes) -> Result<Option<PlacementReason>, MessageError> {
        match u8::take(from)? {
            0 => Ok(None),
            kind => Ok(Some(PlacementReason::take_fields(kind, from)?)),
        }
    }
}

/// A duration in nanoseconds (`u64`). A longer duration is encoded as `u64::MAX`.
struct Nanoseconds;

impl Encoding<Duration> for Nanoseconds {
    fn put(duration: &Duration, out: &mut BytesMut) {
        (Time::ZERO + *duration).put(out);
    }

    fn take(from: &mut Bytes) -> Result<Duration, MessageError> {
        Ok(Duration::from_nanos(u64::take(from)?))
    }
}
