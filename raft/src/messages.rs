//! [`Message`]: the messages between members, and their encoding.

use std::fmt;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{
    DurableState, Generation, Index, Lane, LostTail, MessageError, NodeId, Wire, wire,
};
use quorate_engine::ReadRound;

use crate::election::Candidacy;

/// A Raft term: the election counter. Each term has at most one leader.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Term(pub u64);

impl Term {
    /// Returns the next term, or `None` on overflow, which only corruption can cause.
    pub(crate) fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    /// Returns the durable state of a member in this term whose log reaches `index`. The node is 0,
    /// because the leader is not persisted.
    pub(crate) const fn durable_at(self, index: Index) -> DurableState {
        DurableState::new(Generation::new(self.0, NodeId(0)), index)
    }
}

impl fmt::Debug for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}", self.0)
    }
}

/// A Raft message.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Message {
    /// The sender's term. A pre-vote request and its grant instead carry the term that the
    /// candidate would start.
    pub term: Term,
    /// The kind of the message, with its fields.
    pub body: Body,
}

/// The kinds of Raft messages.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Body {
    /// A request for a vote or pre-vote.
    RequestVote {
        /// The kind of the election.
        candidacy: Candidacy,
        /// The index of the candidate's last entry.
        last: Index,
        /// The term of the candidate's last entry.
        last_term: Term,
    },
    /// The response to [`RequestVote`](Self::RequestVote).
    Vote {
        /// Whether the request was a pre-vote.
        pre: bool,
        /// Whether the vote is granted.
        granted: bool,
    },
    /// A granted [`Vote`](Self::Vote) of a member that may have lost acknowledged entries.
    TornVote {
        /// Whether the request was a pre-vote.
        pre: bool,
        /// The entries that the member may have lost.
        tail: LostTail,
    },
    /// Raft's `AppendEntries`: the entries sent with this message follow `prev`. Without entries,
    /// the message probes whether the logs match at `prev`.
    Append {
        /// The index that precedes the sent entries.
        prev: Index,
        /// The generation of the entry at `prev`.
        prev_generation: Generation,
        /// The leader's commit index.
        commit: Index,
        /// The number of the leader's newest read.
        round: ReadRound,
    },
    /// The positive response to [`Append`](Self::Append): the follower has durably stored the
    /// leader's log up to `matched`.
    Accepted {
        /// The follower's match index.
        matched: Index,
        /// The `round` of the request.
        round: ReadRound,
    },
    /// The negative response to [`Append`](Self::Append): the logs do not match at `prev`.
    Rejected {
        /// The `prev` of the request.
        prev: Index,
        /// The last index at or below `prev` at which the logs may match.
        hint: Index,
        /// The term of the follower's entry at `hint`.
        hint_term: Term,
        /// The `round` of the request.
        round: ReadRound,
    },
    /// The leader's heartbeat, which never queues behind entries.
    Heartbeat {
        /// The leader's commit index, capped at the receiver's match index.
        commit: Index,
        /// The generation of the entry at `commit`. A log with the same entry matches the leader's
        /// log up to `commit`.
        commit_generation: Generation,
        /// The number of the leader's newest read.
        round: ReadRound,
    },
    /// The response to [`Heartbeat`](Self::Heartbeat). Also sent for any message from a stale
    /// leader, to inform it of the later term.
    Heard {
        /// The `round` of the request.
        round: ReadRound,
        /// The sender's [`RaftConfig::priority`](crate::RaftConfig::priority).
        priority: u8,
    },
    /// A new commit index that no append could piggyback. Has no response.
    Commit {
        /// The leader's commit index, capped at the receiver's match index.
        commit: Index,
        /// The generation of the entry at `commit`.
        commit_generation: Generation,
    },
    /// The leader's request that the target of a leadership transfer campaign immediately. Has no
    /// response.
    TimeoutNow,
}

impl quorate_consensus_api::Message for Message {
    fn lane(&self) -> Lane {
        match self.body {
            Body::Append { .. } => Lane::Data,
            _ => Lane::Control,
        }
    }

    #[inline]
    fn asserts(&self) -> Option<DurableState> {
        match self.body {
            Body::Accepted { matched, .. } => Some(self.term.durable_at(matched)),
            Body::RequestVote {
                candidacy: Candidacy::Open | Candidacy::Handed,
                ..
            }
            | Body::Vote {
                pre: false,
                granted: true,
            }
            | Body::TornVote { pre: false, .. }
            | Body::Append { .. } => Some(self.term.durable_at(Index::ZERO)),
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

wire!(Term { 0 });
wire!(Message { term } Body {
    1 => RequestVote { candidacy, last, last_term },
    2 => Vote { pre, granted },
    3 => Append { prev, prev_generation, commit, round },
    4 => Accepted { matched, round },
    5 => Rejected { prev, hint, hint_term, round },
    6 => Heartbeat { commit, commit_generation, round },
    7 => Heard { round, priority },
    8 => Commit { commit, commit_generation },
    9 => TimeoutNow {},
    10 => TornVote { pre, tail },
});

impl Wire for Candidacy {
    fn put(&self, out: &mut BytesMut) {
        (*self as u8).put(out);
    }

    fn take(from: &mut Bytes) -> Result<Self, MessageError> {
        match u8::take(from)? {
            1 => Ok(Self::Pre),
            2 => Ok(Self::Open),
            3 => Ok(Self::Handed),
            _ => Err(MessageError("it asks for votes in an unknown way")),
        }
    }
}
