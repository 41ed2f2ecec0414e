//! The RPC messages between hosts. A frame's head holds a version byte and a [`Head`]; its body
//! holds a request or a response.

use bytes::Bytes;
use quorate_consensus_api::{Frame, GroupId, Lane, NodeId, Payload};
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// Frames of another version are dropped.
const VERSION: u8 = 1;

/// The identity of one run of a host's partitions.
///
/// In a call, it identifies the caller's run. In a response, it identifies the record of that
/// caller's commands on the responding host. It is random.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
#[serde(rename = "Life")]
pub(crate) struct Incarnation(pub(crate) u64);

impl Incarnation {
    /// The bit that a host of 0.1.3 requires in the incarnations of other hosts.
    const RANDOM: u64 = 1 << 63;

    pub(crate) const fn random(number: u64) -> Self {
        Self(number | Self::RANDOM)
    }
}

/// The id of a call, unique among all calls that its host ever makes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct CallId {
    #[serde(rename = "life")]
    pub(crate) incarnation: Incarnation,
    pub(crate) number: u64,
}

/// The operation that a call requests. Add new variants at the end: a host drops a frame with an
/// unknown variant.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Kind {
    /// Requests the [`Presence`] of the group.
    Probe(GroupId),
    /// Requests the host's map, if its epoch is above `newer_than`.
    Map {
        newer_than: u64,
    },
    Query(GroupId),
    /// A command. Only the incarnation `to` may execute it, because only that incarnation can
    /// detect a duplicate.
    Command {
        group: GroupId,
        to: Incarnation,
    },
    /// The [`Procedure`](crate::rpc::procedure::Procedure) with this id.
    Procedure(u16),
}

impl Kind {
    pub(crate) const fn lane(self) -> Lane {
        if matches!(self, Self::Probe(_)) {
            Lane::Control
        } else {
            Lane::Data
        }
    }

    pub(crate) const fn is_command(self) -> bool {
        matches!(self, Self::Command { .. })
    }
}

/// The state of a group's replica on one host.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Presence {
    /// True if the host runs a replica of the group.
    pub(crate) runs: bool,
    /// True if the replica has applied an entry.
    pub(crate) has_begun: bool,
    /// The `StoreId` that the group has recorded for this host, if the replica runs on a different
    /// log.
    pub(crate) lacks_log: Option<u128>,
    /// The epoch of the last map by which the host started and removed replicas. The host never
    /// acts on an older map.
    #[serde(rename = "kept")]
    pub(crate) applied_epoch: u64,
}

/// The header of an RPC frame.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Head {
    Call {
        id: CallId,
        /// The lowest call number for which the caller still awaits a response from this host.
        floor: u64,
        kind: Kind,
    },
    #[serde(rename = "Answer")]
    Response {
        id: CallId,
        /// The incarnation that responds.
        #[serde(rename = "life")]
        incarnation: Incarnation,
        /// The leader of the group, as a hint for the next call.
        leader: Option<NodeId>,
        outcome: Result<(), Error>,
    },
}

impl Head {
    pub(crate) fn frame(&self, body: Bytes) -> Frame {
        let head = postcard::to_extend(self, vec![VERSION])
            .expect("encoding a head into a vector cannot fail");
        Frame {
            head: head.into(),
            body,
        }
    }

    /// Decodes the head of `frame`. Returns `None` for another version, and for an unknown head.
    pub(crate) fn of(frame: &Frame) -> Option<Self> {
        if frame.head.first() != Some(&VERSION) {
            return None;
        }
        Self::decode(frame.head.slice(1..)).ok()
    }
}
