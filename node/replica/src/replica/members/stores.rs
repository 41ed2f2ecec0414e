//! [`StoreGuard`]: whether a member's messages come from the disk that holds its votes and acknowledgements.
//!
//! The log records which disk a member has. A node that is behind may still know the old one and refuse the new. If the refused member
//! leads, the node would never catch up. So a refused member names the committed entry that lists its disk, and is accepted until this node
//! has reached that entry. A replaced disk can do that, too, but it can only name an entry before its replacement. So it is accepted no
//! further than up to there, where it was still the member's.

use std::collections::BTreeMap;

use consensus_api::mutation::mutated;
use consensus_api::{Index, Membership, NodeId, StoreId};

use crate::message::peer_message::{PeerMessage, StoreVerdict};
use crate::replica::context::Context;
use crate::replica::members::Members;
use crate::replica::members::handshake::Relation;
use crate::replica::outputs::Action;
use crate::status::StoreRefusal;

#[derive(Debug, Default)]
pub(crate) struct StoreGuard {
    /// Refused disks of other members, by member.
    refused: BTreeMap<NodeId, StoreRefusal>,
    /// The refusal of this node's own disk, as others report it.
    own: Option<StoreRefusal>,
    /// Disks listed by a committed entry that this node has not reached yet, and the index of that entry, by member.
    ahead: BTreeMap<NodeId, (StoreId, Index)>,
    /// This node's disk replaces a damaged one.
    is_substitute: bool,
}

impl StoreGuard {
    pub(crate) fn new(is_substitute: bool) -> Self {
        Self { is_substitute, ..Self::default() }
    }

    pub(crate) const fn is_substitute(&self) -> bool {
        self.is_substitute
    }

    /// All other initial members are new, too: so the damaged disk held nothing of this group.
    pub(crate) const fn begin_anew(&mut self) {
        self.is_substitute = false;
    }

    /// Lists a store of another cluster among the refused stores, if it sends as a member that has another store.
    pub(super) fn refuse_quietly(&mut self, (node, found): (NodeId, StoreId), in_force: &Membership) {
        if let Some(known) = in_force.store(node) {
            self.refused.insert(node, StoreRefusal { node, known, found });
        }
    }

    pub(crate) fn refuses_none(&self) -> bool {
        self.refused.is_empty()
    }

    pub(crate) const fn own_refusal(&self) -> Option<&StoreRefusal> {
        self.own.as_ref()
    }
}

impl<O: Clone> Members<O> {
    /// Disks that send as members for which other disks are recorded. This node's own may be among them.
    pub(crate) fn refused_stores(&self, in_force: &Membership, cx: &Context) -> Vec<StoreRefusal> {
        let own = self.stores.own.iter().filter(|_| !cx.is_listed_in(in_force));
        self.stores.refused.values().chain(own).copied().collect()
    }

    /// Whether messages from this disk count as the member's. If not, answers with the disk that is recorded for the member.
    pub(crate) fn admits(
        &mut self,
        from: NodeId,
        store: StoreId,
        in_force: &Membership,
        cx: &mut Context,
    ) -> bool {
        let Some(known) = in_force.store(from) else { return true };
        let mut is_its_disk = known == store || self.is_ahead(from, store, known);
        is_its_disk |= mutated("node/any-disk-is-believed");
        if is_its_disk {
            self.stores.refused.remove(&from);
            return true;
        }
        let verdict = StoreVerdict::KnownBy(known);
        self.send_hello(from, &PeerMessage::StoreVerdict { asked: store, verdict }, cx);
        let refusal = StoreRefusal { node: from, known, found: store };
        if self.stores.refused.insert(from, refusal) != Some(refusal) {
            cx.note(refusal.to_string());
        }
        false
    }

    /// A node reports what it knows of this disk, which is not bootstrapping a cluster.
    pub(crate) fn verdict_for_member(
        &mut self,
        (from, store): (NodeId, StoreId),
        (verdict, relation): (StoreVerdict, Relation),
        in_force: &Membership,
        cx: &mut Context,
    ) {
        // An empty node has no cluster yet, and has to learn that its disk is refused.
        let is_empty = in_force.members().next().is_none();
        match (verdict, relation) {
            (_, Relation::OtherCluster) => {}
            (StoreVerdict::KnownBy(known), _)
                if !verdict.accepts(cx.identity.store) && (is_empty || relation == Relation::SameCluster) =>
            {
                self.is_refused((from, store), known, in_force, cx);
            }
            (StoreVerdict::KnownSince { as_of }, Relation::SameCluster) => {
                self.store_recorded_since((from, store), as_of, in_force, cx);
            }
            (StoreVerdict::Unknown { as_of }, Relation::SameCluster) => {
                self.removal.reported_unknown(from, as_of, cx);
            }
            _ => {}
        }
    }

    /// Whether `store` is the member's disk as of an entry that this node has not reached, and `known` the one it had until there.
    fn is_ahead(&self, member: NodeId, store: StoreId, known: StoreId) -> bool {
        let says = self.stores.ahead.get(&member).filter(|(ahead, _)| *ahead == store);
        let (upto, members) = self.removal.members_as_of();
        says.is_some_and(|(_, as_of)| *as_of > upto) && members.store(member) == Some(known)
    }

    /// The member reports that the committed entry `as_of` lists its disk. The transport gets the disk, lest a process on the old one keep
    /// it out.
    pub(crate) fn store_recorded_since(
        &mut self,
        (member, store): (NodeId, StoreId),
        as_of: Index,
        in_force: &Membership,
        cx: &mut Context,
    ) {
        let (upto, members) = self.removal.members_as_of();
        if mutated("node/behind-for-ever") {
            return;
        }
        if as_of <= upto || !members.contains(member) {
            return;
        }
        self.stores.ahead.insert(member, (store, as_of));
        if in_force.store(member).is_some_and(|known| self.is_ahead(member, store, known)) {
            cx.actions.push(Action::SetStore(member, Some(store)));
        }
    }

    /// Another node has another disk recorded for this one or, if `known` is zero, does not know it.
    pub(crate) fn is_refused(
        &mut self,
        (by, asked): (NodeId, StoreId),
        known: StoreId,
        in_force: &Membership,
        cx: &mut Context,
    ) {
        let (as_of, members) = self.removal.members_as_of();
        if cx.is_listed_in(members) {
            let verdict = StoreVerdict::KnownSince { as_of };
            return self.send_hello(by, &PeerMessage::StoreVerdict { asked, verdict }, cx);
        }
        // The entry that lists this disk may never be committed. Then the current leader has to be asked to record it.
        let returns = self.stores.is_substitute && cx.can.membership_change && known != StoreId::default();
        if cx.is_listed_in(in_force) && !returns {
            return;
        }
        let refusal = StoreRefusal { node: cx.identity.node, known, found: cx.identity.store };
        let is_news = self.stores.own.replace(refusal) != Some(refusal);
        if returns {
            if is_news {
                cx.note(format!(
                    "node {by} has the damaged disk of this node recorded (store {known}); {QUARANTINED}"
                ));
            }
            cx.send(by, PeerMessage::Readmit { lost: known });
        } else if is_news {
            cx.note(format!("node {by} reports: {refusal}"));
        }
    }
}

impl<O> Members<O> {
    /// Whether the engine may act by itself. Not while another disk is recorded for this node: then it learns what is decided, but is no
    /// candidate.
    pub(crate) fn may_act(&self, in_force: &Membership, cx: &Context) -> bool {
        let known = in_force.store(cx.identity.node);
        let is_another = known.map_or(self.stores.own.is_some(), |known| known != cx.identity.store);
        self.bootstrap.is_none() && !is_another
    }
}

const QUARANTINED: &str =
    "this node asks to be readmitted with its new disk, and has no vote until it has caught up";

#[cfg(test)]
mod tests {
    use consensus_api::{LogSummary, Op, SnapshotMark};

    use super::*;
    use crate::replica::context::tests::context;

    #[test]
    fn only_the_recorded_disk_speaks_for_a_member_until_the_log_may_record_another() {
        let (mut cx, peer, [recorded, other]) = (context(2), NodeId(2), [7, 8].map(StoreId));
        let in_force = Membership::of_voters([1, 2].map(NodeId)).unwrap().with_store(peer, recorded).unwrap();
        let mut outline = LogSummary::default();
        outline.replay(&Op::SnapshotMark(SnapshotMark {
            membership: in_force.clone(),
            ..SnapshotMark::default()
        }));
        let given = (&cx.identity, &*cx.options, &in_force);
        let mut members = Members::<()>::recover(given, (&outline, false), None, None);
        assert!(members.admits(peer, recorded, &in_force, &mut cx));
        assert!(!members.admits(peer, other, &in_force, &mut cx));
        let refusal = StoreRefusal { node: peer, known: recorded, found: other };
        assert_eq!(members.refused_stores(&in_force, &cx), [refusal]);
        members.store_recorded_since((peer, other), Index(9), &in_force, &mut cx);
        assert!(members.admits(peer, other, &in_force, &mut cx), "entry 9 may list it");
    }
}
