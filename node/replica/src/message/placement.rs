//! [`PlacementMessage`]: the messages of leader placement, and their encoding.
//!
//! Earlier versions cannot decode these messages. So a member reports only to a leader whose version message shows that it supports
//! placement, and a leader writes only to members that report.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use consensus_api::{Generation, MessageError, NodeId, Time};

use crate::placement_status::{LeaderMove, MoveReason, PlacementReason, PlacementStatus};

/// A message between the leader of `generation` and a member that has placement options.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum PlacementMessage {
    /// A member's periodic report. `last_move` informs a leader that missed the `Transfer`.
    Report { generation: Generation, report: Report, last_move: Option<LeaderMove> },
    /// The leader's response to a report.
    Status { generation: Generation, status: PlacementStatus },
    /// The leader has begun a transfer to `to`, or to a member that its engine chooses.
    Transfer { generation: Generation, to: Option<NodeId>, reason: MoveReason },
}

/// The facts about a member that the leader needs for placement.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Report {
    pub(crate) rank: Rank,
    /// Whether the member knows no reason against its leadership.
    pub(crate) can_lead: bool,
    /// The member's median round trips to other members. Empty unless the member places by latency.
    pub(crate) round_trips: BTreeMap<NodeId, Duration>,
}

/// A member's preference as a leader. Ranks are compared field by field.
///
/// Each member derives its rank from its own options. So all leaders see the same order, even if their options differ.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct Rank {
    /// The engine's own priority. It comes first, because the engine would undo a move to a lower value.
    pub(crate) engine_priority: u8,
    pub(crate) is_in_preferred_zone: bool,
    pub(crate) priority: u8,
}

impl PlacementMessage {
    pub(crate) const fn kind(&self) -> u8 {
        match self {
            Self::Report { .. } => 21,
            Self::Status { .. } | Self::Transfer { .. } => 22,
        }
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::Report { generation, report: Report { rank, can_lead, round_trips }, last_move } => {
                generation.encode(out);
                let Rank { engine_priority, is_in_preferred_zone, priority } = *rank;
                out.put_slice(&[engine_priority, is_in_preferred_zone.into(), priority, u8::from(*can_lead)]);
                put_move(out, *last_move);
                out.put_u32_le(round_trips.len() as u32);
                for (node, round_trip) in round_trips {
                    out.put_u64_le(node.0);
                    put_duration(out, *round_trip);
                }
            }
            Self::Status { generation, status } => {
                generation.encode(out);
                out.put_u8(1);
                status.encode(out);
            }
            Self::Transfer { generation, to, reason } => {
                generation.encode(out);
                out.put_u8(2);
                out.put_u8(to.is_some().into());
                out.put_u64_le(to.map_or(0, |to| to.0));
                put_move_reason(out, *reason);
            }
        }
    }

    /// Decodes a message of kind 21.
    pub(crate) fn decode_report(from: &mut Bytes) -> Result<Self, MessageError> {
        let generation = Generation::decode(from)?;
        let rank = Rank {
            engine_priority: from.try_get_u8()?,
            is_in_preferred_zone: from.try_get_u8()? != 0,
            priority: from.try_get_u8()?,
        };
        let (can_lead, last_move) = (from.try_get_u8()? != 0, get_move(from)?);
        let mut round_trips = BTreeMap::new();
        for _ in 0..from.try_get_u32_le()? {
            round_trips.insert(NodeId(from.try_get_u64_le()?), get_duration(from)?);
        }
        Ok(Self::Report { generation, report: Report { rank, can_lead, round_trips }, last_move })
    }

    /// Decodes a message of kind 22.
    pub(crate) fn decode_from_leader(from: &mut Bytes) -> Result<Self, MessageError> {
        let generation = Generation::decode(from)?;
        match from.try_get_u8()? {
            1 => Ok(Self::Status { generation, status: PlacementStatus::decode(from)? }),
            2 => {
                let (has_target, to) = (from.try_get_u8()? != 0, NodeId(from.try_get_u64_le()?));
                Ok(Self::Transfer {
                    generation,
                    to: has_target.then_some(to),
                    reason: get_move_reason(from)?,
                })
            }
            _ => Err(MessageError("an unknown placement message")),
        }
    }
}

#[doc(hidden)]
impl PlacementStatus {
    /// Appends the encoding that members and clients share.
    pub fn encode(&self, out: &mut BytesMut) {
        match self.reason {
            None => out.put_u8(0),
            Some(PlacementReason::Elected) => out.put_u8(1),
            Some(PlacementReason::Zone) => out.put_u8(2),
            Some(PlacementReason::Priority) => out.put_u8(3),
            Some(PlacementReason::Latency { estimate }) => {
                out.put_u8(4);
                put_duration(out, estimate);
            }
            Some(PlacementReason::Operator) => out.put_u8(5),
            Some(PlacementReason::Waiting { node }) => {
                out.put_u8(6);
                out.put_u64_le(node.0);
            }
        }
        put_move(out, self.last_move);
    }

    /// Decodes the result of [`encode`](Self::encode).
    pub fn decode(from: &mut Bytes) -> Result<Self, MessageError> {
        let reason = match from.try_get_u8()? {
            0 => None,
            1 => Some(PlacementReason::Elected),
            2 => Some(PlacementReason::Zone),
            3 => Some(PlacementReason::Priority),
            4 => Some(PlacementReason::Latency { estimate: get_duration(from)? }),
            5 => Some(PlacementReason::Operator),
            6 => Some(PlacementReason::Waiting { node: NodeId(from.try_get_u64_le()?) }),
            _ => return Err(MessageError("an unknown reason for a placement")),
        };
        Ok(Self { reason, last_move: get_move(from)? })
    }
}

fn put_move(out: &mut BytesMut, last_move: Option<LeaderMove>) {
    out.put_u8(last_move.is_some().into());
    if let Some(LeaderMove { from, to, generation, reason }) = last_move {
        out.put_u64_le(from.0);
        out.put_u64_le(to.0);
        generation.encode(out);
        put_move_reason(out, reason);
    }
}

fn get_move(bytes: &mut Bytes) -> Result<Option<LeaderMove>, MessageError> {
    if bytes.try_get_u8()? == 0 {
        return Ok(None);
    }
    let (from, to) = (NodeId(bytes.try_get_u64_le()?), NodeId(bytes.try_get_u64_le()?));
    Ok(Some(LeaderMove { from, to, generation: Generation::decode(bytes)?, reason: get_move_reason(bytes)? }))
}

fn put_move_reason(out: &mut BytesMut, reason: MoveReason) {
    match reason {
        MoveReason::Zone => out.put_u8(2),
        MoveReason::Priority => out.put_u8(3),
        MoveReason::Latency { before, after } => {
            out.put_u8(4);
            put_duration(out, before);
            put_duration(out, after);
        }
        MoveReason::Operator => out.put_u8(5),
    }
}

fn get_move_reason(from: &mut Bytes) -> Result<MoveReason, MessageError> {
    match from.try_get_u8()? {
        2 => Ok(MoveReason::Zone),
        3 => Ok(MoveReason::Priority),
        4 => Ok(MoveReason::Latency { before: get_duration(from)?, after: get_duration(from)? }),
        5 => Ok(MoveReason::Operator),
        _ => Err(MessageError("an unknown reason for a leadership transfer")),
    }
}

/// Appends a duration in nanoseconds, saturating at `u64::MAX`.
fn put_duration(out: &mut BytesMut, duration: Duration) {
    out.put_u64_le((Time::ZERO + duration).0);
}

fn get_duration(from: &mut Bytes) -> Result<Duration, MessageError> {
    Ok(Duration::from_nanos(from.try_get_u64_le()?))
}
