//! [`Message`]: the messages between members, and their encoding.

use std::fmt;

use bytes::{Bytes, BytesMut};
use consensus_api::{DurableState, Generation, Index, Lane, MessageError, NodeId, ReadRound, Wire, wire};

use crate::election::Candidacy;

/// Counts elections. At most one leader per term.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Term(pub u64);

impl Term {
    /// The term after this one; `None` once numbers run out, which only damage can bring about.
    pub(crate) fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    /// The state of a disk in this term whose log reaches `index`. A disk does not record the leader of its term.
    pub(crate) const fn durable_at(self, index: Index) -> DurableState {
        DurableState::new(Generation::new(self.0, NodeId(0)), index)
    }
}

impl fmt::Debug for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}", self.0)
    }
}

/// A message from one member to another.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Message {
    /// The sender's term. In a pre-vote's request and its grant: the term that the candidate would begin.
    pub term: Term,
    /// The content.
    pub body: Body,
}

/// The kinds of message.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Body {
    /// Asks for a vote.
    RequestVote {
        /// Why it asks for votes.
        candidacy: Candidacy,
        /// The candidate's last entry.
        last: Index,
        /// That entry's term.
        last_term: Term,
    },
    /// Answers [`RequestVote`](Self::RequestVote).
    Vote {
        /// Answers a pre-vote.
        pre: bool,
        /// Whether the vote is given.
        granted: bool,
    },
    /// Replicates: the entries beside this message follow `prev`. Without entries it asks whether the log agrees at
    /// `prev`.
    Append {
        /// The entry before those sent.
        prev: Index,
        /// Its generation.
        prev_generation: Generation,
        /// The leader's commit index.
        commit: Index,
        /// The newest read.
        round: ReadRound,
    },
    /// Answers [`Append`](Self::Append): the log agrees with the leader's up to `matched`, durably.
    Accepted {
        /// The last entry known to agree.
        matched: Index,
        /// As in the message answered.
        round: ReadRound,
    },
    /// Answers [`Append`](Self::Append): the log does not agree at `prev`.
    Rejected {
        /// As in the message answered.
        prev: Index,
        /// The last entry, at or below `prev`, that may agree.
        hint: Index,
        /// That entry's term.
        hint_term: Term,
        /// As in the message answered.
        round: ReadRound,
    },
    /// The leader is active. Never waits behind entries.
    Heartbeat {
        /// As much as is committed and known to be in the receiver's log.
        commit: Index,
        /// The generation of the entry at `commit`: a log that has it there agrees up to there.
        commit_generation: Generation,
        /// The newest read.
        round: ReadRound,
    },
    /// Answers [`Heartbeat`](Self::Heartbeat), or any message from a leader of an earlier term, which learns of the later one from it.
    Heard {
        /// As in the message answered.
        round: ReadRound,
        /// The sender's [`Options::priority`](crate::Options::priority).
        priority: u8,
    },
    /// The commit index has advanced, and no entries are on their way that would carry it. Not answered.
    Commit {
        /// As in [`Heartbeat`](Self::Heartbeat).
        commit: Index,
        /// As in [`Heartbeat`](Self::Heartbeat).
        commit_generation: Generation,
    },
    /// The leader transfers leadership: the receiver starts an election now. Not answered.
    TimeoutNow,
}

impl consensus_api::Message for Message {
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
            Body::RequestVote { candidacy: Candidacy::Open | Candidacy::Handed, .. }
            | Body::Vote { pre: false, granted: true }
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
