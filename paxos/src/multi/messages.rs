//! [`Message`]: the messages between members, and their encoding.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{
    DurableState, Generation, Index, Lane, LostTail, MessageError, Wire as _, wire,
};
use quorate_engine::ReadRound;

use crate::quorum_config::QuorumConfig;

/// A Multi-Paxos message from one member to another.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Message {
    /// The ballot of the message. A response carries the ballot of its request.
    pub ballot: Generation,
    /// The kind of message and its fields.
    pub body: Body,
}

/// The leader state that every heartbeat, commit and phase 2 message carries.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LeaderInfo {
    /// The leader's commit index.
    pub commit: Index,
    /// The slot of the no-op after which the leader's own proposals start. [`Index::ZERO`] while
    /// the leader is still recovering the values of earlier ballots, and accepts no proposals.
    pub barrier: Index,
    /// The newest read confirmation round.
    pub round: ReadRound,
    /// The leader's quorum configuration. A quorum shares this configuration, because a quorum has
    /// promised the ballot.
    pub sizes: QuorumConfig,
}

/// The kinds of Multi-Paxos message.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Body {
    /// Pre-vote request: asks whether the sender could be elected. Changes no promise.
    PreElect {
        /// The sender's commit index.
        commit: Index,
        /// The sender's quorum configuration. A member with a different configuration does not
        /// respond.
        sizes: QuorumConfig,
    },
    /// Pre-vote response to [`PreElect`](Self::PreElect).
    PreElectAck {
        /// True if the pre-vote is granted: the sender has no active leader, and has granted no
        /// lease that is still valid.
        agreed: bool,
        /// The sender's commit index.
        commit: Index,
        /// The ballot that the sender has promised. A new ballot must be higher.
        promised: Generation,
    },
    /// Phase 1 request: asks for a promise for all slots, and for a report of the accepted values.
    Prepare {
        /// The first slot to report.
        from: Index,
        /// The ballot whose leader has transferred leadership to the sender, or
        /// [`Generation::ZERO`]. A lease granted at that ballot does not block the promise.
        after: Generation,
        /// The sender's quorum configuration. A member with a different configuration does not
        /// promise.
        sizes: QuorumConfig,
    },
    /// Phase 1 response to [`Prepare`](Self::Prepare): the ballot is durably promised for all
    /// slots. Carries one part of the report: either accepted entries, or a range of slots in which
    /// nothing was accepted.
    Promise {
        /// The first slot of this part of the report.
        from: Index,
        /// In a message without entries, the last slot of the empty range.
        upto: Index,
        /// In a message with entries, the ballot at which all the entries were accepted.
        accepted: Generation,
        /// The sender's commit index. Slots up to this index are not reported.
        commit: Index,
        /// The highest slot in which the sender has accepted a value.
        last: Index,
    },
    /// A [`Promise`](Self::Promise) of a member whose report may lack acknowledged values.
    TornPromise {
        /// The first slot of this part of the report.
        from: Index,
        /// In a message without entries, the last slot of the empty range.
        upto: Index,
        /// In a message with entries, the ballot at which all the entries were accepted.
        accepted: Generation,
        /// The sender's commit index.
        commit: Index,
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
    /// Phase 2 request: asks the receiver to accept the attached entries.
    Accept(LeaderInfo),
    /// Phase 2 request for a range of at most [`NOOPS_MAX`] slots. Equivalent to
    /// [`Accept`](Self::Accept) with one no-op entry per slot.
    AcceptNoops {
        /// The leader state, as in [`Accept`](Self::Accept).
        tidings: LeaderInfo,
        /// The first slot.
        first: Index,
        /// The last slot.
        last: Index,
    },
    /// Phase 2 response to [`Accept`](Self::Accept) and [`AcceptNoops`](Self::AcceptNoops): the
    /// slots durably hold this ballot's proposals.
    Accepted {
        /// The first accepted slot.
        first: Index,
        /// The last accepted slot.
        last: Index,
        /// The sender's commit index.
        commit: Index,
        /// The read confirmation round of the request.
        round: ReadRound,
    },
    /// A leader's heartbeat. Never queued behind entries.
    Heartbeat(LeaderInfo),
    /// Heartbeat response to [`Heartbeat`](Self::Heartbeat).
    Heard {
        /// The sender's commit index.
        commit: Index,
        /// The read confirmation round of the request.
        round: ReadRound,
        /// The commit index that the sender has persisted, and will still know after a crash.
        remembered: Index,
    },
    /// Announces a new commit index when no pending entries would carry it. Has no response.
    Commit(LeaderInfo),
    /// Transfers leadership: the receiver starts a ballot at once. Corresponds to Raft's
    /// `TimeoutNow`.
    TakeOver,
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

/// Maximum number of slots in a [`Body::AcceptNoops`], so that a tiny message cannot cause an
/// unbounded write. As entries, these slots take 1.1 MiB.
pub const NOOPS_MAX: u64 = 16_384;

impl Body {
    /// Returns the lost tail that the message carries, if any.
    pub(super) const fn lost_tail(&self) -> Option<LostTail> {
        match self {
            Self::TornPromise { tail, .. } => Some(*tail),
            _ => None,
        }
    }
}

impl quorate_consensus_api::Message for Message {
    fn lane(&self) -> Lane {
        match self.body {
            Body::Accept(_)
            | Body::AcceptNoops { .. }
            | Body::Promise { .. }
            | Body::TornPromise { .. }
            | Body::Learn { .. } => Lane::Data,
            _ => Lane::Control,
        }
    }

    #[inline]
    fn asserts(&self) -> Option<DurableState> {
        match self.body {
            Body::Accepted { last, .. } => Some(DurableState::new(self.ballot, last)),
            Body::Prepare { .. }
            | Body::Promise { .. }
            | Body::TornPromise { .. }
            | Body::Accept(_)
            | Body::AcceptNoops { .. } => Some(DurableState::new(self.ballot, Index::ZERO)),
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

wire!(LeaderInfo {
    commit,
    barrier,
    round,
    sizes
});
wire!(Message { ballot } Body {
    1 => PreElect { commit, sizes },
    2 => PreElectAck { agreed, commit, promised },
    3 => Prepare { from, after, sizes },
    4 => Promise { from, upto, accepted, commit, last },
    5 => Nack { promised },
    6 => Accept { 0: info },
    7 => Accepted { first, last, commit, round },
    8 => Heartbeat { 0: info },
    9 => Heard { commit, round, remembered },
    10 => Commit { 0: info },
    11 => Ask { from },
    12 => Learn { commit },
    13 => TakeOver {},
    14 => AcceptNoops { tidings, first, last },
    15 => TornPromise { from, upto, accepted, commit, last, tail },
});
