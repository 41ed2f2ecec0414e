//! [`Message`]: the messages between members, and their encoding.

use bytes::{Bytes, BytesMut};
use consensus_api::{DurableState, Generation, Index, Lane, MessageError, ReadRound, Wire as _, wire};

use crate::quorum_config::QuorumConfig;

/// A message from one member to another.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Message {
    /// The ballot that it belongs to; in an answer, that of the message answered.
    pub ballot: Generation,
    /// The content.
    pub body: Body,
}

/// What every message of a leader contains.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LeaderInfo {
    /// Everything up to here is chosen.
    pub commit: Index,
    /// The no-op after which the leader's own proposals begin; [`Index::ZERO`] while it still adopts what its predecessors left, and takes
    /// no proposals.
    pub barrier: Index,
    /// The newest read.
    pub round: ReadRound,
    /// The leader's settings, which a quorum shares, because it has promised.
    pub sizes: QuorumConfig,
}

/// The kinds of message.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Body {
    /// Asks whether this member would be elected. Changes nothing anywhere.
    PreElect {
        /// Everything up to here is chosen, as far as the sender knows.
        commit: Index,
        /// The sender's settings. Members with others do not answer.
        sizes: QuorumConfig,
    },
    /// Answers [`PreElect`](Self::PreElect).
    PreElectAck {
        /// This member has no active leader.
        agreed: bool,
        /// As in [`PreElect`](Self::PreElect).
        commit: Index,
        /// The ballot that this member has promised: a new one must be higher.
        promised: Generation,
    },
    /// Phase 1: promise this ballot for all slots, and report what was accepted from this slot on.
    Prepare {
        /// The first slot to report.
        from: Index,
        /// The ballot whose leader has transferred leadership to the sender: a lease granted at that ballot is no obstacle.
        /// [`Generation::ZERO`] if none has.
        after: Generation,
        /// The sender's settings. Members with others give no promise.
        sizes: QuorumConfig,
    },
    /// Answers [`Prepare`](Self::Prepare): the ballot is promised, durably, for all slots. Reports a part of what was
    /// accepted: the entries beside it; or, if there are none, that nothing was accepted in a range of slots.
    Promise {
        /// The first slot of this part of the report.
        from: Index,
        /// Without entries: nothing was accepted in the slots up to here.
        upto: Index,
        /// With entries: the ballot at which all of them were accepted.
        accepted: Generation,
        /// Everything up to here is chosen, and not reported.
        commit: Index,
        /// The highest slot in which anything was accepted.
        last: Index,
    },
    /// A higher ballot has been promised.
    Nack {
        /// That ballot.
        promised: Generation,
    },
    /// Phase 2: accept the entries beside this message.
    Accept(LeaderInfo),
    /// Phase 2 for a whole range: accept a no-op in each of these slots. The same as [`Accept`](Self::Accept) with that many
    /// no-ops beside it, of which there are at most [`NOOPS_MAX`].
    AcceptNoops {
        /// As beside entries.
        tidings: LeaderInfo,
        /// The first slot.
        first: Index,
        /// The last slot.
        last: Index,
    },
    /// Answers [`Accept`](Self::Accept) and [`AcceptNoops`](Self::AcceptNoops): these slots durably hold what this ballot proposed in them.
    Accepted {
        /// The first of them.
        first: Index,
        /// The last of them.
        last: Index,
        /// Everything up to here is chosen, as far as the sender knows.
        commit: Index,
        /// As in the message answered.
        round: ReadRound,
    },
    /// The leader is active. Never waits behind entries.
    Heartbeat(LeaderInfo),
    /// Answers [`Heartbeat`](Self::Heartbeat).
    Heard {
        /// Everything up to here is chosen, as far as the sender knows.
        commit: Index,
        /// As in the message answered.
        round: ReadRound,
        /// Everything up to here is chosen, according to the sender's disk: it will know that after a crash, too.
        remembered: Index,
    },
    /// The chosen prefix has grown, and no entries are on their way that would carry it. Not answered.
    Commit(LeaderInfo),
    /// The leader transfers leadership: the receiver begins a ballot now.
    TakeOver,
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

/// The most slots of one [`Body::AcceptNoops`]: a few bytes must not make an acceptor write without end. As entries they take 1.1 MiB.
pub const NOOPS_MAX: u64 = 16_384;

impl consensus_api::Message for Message {
    fn lane(&self) -> Lane {
        match self.body {
            Body::Accept(_) | Body::AcceptNoops { .. } | Body::Promise { .. } | Body::Learn { .. } => {
                Lane::Data
            }
            _ => Lane::Control,
        }
    }

    #[inline]
    fn asserts(&self) -> Option<DurableState> {
        match self.body {
            Body::Accepted { last, .. } => Some(DurableState::new(self.ballot, last)),
            Body::Prepare { .. } | Body::Promise { .. } | Body::Accept(_) | Body::AcceptNoops { .. } => {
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

wire!(LeaderInfo { commit, barrier, round, sizes });
wire!(Message { ballot } Body {
    1 => PreElect { commit, sizes },
    2 => PreElectAck { agreed, commit, promised },
    3 => Prepare { from, after, sizes },
    4 => Promise { from, upto, accepted, commit, last },
    5 => Nack { promised },
    6 => Accept { 0: tidings },
    7 => Accepted { first, last, commit, round },
    8 => Heartbeat { 0: tidings },
    9 => Heard { commit, round, remembered },
    10 => Commit { 0: tidings },
    11 => Ask { from },
    12 => Learn { commit },
    13 => TakeOver {},
    14 => AcceptNoops { tidings, first, last },
});
