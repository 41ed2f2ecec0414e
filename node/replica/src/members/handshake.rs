//! [`Handshakes`]: checks that a peer belongs to this node's cluster, and not to another cluster of
//! the same name.
//!
//! Store IDs are random, so a store that the membership records belongs to the cluster. With any
//! other store, the node first exchanges a [`Hello`], and drops the store's messages until then.
//! The hello is attached to store queries, and to the verdicts that respond to them with the store
//! that is recorded for the querying node. So the handshake works on every transport, and for each
//! group of a host.

use std::collections::BTreeMap;

use quorate_consensus_api::{ClusterId, Index, Membership, NodeId, StoreId, Time};
use quorate_mutation::mutated;

use crate::context::Context;
use crate::members::Members;
use crate::message::hello::Hello;
use crate::message::peer_message::{NodeMessage, PeerMessage, StoreVerdict};
use crate::origin::age::ClusterAge;
use crate::status::Status;

/// The result of a handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Relation {
    SameCluster,
    OtherCluster,
    /// One of the nodes has not joined a cluster yet, or the peer has sent no hello.
    Undecided,
}

/// The decided handshakes with stores that the membership does not record.
pub(crate) type Handshakes = BTreeMap<NodeId, (StoreId, Relation)>;

/// The stores that earlier memberships have recorded.
pub(crate) type FormerStores = BTreeMap<NodeId, StoreId>;

impl<O: Clone> Members<O> {
    /// Returns this node's hello.
    fn hello(&self, cx: &Context) -> Hello {
        let has_members = self.bootstrap.is_none()
            && self
                .removal
                .committed_membership()
                .members()
                .next()
                .is_some();
        Hello {
            origin: cx.origin.get().copied(),
            initial: self.bootstrap.as_ref().map(|bootstrap| bootstrap.state),
            is_empty: !has_members
                && cx.engine_status.last.max(cx.engine_status.commit) == Index::ZERO,
            is_ready: self
                .bootstrap
                .as_ref()
                .is_some_and(|bootstrap| bootstrap.is_ready),
            age: self.offered_age(),
        }
    }

    /// Returns the age in this node's hello.
    pub(super) fn offered_age(&self) -> ClusterAge {
        match self.versions.age() {
            Some(age) => age,
            None if self.bootstrap.is_some() => ClusterAge::New,
            None => ClusterAge::Mixed,
        }
    }

    /// Takes the age of the cluster from the `hello` of a member, if this node has no data and
    /// waits to join. The hello that gives this node its origin is the last that counts.
    pub(crate) fn learn_age(&mut self, hello: &Hello, cx: &Context) {
        let is_joining = cx.origin.get().is_none()
            && cx.engine_status.last.max(cx.engine_status.commit) == Index::ZERO
            && (self.bootstrap.is_none() || self.stores.is_substitute());
        if is_joining && hello.origin.is_some() {
            self.versions.set_age(hello.age);
        }
    }

    /// Sends a handshake message with this node's hello attached.
    pub(crate) fn send_hello(&self, to: NodeId, message: &NodeMessage, cx: &mut Context) {
        let hello = self.hello(cx).attachment();
        cx.send_with(to, message, hello, None);
    }

    /// Returns whether the store of `peer` is known to belong to the cluster.
    pub(crate) fn is_of_cluster(
        &self,
        peer: NodeId,
        store: StoreId,
        effective: &Membership,
        cx: &Context,
    ) -> bool {
        let is_recorded = |members: &Membership| members.store(peer) == Some(store);
        let is_added = effective.contains(peer) && effective.store(peer).is_none();
        // Without a cluster ID, a handshake could not tell two clusters apart.
        let is_unchecked = is_added && cx.origin.get().is_none();
        // A member that is added again may have a new disk. A late message of the lost disk must
        // not get that disk recorded, so the former store needs a new handshake.
        let is_former = !is_added && self.former_stores.get(&peer) == Some(&store);
        is_recorded(effective)
            || is_recorded(self.removal.committed_membership())
            || is_unchecked
            || is_former
            || self.handshakes.get(&peer) == Some(&(store, Relation::SameCluster))
    }

    /// Records the membership that entry `at` commits. Removed stores stay known, because their
    /// last messages need a response.
    pub(crate) fn record_membership(&mut self, now: Time, at: Index, members: Membership) {
        let before = self.removal.committed_membership();
        for member in before
            .members()
            .filter(|member| !members.voters().contains(member))
        {
            if let Some(store) = before.store(member) {
                self.handshakes.remove(&member);
                self.former_stores.insert(member, store);
            }
        }
        self.removal.record_membership(now, at, members);
    }

    /// Returns the text of the problem, if the store that `status` lists as refused for `peer`
    /// belongs to another cluster.
    pub(crate) fn foreign_cluster_warning(&self, peer: NodeId, status: &Status) -> Option<String> {
        let refusal = status
            .refused_stores
            .iter()
            .find(|refusal| refusal.node == peer)?;
        (self.handshakes.get(&peer) == Some(&(refusal.found, Relation::OtherCluster))).then(|| {
            format!(
                "Node {peer} belongs to another cluster of this name, so it is refused. Start it with its own data directory, or \
                 remove it and add it again with an empty directory."
            )
        })
    }

    /// Returns whether `member` must not get entries yet, because no store of it is recorded or has
    /// completed the handshake.
    pub(crate) fn lacks_handshake(
        &self,
        member: NodeId,
        effective: &Membership,
        cx: &Context,
    ) -> bool {
        effective.store(member).is_none()
            && effective.contains(member)
            && cx.origin.get().is_some()
            && self
                .handshakes
                .get(&member)
                .is_none_or(|(_, relation)| *relation != Relation::SameCluster)
    }

    /// Evaluates a peer's hello and its optional verdict on this node's store. An empty node that
    /// the peer's cluster has added adopts that cluster's origin.
    pub(crate) fn handshake(
        &mut self,
        peer: NodeId,
        store: StoreId,
        hello: Option<Hello>,
        verdict: Option<StoreVerdict>,
        effective: &Membership,
        cx: &mut Context,
    ) -> Relation {
        if effective.store(peer) == Some(store) {
            return Relation::SameCluster;
        }
        let own = self.hello(cx);
        let mut relation = relation(
            &own,
            hello.as_ref(),
            PeerRecord::of(verdict, cx.identity.store),
        );
        if mutated("node/any-cluster-id") {
            relation = if relation == Relation::Undecided {
                relation
            } else {
                Relation::SameCluster
            };
        }
        let other = hello.and_then(|hello| hello.origin);
        let is_new = relation != Relation::Undecided
            && self.handshakes.insert(peer, (store, relation)) != Some((store, relation));
        match (relation, other) {
            (Relation::SameCluster, Some(origin)) if cx.origin.shared.set(origin).is_ok() => {
                self.send_hello(peer, &PeerMessage::Hello, cx);
            }
            (Relation::OtherCluster, _) if is_new => {
                self.stores.refuse_quietly(peer, store, effective);
                cx.warn(other_cluster(
                    peer,
                    own.origin.map(|own| own.id),
                    other.map(|other| other.id),
                ));
            }
            _ => {}
        }
        relation
    }
}

/// The entry for this node in a peer's membership, according to the peer's verdict.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum PeerRecord {
    /// The peer gave no verdict.
    NoVerdict,
    /// The peer's membership records this node's store.
    Recorded,
    /// The peer's membership lists this node, without a store.
    Listed,
    /// The peer's membership lacks this node, or records another store for it.
    Unknown,
}

impl PeerRecord {
    fn of(verdict: Option<StoreVerdict>, own: StoreId) -> Self {
        match verdict {
            None | Some(StoreVerdict::KnownSince { .. }) => Self::NoVerdict,
            Some(StoreVerdict::Awaited | StoreVerdict::KnownBy(StoreId(0))) => Self::Listed,
            Some(StoreVerdict::KnownBy(known)) if known == own => Self::Recorded,
            Some(_) => Self::Unknown,
        }
    }
}

/// Decides whether a peer belongs to the same cluster. `other` is `None` for a query without a
/// hello.
fn relation(own: &Hello, other: Option<&Hello>, known: PeerRecord) -> Relation {
    use PeerRecord::{Listed, NoVerdict, Recorded};
    use Relation::{OtherCluster, SameCluster, Undecided};

    match (own.origin, other.and_then(|other| other.origin)) {
        (Some(own), Some(other)) if own.is_same(&other) => SameCluster,
        (Some(_), Some(_)) => OtherCluster,
        (Some(_), None) if other.is_none() => Undecided,
        _ if known == Recorded => SameCluster,
        (None, _) if own.is_empty && known == Listed => SameCluster,
        (None, _) if own.is_empty => Undecided,
        // Neither cluster has an ID, so they are indistinguishable.
        (None, None) => SameCluster,
        (Some(_), None) if other.is_some_and(|other| other.is_empty || other.initial.is_some()) => {
            Undecided
        }
        _ if known == NoVerdict => Undecided,
        // One node has data without a cluster ID, and the nodes were never members of one cluster.
        _ => OtherCluster,
    }
}

/// Returns the warning about a peer of another cluster.
pub(super) fn other_cluster(
    peer: NodeId,
    own: Option<ClusterId>,
    other: Option<ClusterId>,
) -> String {
    if own.is_some() && own == other {
        return format!(
            "node {peer} is refused, because it and this node did not take part in the same change of engine; the node whose log \
             differs from that of the voters needs an empty directory"
        );
    }
    let describe = |id: Option<ClusterId>| {
        id.map_or_else(
            || "data without a cluster ID".to_owned(),
            |id| format!("cluster ID {id}"),
        )
    };
    format!(
        "node {peer} belongs to another cluster of this name and is refused: it has {}, and this node has {}; the node whose data \
         directory is left from another cluster needs an empty directory",
        describe(other),
        describe(own)
    )
}

#[cfg(test)]
mod tests {
    use super::PeerRecord::{Listed, NoVerdict, Recorded, Unknown};
    use super::Relation::{OtherCluster, SameCluster, Undecided};
    use super::*;
    use crate::origin::Origin;

    #[test]
    fn relation_for_each_pair_of_nodes_is_as_documented() {
        let unnamed = Hello {
            origin: None,
            initial: None,
            is_empty: false,
            is_ready: false,
            age: ClusterAge::Mixed,
        };
        let of = |id| Hello {
            origin: Some(Origin {
                id: ClusterId([id; 16]),
                initial: None,
            }),
            ..unnamed
        };
        let empty = Hello {
            is_empty: true,
            ..unnamed
        };
        // The columns are the peer's verdicts: none, recorded, listed, unknown.
        for (own, other, expected) in [
            (of(1), Some(of(1)), [SameCluster; 4]),
            (of(1), Some(of(2)), [OtherCluster; 4]),
            (of(1), None, [Undecided; 4]),
            (
                of(1),
                Some(empty),
                [Undecided, SameCluster, Undecided, Undecided],
            ),
            (
                of(1),
                Some(unnamed),
                [Undecided, SameCluster, OtherCluster, OtherCluster],
            ),
            (
                unnamed,
                Some(of(1)),
                [Undecided, SameCluster, OtherCluster, OtherCluster],
            ),
            (unnamed, None, [SameCluster; 4]),
            (
                empty,
                Some(of(1)),
                [Undecided, SameCluster, SameCluster, Undecided],
            ),
            (
                empty,
                None,
                [Undecided, SameCluster, SameCluster, Undecided],
            ),
        ] {
            let found = [NoVerdict, Recorded, Listed, Unknown]
                .map(|known| relation(&own, other.as_ref(), known));
            assert_eq!(found, expected, "{own:?} and {other:?}");
        }
    }
}
