//! [`Message`]: the messages between members, and their encoding.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{
    DurableState, Generation, Index, Lane, LostTail, MessageError, Wire as _, wire,
};

use crate::quorum::Quorums;

/// The id of a quorum read, unique within one incarnation of the reader. The response repeats the
/// id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct PollRound(pub u64);

/// The slots `first..=last` in which a proposer has seen a quorum accept its ballot's values. Empty
/// if `last` is zero.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct Won {
    /// The first chosen slot.
    pub first: Index,
    /// The last chosen slot.
    pub last: Index,
}

/// A leaderless Paxos message from one member to another.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Message {
    /// The ballot of the message. Zero if the message belongs to no ballot.
    pub ballot: Generation,
    /// The sender's quorum sizes. A member with different sizes ignores the message.
    pub quorums: Quorums,
    /// The kind of message and its fields.
    pub body: Body,
}

/// The kinds of leaderless Paxos message.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Body {
    /// Phase 1 request: asks for a promise, and for the ballot accepted in one slot.
    Prepare {
        /// The slot to report.
        slot: Index,
    },
    /// Phase 1 response to [`Prepare`](Self::Prepare): the ballot is durably promised for every
    /// slot that is not known to be chosen.
    Promise {
        /// The slot of the request.
        slot: Index,
        /// The ballot at which the sender accepted a value in `slot`, or zero.
        accepted: Generation,
        /// The highest slot in which the sender has accepted a value.
        last: Index,
    },
    /// A [`Promise`](Self::Promise) of a member that may have lost acknowledged values.
    TornPromise {
        /// The slot of the request.
        slot: Index,
        /// The ballot of the value that the sender still has in `slot`, or zero.
        accepted: Generation,
        /// The highest slot in which the sender still has a value.
        last: Index,
        /// The values that the sender may have lost.
        tail: LostTail,
    },
    /// Rejects a request, because the sender has promised a higher ballot.
    Nack {
        /// The ballot that the sender has promised.
        promised: Generation,
    },
    /// Requests an accepted value that a promise has reported.
    Fetch {
        /// The slot of the value.
        slot: Index,
        /// The ballot at which the value was accepted.
        accepted: Generation,
    },
    /// Response to [`Fetch`](Self::Fetch). The value is the attached entry.
    Value {
        /// The slot of the request.
        slot: Index,
    },
    /// Phase 2 request: asks the receiver to accept the attached entry.
    Accept {
        /// The slots in which this ballot's earlier proposals were chosen.
        won: Won,
    },
    /// Phase 2 response to [`Accept`](Self::Accept): the slot durably holds this ballot's proposal.
    Accepted {
        /// The accepted slot.
        slot: Index,
    },
    /// Announces that a quorum has accepted this ballot's proposals.
    Chosen {
        /// The chosen slots.
        won: Won,
    },
    /// Quorum read request: asks for the highest accepted slot.
    Poll {
        /// The id of the quorum read.
        round: PollRound,
    },
    /// Quorum read response to [`Poll`](Self::Poll).
    Polled {
        /// The id from the request.
        round: PollRound,
        /// The highest slot that the sender has accepted or knows to be chosen.
        last: Index,
        /// The sender's commit index.
        commit: Index,
    },
    /// A [`Polled`](Self::Polled) of a member that may have lost acknowledged values.
    TornPolled {
        /// The id from the request.
        round: PollRound,
        /// The highest slot in which the sender still has a value, or that it knows to be chosen.
        last: Index,
        /// The sender's commit index.
        commit: Index,
        /// The values that the sender may have lost.
        tail: LostTail,
    },
    /// Announces the sender's commit index.
    Status {
        /// The sender's commit index. The sender knows the memberships up to it durably.
        commit: Index,
    },
    /// Catch-up request for chosen entries.
    Ask {
        /// The first requested slot.
        from: Index,
    },
    /// Catch-up response to [`Ask`](Self::Ask): the attached entries are chosen. The message
    /// carries the ballot of the entries.
    Learn {
        /// The sender's commit index.
        commit: Index,
    },
}

impl Body {
    /// Returns the lost tail that the message carries, if any.
    pub(super) const fn lost_tail(&self) -> Option<LostTail> {
        match self {
            Self::TornPromise { tail, .. } | Self::TornPolled { tail, .. } => Some(*tail),
            _ => None,
        }
    }
}

impl quorate_consensus_api::Message for Message {
    fn lane(&self) -> Lane {
        match self.body {
            Body::Accept { .. } | Body::Value { .. } | Body::Learn { .. } => Lane::Data,
            _ => Lane::Control,
        }
    }

    #[inline]
    fn asserts(&self) -> Option<DurableState> {
        match self.body {
            Body::Accepted { slot } => Some(DurableState::new(self.ballot, slot)),
            Body::Prepare { .. } | Body::Promise { .. } | Body::TornPromise { .. } => {
                Some(DurableState::new(self.ballot, Index::ZERO))
            }
            _ => None,
        }
    }

    fn encode(&self, out: &mut BytesMut) {
        self.put(out);
    }

    fn decode(bytes: Bytes) -> Result<Self, MessageError> {
        Self::take_all(bytes)
    }
}

wire!(PollRound { 0 });
wire!(Won { first, last });
wire!(Message { ballot, quorums } Body {
    1 => Prepare { slot },
    2 => Promise { slot, accepted, last },
    3 => Nack { promised },
    4 => Fetch { slot, accepted },
    5 => Value { slot },
    6 => Accept { won },
    7 => Accepted { slot },
    8 => Chosen { won },
    9 => Poll { round },
    10 => Polled { round, last, commit },
    11 => Status { commit },
    12 => Ask { from },
    13 => Learn { commit },
    14 => TornPromise { slot, accepted, last, tail },
    15 => TornPolled { round, last, commit, tail },
});
