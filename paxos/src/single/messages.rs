//! [`Message`]: the messages between members, and their encoding.

use bytes::{Bytes, BytesMut};
use consensus_api::{DurableState, Generation, Index, Lane, MessageError, Wire as _, wire};

use crate::quorum::Quorums;

/// Numbers the polls that a member's reads wait for, within one incarnation. An answer repeats the number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct PollRound(pub u64);

/// Slots in which a quorum has accepted the values of one ballot, as its proposer has seen, `first ..= last`; none while `last` is zero.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub struct Won {
    /// The first of them.
    pub first: Index,
    /// The last of them.
    pub last: Index,
}

/// A message from one member to another.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Message {
    /// The ballot that it belongs to; zero if it belongs to none.
    pub ballot: Generation,
    /// The sender's quorum sizes. Members with others ignore the message.
    pub quorums: Quorums,
    /// The content.
    pub body: Body,
}

/// The kinds of message.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Body {
    /// Phase 1: promise this ballot, and report what was accepted in this slot.
    Prepare {
        /// The slot.
        slot: Index,
    },
    /// Answers [`Prepare`](Self::Prepare): the ballot is promised, durably, for every slot that is not known to be chosen.
    Promise {
        /// As in the message answered.
        slot: Index,
        /// The ballot at which a value was accepted in that slot; zero if none was.
        accepted: Generation,
        /// The highest slot in which anything was accepted.
        last: Index,
    },
    /// A higher ballot has been promised.
    Nack {
        /// That ballot.
        promised: Generation,
    },
    /// Asks for the value that was accepted in this slot at this ballot.
    Fetch {
        /// The slot.
        slot: Index,
        /// The ballot.
        accepted: Generation,
    },
    /// Answers [`Fetch`](Self::Fetch): it is the entry beside this message.
    Value {
        /// As in the message answered.
        slot: Index,
    },
    /// Phase 2: accept the entry beside this message.
    Accept {
        /// The slots in which this ballot's values were chosen before.
        won: Won,
    },
    /// Answers [`Accept`](Self::Accept): the slot durably holds what this ballot proposed in it.
    Accepted {
        /// The slot.
        slot: Index,
    },
    /// A quorum has accepted what this ballot proposed in these slots.
    Chosen {
        /// The slots.
        won: Won,
    },
    /// Asks how far slots have been accepted, for a read.
    Poll {
        /// The number of the poll.
        round: PollRound,
    },
    /// Answers [`Poll`](Self::Poll).
    Polled {
        /// As in the message answered.
        round: PollRound,
        /// The highest slot in which anything was accepted, or is known to be chosen.
        last: Index,
        /// Everything up to here is chosen, as far as the sender knows.
        commit: Index,
    },
    /// The sender's chosen prefix.
    Status {
        /// Everything up to here.
        commit: Index,
    },
    /// Asks for chosen entries.
    Ask {
        /// The first one wanted.
        from: Index,
    },
    /// Answers [`Ask`](Self::Ask): the entries beside it are chosen. Its ballot is theirs.
    Learn {
        /// Everything up to here is chosen.
        commit: Index,
    },
}

impl consensus_api::Message for Message {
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
            Body::Prepare { .. } | Body::Promise { .. } => Some(DurableState::new(self.ballot, Index::ZERO)),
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
});
