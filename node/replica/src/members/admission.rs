//! [`admission`]: decides what becomes of an incoming frame.
//!
//! Each frame names its sender's store. Most messages count only if that store belongs to this
//! cluster, and the membership records no other store for the sender.
//!
//! A peer of an unsupported release is refused before this decision. The part that gets an admitted
//! message may still reject its content.

use quorate_consensus_api::{Generation, Membership, Message, NodeId, StoreId};

use crate::context::Context;
use crate::members::steady::WatchedMembers;
use crate::message::peer_message::PeerMessage;

/// What this node knows of the store that a frame comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sender {
    /// The membership records the store, and the members are steady. This is the common case.
    Steady,
    /// The store belongs to the cluster, and counts as the store of its node.
    Accepted,
    /// The store belongs to the cluster, but the membership records another store for its node.
    Replaced,
    /// The store has not passed the handshake. Its node is a member without a recorded store.
    Added,
    /// The store has not passed the handshake. Its node is not a member.
    Unlisted,
    /// The store has not passed the handshake, and the membership records another store for its
    /// node.
    Conflicting,
    /// This node cannot judge any store, because it is still bootstrapping.
    Unchecked,
}

/// What becomes of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    /// The message counts as a message of a member.
    Member,
    /// The message concerns only versions or addresses. A new node needs those before it can be
    /// added, so the message counts without a handshake.
    Discovery,
    /// The message concerns the identity of a store, so it counts from any store.
    Handshake,
    /// The message is dropped, with this response.
    Drop(Response),
}

/// The response to a dropped message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Response {
    Nothing,
    /// The verdict that names the recorded store.
    Verdict,
    /// A store query, which begins the handshake.
    Query,
    /// A store query, and the rejection of the proposals that were forwarded to the leader of this
    /// generation. A member retries a proposal only after a rejection.
    QueryAndReject(Generation),
}

/// Decides what becomes of `message`, which comes from `store`.
#[inline]
pub(crate) fn admission<M: Message>(
    message: &PeerMessage<M>,
    store: StoreId,
    sender: Sender,
) -> Admission {
    let is_discovery = message.is_discovery();
    match (message, sender) {
        (
            PeerMessage::StoreQuery
            | PeerMessage::Hello
            | PeerMessage::StoreVerdict { .. }
            | PeerMessage::Readmit { .. },
            _,
        ) => Admission::Handshake,
        // States of another store than the sender's are what the sender has seen of this node.
        (PeerMessage::DurableStates { of }, _) if *of != store => Admission::Handshake,
        (PeerMessage::StateChecksum, _) | (_, Sender::Unchecked) => {
            Admission::Drop(Response::Nothing)
        }
        (_, Sender::Steady | Sender::Accepted) => Admission::Member,
        (_, Sender::Replaced) => Admission::Drop(Response::Verdict),
        (_, Sender::Added | Sender::Unlisted) if is_discovery => Admission::Discovery,
        (_, Sender::Conflicting) if is_discovery => Admission::Drop(Response::Nothing),
        (PeerMessage::Forward { generation }, Sender::Added) => {
            Admission::Drop(Response::QueryAndReject(*generation))
        }
        (_, Sender::Added | Sender::Unlisted | Sender::Conflicting) => {
            Admission::Drop(Response::Query)
        }
    }
}

impl<O: Clone> WatchedMembers<O> {
    /// Returns what this node knows of `store`, from which `from` sends.
    #[inline]
    pub(crate) fn sender(
        &self,
        from: NodeId,
        store: StoreId,
        effective: &Membership,
        cx: &Context,
    ) -> Sender {
        if self.is_steady() && effective.store(from) == Some(store) {
            Sender::Steady
        } else {
            self.check_sender(from, store, effective, cx)
        }
    }

    #[cold]
    fn check_sender(
        &self,
        from: NodeId,
        store: StoreId,
        effective: &Membership,
        cx: &Context,
    ) -> Sender {
        if self.bootstrap.is_some() {
            Sender::Unchecked
        } else if self.is_of_cluster(from, store, effective, cx) {
            if self.accepts(from, store, effective) {
                Sender::Accepted
            } else {
                Sender::Replaced
            }
        } else if effective.store(from).is_some() {
            Sender::Conflicting
        } else if effective.contains(from) {
            Sender::Added
        } else {
            Sender::Unlisted
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Index;
    use quorate_serde_check::PayloadSchema;

    use super::Admission::{Discovery, Handshake, Member};
    use super::*;
    use crate::cluster_version::ClusterVersion;
    use crate::message::peer_message::{NodeMessage, StoreVerdict};

    const STORE: StoreId = StoreId(7);
    const SENDERS: [Sender; 7] = [
        Sender::Steady,
        Sender::Accepted,
        Sender::Replaced,
        Sender::Added,
        Sender::Unlisted,
        Sender::Conflicting,
        Sender::Unchecked,
    ];

    #[test]
    fn admission_for_each_message_and_sender_is_as_documented() {
        let generation = Generation::new(3, NodeId(1));
        let [silent, verdict, query, reject] = [
            Response::Nothing,
            Response::Verdict,
            Response::Query,
            Response::QueryAndReject(generation),
        ]
        .map(Admission::Drop);
        // The columns are `SENDERS`.
        let ordinary = [Member, Member, verdict, query, query, query, silent];
        let forward = [Member, Member, verdict, reject, query, query, silent];
        let discovery = [
            Member, Member, verdict, Discovery, Discovery, silent, silent,
        ];
        let version = NodeMessage::Version {
            version: ClusterVersion::default(),
            asks: true,
        };
        let awaited = NodeMessage::StoreVerdict {
            asked: STORE,
            verdict: StoreVerdict::Awaited,
        };
        let other = StoreId(8);
        for (message, expected) in [
            (NodeMessage::Applied(Index(1)), ordinary),
            (NodeMessage::HealthQuery { check_id: 1 }, ordinary),
            (NodeMessage::DurableStates { of: STORE }, ordinary),
            (NodeMessage::Forward { generation }, forward),
            (version, discovery),
            (NodeMessage::MembersWanted, discovery),
            (NodeMessage::Members(Membership::default()), discovery),
            (
                NodeMessage::PayloadSchema(PayloadSchema::default()),
                discovery,
            ),
            (NodeMessage::StoreQuery, [Handshake; 7]),
            (NodeMessage::Hello, [Handshake; 7]),
            (awaited, [Handshake; 7]),
            (NodeMessage::Readmit { lost: other }, [Handshake; 7]),
            (NodeMessage::DurableStates { of: other }, [Handshake; 7]),
            (NodeMessage::StateChecksum, [silent; 7]),
        ] {
            let found = SENDERS.map(|sender| admission(&message, STORE, sender));
            assert_eq!(found, expected, "{message:?}");
        }
    }
}
