//! What hosts send each other on the channel of partitions: a version byte and a [`Head`] in the frame's head, a request or its answer in
//! the body.

use bytes::Bytes;
use consensus_api::{Frame, GroupId, Lane, NodeId, Payload};
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// Frames of another version are dropped.
const VERSION: u8 = 1;

/// One run of a host's partitions: the entry of the map's log that recorded its start. So a later one is higher.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Life(pub(crate) u64);

/// Names a call among all that its host ever makes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct CallId {
    pub(crate) life: Life,
    pub(crate) number: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Kind {
    /// Asks for the [`Presence`] of the group.
    Probe(GroupId),
    /// Asks for the host's map, if its epoch is higher.
    Map {
        newer_than: u64,
    },
    Query(GroupId),
    /// Only the life `to` may carry it out, because only that one remembers whether it has.
    Command {
        group: GroupId,
        to: Life,
    },
}

impl Kind {
    pub(crate) const fn lane(self) -> Lane {
        if matches!(self, Self::Probe(_)) { Lane::Control } else { Lane::Data }
    }

    pub(crate) const fn is_command(self) -> bool {
        matches!(self, Self::Command { .. })
    }
}

/// What a host has of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Presence {
    pub(crate) runs: bool,
    /// Its replica has applied an entry.
    pub(crate) has_begun: bool,
    /// The log by which the group knows this host, if its replica runs on another.
    pub(crate) lacks_log: Option<u128>,
    /// The epoch of the map by which it last started and removed replicas. It will never act on an older one.
    pub(crate) kept: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Head {
    Call {
        id: CallId,
        /// The caller waits for no call to this host with a lower number.
        floor: u64,
        kind: Kind,
    },
    Answer {
        id: CallId,
        /// The life that answers.
        life: Life,
        /// The leader of the group, as a hint for the next call.
        leader: Option<NodeId>,
        outcome: Result<(), Error>,
    },
}

impl Head {
    pub(crate) fn frame(&self, body: Bytes) -> Frame {
        let head =
            postcard::to_extend(self, vec![VERSION]).expect("a head has a byte form, and a vector has room");
        Frame { head: head.into(), body }
    }

    pub(crate) fn of(frame: &Frame) -> Option<Self> {
        (frame.head.first() == Some(&VERSION)).then(|| Self::decode(frame.head.slice(1..)).ok())?
    }
}
