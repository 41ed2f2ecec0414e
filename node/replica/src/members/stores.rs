//! [`StoreGuard`]: checks that a member's messages come from the store that holds its votes and
//! acknowledgements.
//!
//! The log records each member's store. A lagging node may still know the old store, and reject the
//! new store. If the rejected member is the leader, the lagging node would never catch up. So a
//! rejected member names the committed entry that records its store, and is accepted until the
//! lagging node has reached that entry. A replaced store can do the same, but it can only name an
//! entry before its replacement. So it is accepted only for the part of the log in which it still
//! belonged to the member.

use std::collections::BTreeMap;

use quorate_consensus_api::{Index, Membership, NodeId, StoreId, WriteSeq};
use quorate_mutation::mutated;

use crate::context::Context;
use crate::context::outputs::Action;
use crate::context::warnings::Topic;
use crate::members::Members;
use crate::members::handshake::Relation;
use crate::message::peer_message::{PeerMessage, StoreVerdict};
use crate::status::StoreRefusal;

/// The stores that this node rejects, or accepts provisionally.
#[derive(Debug, Default)]
pub(crate) struct StoreGuard {
    /// The rejected stores of other members.
    refused: BTreeMap<NodeId, StoreRefusal>,
    /// The rejection of this node's own store, as other members report it.
    own: Option<StoreRefusal>,
    /// For each member, a store that is recorded by a committed entry which this node has not
    /// reached, and the index of that entry.
    ahead: BTreeMap<NodeId, (StoreId, Index)>,
    /// Whether this node's store replaces a damaged store.
    is_substitute: bool,
    /// The write that ends the bootstrap of an empty store, until it is durable. The store must not
    /// ask for readmission before.
    pub(crate) rejoin_write: Option<WriteSeq>,
}

impl StoreGuard {
    pub(crate) fn new(is_substitute: bool) -> Self {
        Self {
            is_substitute,
            ..Self::default()
        }
    }

    pub(crate) const fn is_substitute(&self) -> bool {
        self.is_substitute
    }

    /// Clears the substitute flag. Call it if all other initial members are new too, because then
    /// the damaged store held nothing of this group.
    pub(crate) const fn clear_substitute(&mut self) {
        self.is_substitute = false;
    }

    /// Lists a store of another cluster as rejected, without a warning, if it sends as a member
    /// that has another store.
    pub(super) fn refuse_quietly(&mut self, node: NodeId, found: StoreId, effective: &Membership) {
        if let Some(known) = effective.store(node) {
            self.refused
                .insert(node, StoreRefusal { node, known, found });
        }
    }

    /// Forgets the refusals of the members that have left, or that have another store now.
    pub(super) fn retain_members(&mut self, effective: &Membership) {
        self.refused
            .retain(|node, refusal| effective.store(*node) == Some(refusal.known));
    }

    /// Returns whether the last message of `node` came from a rejected store.
    pub(crate) fn refuses(&self, node: NodeId) -> bool {
        self.refused.contains_key(&node)
    }

    pub(crate) fn refuses_none(&self) -> bool {
        self.refused.is_empty()
    }

    pub(crate) const fn own_refusal(&self) -> Option<&StoreRefusal> {
        self.own.as_ref()
    }
}

impl<O: Clone> Members<O> {
    /// Returns the rejected stores. This node's own store may be among them.
    pub(crate) fn refused_stores(&self, effective: &Membership, cx: &Context) -> Vec<StoreRefusal> {
        let mut refused: Vec<StoreRefusal> = self.stores.refused.values().copied().collect();
        if let Some(own) = self.stores.own
            && !cx.is_listed_in(effective)
        {
            refused.push(own);
        }
        refused
    }

    /// Returns whether messages from `store` count as messages of the member `from`.
    pub(super) fn accepts(&self, from: NodeId, store: StoreId, effective: &Membership) -> bool {
        let Some(known) = effective.store(from) else {
            return true;
        };
        let mut is_accepted = known == store || self.is_ahead(from, store, known);
        is_accepted |= mutated("node/any-disk-is-believed");
        is_accepted
    }

    /// Accepts or refuses `store`, from which `from` has sent. Returns whether it is accepted.
    pub(super) fn admits(
        &mut self,
        from: NodeId,
        store: StoreId,
        effective: &Membership,
        cx: &mut Context,
    ) -> bool {
        let is_accepted = self.accepts(from, store, effective);
        if is_accepted {
            self.accept_store(from, effective);
        } else {
            self.refuse_store(from, store, effective, cx);
        }
        is_accepted
    }

    /// Forgets the refusal of another store of `from`, which has sent from an accepted store.
    pub(crate) fn accept_store(&mut self, from: NodeId, effective: &Membership) {
        if effective.store(from).is_some() {
            self.stores.refused.remove(&from);
        }
    }

    /// Lists `store` as rejected, and responds with the store that is recorded for `from`.
    pub(crate) fn refuse_store(
        &mut self,
        from: NodeId,
        store: StoreId,
        effective: &Membership,
        cx: &mut Context,
    ) {
        let Some(known) = effective.store(from) else {
            return;
        };
        let verdict = StoreVerdict::KnownBy(known);
        self.send_hello(
            from,
            &PeerMessage::StoreVerdict {
                asked: store,
                verdict,
            },
            cx,
        );
        let refusal = StoreRefusal {
            node: from,
            known,
            found: store,
        };
        if self.stores.refused.insert(from, refusal) != Some(refusal) {
            cx.warn_about(Topic::Store(from), &refusal.to_string());
        }
    }

    /// Handles a peer's verdict outside the bootstrap. The verdict says what the peer has recorded
    /// as this node's store. `store` is the peer's own store.
    pub(crate) fn verdict_for_member(
        &mut self,
        from: NodeId,
        store: StoreId,
        verdict: StoreVerdict,
        relation: Relation,
        effective: &Membership,
        cx: &mut Context,
    ) {
        // An empty node has no cluster yet, but must learn that its store is rejected.
        let is_empty = effective.members().next().is_none();
        match (verdict, relation) {
            (_, Relation::OtherCluster) => {}
            (StoreVerdict::KnownBy(known), _)
                if !verdict.accepts(cx.identity.store)
                    && (is_empty || relation == Relation::SameCluster) =>
            {
                self.own_store_refused(from, store, known, effective, cx);
            }
            (StoreVerdict::KnownSince { as_of }, Relation::SameCluster) => {
                self.store_recorded_since(from, store, as_of, effective, cx);
            }
            (StoreVerdict::Unknown { as_of }, Relation::SameCluster) => {
                self.removal.reported_unknown(from, as_of, cx);
            }
            _ => {}
        }
    }

    /// Returns whether `store` is recorded for `member` by an entry that this node has not reached,
    /// and `known` is the previous store.
    fn is_ahead(&self, member: NodeId, store: StoreId, known: StoreId) -> bool {
        let Some(&(claimed, as_of)) = self.stores.ahead.get(&member) else {
            return false;
        };
        claimed == store
            && as_of > self.removal.committed_membership_index()
            && self.removal.committed_membership().store(member) == Some(known)
    }

    /// Handles a member's report that the committed entry `as_of` records its store. The transport
    /// is given that store, so that a process on the old store cannot block the connection.
    pub(crate) fn store_recorded_since(
        &mut self,
        member: NodeId,
        store: StoreId,
        as_of: Index,
        effective: &Membership,
        cx: &mut Context,
    ) {
        let upto = self.removal.committed_membership_index();
        let members = self.removal.committed_membership();
        if mutated("node/behind-for-ever") {
            return;
        }
        if as_of <= upto || !members.contains(member) {
            return;
        }
        self.stores.ahead.insert(member, (store, as_of));
        if effective
            .store(member)
            .is_some_and(|known| self.is_ahead(member, store, known))
        {
            cx.actions.push(Action::SetStore(member, Some(store)));
        }
    }

    /// Handles a report that node `by` has recorded the store `known` for this node. If `known` is
    /// zero, `by` does not know this node.
    pub(crate) fn own_store_refused(
        &mut self,
        by: NodeId,
        asked: StoreId,
        known: StoreId,
        effective: &Membership,
        cx: &mut Context,
    ) {
        if cx.is_listed_in(self.removal.committed_membership()) {
            // The other node lags, so name the entry that records this node's store.
            let as_of = self.removal.committed_membership_index();
            let verdict = StoreVerdict::KnownSince { as_of };
            return self.send_hello(by, &PeerMessage::StoreVerdict { asked, verdict }, cx);
        }
        // The entry that records this store may never be committed. Then the current leader has to
        // be asked to record the store.
        let needs_readmission =
            self.seeks_readmission(effective, cx) && known != StoreId::default();
        if cx.is_listed_in(effective) && !needs_readmission {
            return;
        }
        let refusal = StoreRefusal {
            node: cx.identity.node,
            known,
            found: cx.identity.store,
        };
        let is_new = self.stores.own.replace(refusal) != Some(refusal);
        if needs_readmission {
            if is_new {
                cx.warn(format!(
                    "node {by} has an earlier disk of this node recorded (store {known}); {REJOINS}"
                ));
            }
            if self.stores.rejoin_write.is_none() {
                cx.send(by, PeerMessage::Readmit { lost: known });
            }
        } else if is_new {
            let warning = format!("node {by} reports: {refusal}");
            cx.warn_about(Topic::Store(cx.identity.node), &warning);
        }
    }

    /// Drops the warnings about the bootstrap and about refused stores whose cause is gone, because
    /// their remedies would do harm now.
    pub(super) fn drop_outdated_warnings(&self, effective: &Membership, cx: &mut Context) {
        let me = cx.identity.node;
        let is_listed = cx.is_listed_in(effective);
        cx.warnings.clear(|topic| match topic {
            Topic::Bootstrap => self.bootstrap.is_none(),
            Topic::Store(node) if node == me => is_listed,
            Topic::Store(node) => !self.stores.refuses(node),
            Topic::SnapshotFailure => false,
        });
    }
}

impl<O> Members<O> {
    /// Returns whether the engine may get ticks. While another store is recorded for this node, the
    /// node learns committed entries but does not campaign.
    pub(crate) fn may_tick(&self, effective: &Membership, cx: &Context) -> bool {
        let has_other_store = match effective.store(cx.identity.node) {
            Some(known) => known != cx.identity.store,
            None => self.stores.own.is_some(),
        };
        self.bootstrap.is_none() && !has_other_store
    }
}

/// Returns whether the membership of a snapshot lacks the stores that `effective` records. Such a
/// snapshot must be replaced before it is sent.
///
/// The snapshot of a restore precedes the bootstrap, so it lists the initial members without their
/// stores. A new store with the node ID of an initial member would take itself for that voter.
pub(crate) fn lacks_stores(snapshot: &Membership, effective: &Membership) -> bool {
    has_stores(effective) && !has_stores(snapshot)
}

fn has_stores(members: &Membership) -> bool {
    members.members().any(|node| members.store(node).is_some())
}

/// The end of the warning of a node whose damaged or lost store was replaced.
const REJOINS: &str =
    "this node asks to be readmitted with its new disk, and has no vote until it has caught up";

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{LogSummary, Op, SnapshotMark};

    use super::*;
    use crate::context::tests::context;

    #[test]
    fn unrecorded_store_is_rejected_until_it_names_later_entry() {
        let mut cx = context(2);
        let peer = NodeId(2);
        let [recorded, other] = [7, 8].map(StoreId);
        let effective = Membership::of_voters([1, 2].map(NodeId))
            .unwrap()
            .with_store(peer, recorded)
            .unwrap();
        let mut summary = LogSummary::default();
        summary.replay(&Op::SnapshotMark(SnapshotMark {
            membership: effective.clone(),
            ..SnapshotMark::default()
        }));
        let mut members = Members::<()>::recover(
            &cx.identity,
            &cx.config,
            &effective,
            &summary,
            false,
            None,
            None,
        );
        assert!(members.admits(peer, recorded, &effective, &mut cx));
        assert!(!members.admits(peer, other, &effective, &mut cx));
        let refusal = StoreRefusal {
            node: peer,
            known: recorded,
            found: other,
        };
        assert_eq!(members.refused_stores(&effective, &cx), [refusal]);
        members.store_recorded_since(peer, other, Index(9), &effective, &mut cx);
        assert!(
            members.admits(peer, other, &effective, &mut cx),
            "entry 9 may record the store"
        );
    }
}
