//! Builders and predicates for Raft messages in flight.

use quorate_consensus_api::{Entry, Generation, Index};
use quorate_engine::ReadRound;
use quorate_raft::{Body, Candidacy, Message, Raft, RaftConfig, Term};
use quorate_testkit::protocol::properties::{Kind, Subject};

use crate::Cluster;

pub(crate) type Packet = quorate_testkit::protocol::Packet<Message>;

/// The adapter that runs the shared tests of leader-based engines on Raft.
pub(crate) struct RaftSubject;

impl Subject for RaftSubject {
    type Engine = Raft;

    fn with_leases(drift_ppm_max: u32) -> RaftConfig {
        RaftConfig::default().lease_drift_ppm_max(Some(drift_ppm_max))
    }

    fn kind(message: &Message) -> Kind {
        match message.body {
            Body::Append { .. } => Kind::Entries,
            Body::Heartbeat { .. } => Kind::Heartbeat,
            Body::Heard { .. } => Kind::Heard,
            Body::TimeoutNow => Kind::TakeOver,
            _ => Kind::Other,
        }
    }
}

/// Delivers a message to the member `to`, as if `from` had sent it over the network.
pub(crate) fn inject(
    cluster: &mut Cluster,
    from: u64,
    to: u64,
    term: u64,
    body: Body,
    entries: &[Entry],
) {
    let message = Message {
        term: Term(term),
        body,
    };
    cluster.deliver(&Packet {
        from,
        to,
        message,
        entries: entries.to_vec(),
    });
}

/// Returns an append for the entries after `prev`, with the commit index `commit`.
pub(crate) const fn append(prev: u64, prev_generation: Generation, commit: u64) -> Body {
    Body::Append {
        prev: Index(prev),
        prev_generation,
        commit: Index(commit),
        round: ReadRound(0),
    }
}

/// A heartbeat with the commit index 0.
pub(crate) const HEARTBEAT: Body = Body::Heartbeat {
    commit: Index::ZERO,
    commit_generation: Generation::ZERO,
    round: ReadRound(0),
};

pub(crate) fn is_append(packet: &Packet) -> bool {
    matches!(packet.message.body, Body::Append { .. })
}

pub(crate) fn is_heartbeat(packet: &Packet) -> bool {
    matches!(packet.message.body, Body::Heartbeat { .. })
}

pub(crate) fn is_timeout_now(packet: &Packet) -> bool {
    matches!(packet.message.body, Body::TimeoutNow)
}

pub(crate) fn is_vote_request(packet: &Packet) -> bool {
    matches!(
        packet.message.body,
        Body::RequestVote {
            candidacy: Candidacy::Open | Candidacy::Handed,
            ..
        }
    )
}

pub(crate) fn is_granted_vote(packet: &Packet) -> bool {
    matches!(
        packet.message.body,
        Body::Vote {
            pre: false,
            granted: true
        }
    )
}

pub(crate) fn is_pre_vote_request(packet: &Packet) -> bool {
    matches!(
        packet.message.body,
        Body::RequestVote {
            candidacy: Candidacy::Pre,
            ..
        }
    )
}

/// Returns an acknowledgement of the log up to `matched`.
pub(crate) const fn accepted(matched: u64) -> Body {
    Body::Accepted {
        matched: Index(matched),
        round: ReadRound(0),
    }
}
