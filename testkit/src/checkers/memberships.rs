//! Safe membership changes: every quorum of a committed membership intersects every quorum of the
//! next membership, so that no two quorums decide independently (Raft thesis, sections 4.1 and
//! 4.3). If changes take effect at a log index, each membership names its predecessor and that
//! index. Without a leader, each membership governs the slots after its own, and quorums need not
//! intersect. A change that was acknowledged to an operator is committed.

use std::collections::BTreeMap;

use quorate_consensus_api::{
    Engine, EngineStatus, Entry, EntryKind, Index, Membership, NodeId, Role, SnapshotMark, quorum,
};
use quorate_node::AdminRequest;

use super::{Checked, require, violated};
use crate::cluster::{AdminRequests, Member};

pub(super) const NAME: &str = "memberships";

/// Maximum number of members for which all quorums are enumerated.
const MEMBERS_MAX: usize = 10;

/// The memberships that any node has applied, by the index of their entry.
#[derive(Debug)]
pub(super) struct Memberships {
    committed: BTreeMap<Index, Membership>,
    /// The highest commit index of any leader.
    leader_commit: Index,
    /// The membership by which that leader counted its quorum. The leader may have crashed before
    /// any disk stored it.
    leader_membership: Membership,
    /// Whether each membership alone governs the slots after its own.
    governs_next_slot: bool,
}

impl Memberships {
    pub(super) fn new(initial_members: Membership) -> Self {
        Self {
            leader_commit: Index::ZERO,
            leader_membership: initial_members.clone(),
            committed: BTreeMap::from([(Index::ZERO, initial_members)]),
            governs_next_slot: false,
        }
    }

    /// Returns the checker for the engine `E`.
    pub(super) fn of<E: Engine>(initial_members: Membership) -> Self {
        Self {
            governs_next_slot: E::CAPABILITIES.holes && !E::CAPABILITIES.leader,
            ..Self::new(initial_members)
        }
    }

    /// Updates `leader_commit` and `leader_membership` after a step of `member`.
    pub(super) fn stepped<E: Engine>(&mut self, member: &Member<E>) {
        let Some(engine) = member.engine() else {
            return;
        };
        let EngineStatus { role, commit, .. } = engine.standing();
        if role == Role::Leader && commit > self.leader_commit {
            self.leader_commit = commit;
            if self.leader_membership != *engine.membership() {
                self.leader_membership = engine.membership().clone();
            }
        }
    }

    /// Checks an applied membership entry against the preceding membership.
    pub(super) fn applied(&mut self, entry: &Entry) -> Checked {
        if entry.kind != EntryKind::Membership || self.committed.contains_key(&entry.index) {
            return Ok(());
        }
        let membership = match Membership::decode(&entry.body) {
            Ok(membership) => membership,
            Err(error) => {
                return violated("a committed membership can be decoded", error.to_string());
            }
        };
        let mut before = self.as_of(entry.index).clone();
        if before
            .effective_from()
            .is_some_and(|begins| begins <= entry.index)
        {
            before = before.without_outgoing();
        }
        let disjoint = if let Some(first) = membership.effective_from() {
            let follows = first > entry.index && membership.outgoing() == before.voters();
            let property = "a membership succeeds the one before it, which is in force";
            require(follows && !before.is_joint(), property, || {
                format!("entry {} makes {membership:?} of {before:?}", entry.index)
            })?;
            None
        } else if self.governs_next_slot {
            None // `chosen` and `durability` count the voters of each slot
        } else {
            disjoint_quorum(&before, &membership)
        };
        self.committed.insert(entry.index, membership);
        let Some(disjoint) = disjoint else {
            return Ok(());
        };
        let index = entry.index;
        let next = self.as_of(entry.index);
        let what = format!(
            "entry {index} makes {next:?} of {before:?}: {disjoint:?} decide without the others"
        );
        violated("quorums of successive memberships intersect", what)
    }

    /// Checks that a restored snapshot contains the membership as of its last entry.
    pub(super) fn restored(&mut self, mark: &SnapshotMark) -> Checked {
        let committed = self.as_of(mark.index);
        if mark.membership == *committed {
            return Ok(());
        }
        // The bootstrap records the disks of the initial members without a log entry, and changes
        // nothing else.
        let is_bootstrap = self
            .committed
            .range(..=mark.index)
            .next_back()
            .is_some_and(|(at, _)| *at == Index::ZERO);
        let are_unknown = committed
            .members()
            .all(|member| committed.store(member).is_none());
        if is_bootstrap && are_unknown && committed.has_same_members(&mark.membership) {
            self.committed.insert(Index::ZERO, mark.membership.clone());
            return Ok(());
        }
        let what = format!(
            "the snapshot at {} has {:?}, the log {committed:?}",
            mark.index, mark.membership
        );
        violated("a snapshot holds the membership as of its last entry", what)
    }

    fn as_of(&self, index: Index) -> &Membership {
        let newest = self.committed.range(..=index).next_back();
        newest.expect("the initial members are at index 0").1
    }

    /// Returns whether `holds` is true for a quorum of a membership that may decide the entry at
    /// `entry_index`.
    ///
    /// Without holes, that is the newest committed membership or any newer membership, because a
    /// membership takes effect when it is appended. A newer membership may be on any disk, or in a
    /// leader that has just stepped down or crashed. With holes, the index alone determines the
    /// voters.
    pub(super) fn quorum_holds<E: Engine>(
        &self,
        members: &[Member<E>],
        entry_index: Index,
        holds: impl Fn(NodeId) -> bool,
    ) -> bool {
        if E::CAPABILITIES.holes {
            return decides(
                &self.chosen_below(entry_index, known_below(members, entry_index)),
                entry_index,
                holds,
            );
        }
        let Some((upto, committed)) = self.committed.last_key_value() else {
            return false;
        };
        let of_leader = |member: &Member<E>| {
            let engine = member
                .engine()
                .filter(|engine| engine.standing().generation.node == member.id);
            engine.is_some_and(|engine| engine.membership().quorum_holds(&holds))
        };
        let on_disk = |member: &Member<E>| {
            let newer = member
                .disk
                .outline()
                .memberships()
                .iter()
                .filter(|entry| entry.index > *upto);
            let mut newer = newer.filter_map(|entry| Membership::decode(&entry.body).ok());
            newer.any(|membership| membership.quorum_holds(&holds))
        };
        let upto = &self.leader_commit;
        let membership = &self.leader_membership;
        committed.quorum_holds(&holds)
            || members
                .iter()
                .any(|member| of_leader(member) || on_disk(member))
            || entry_index <= *upto && membership.quorum_holds(&holds)
    }

    /// Returns the newest membership below `entry_index`, among the applied memberships and those
    /// `known` to be chosen.
    fn chosen_below(
        &self,
        entry_index: Index,
        known: impl Iterator<Item = (Index, Membership)>,
    ) -> Membership {
        let newest = known.max_by_key(|(index, _)| *index);
        let applied = self
            .committed
            .range(..entry_index)
            .next_back()
            .map(|(index, _)| *index);
        match newest.filter(|(index, _)| Some(*index) > applied) {
            Some((_, membership)) => membership,
            None => self.as_of(entry_index.prev()).clone(),
        }
    }

    /// Checks that every acknowledged membership change is committed.
    pub(super) fn check_at_end(&self, admin_requests: &AdminRequests) -> Checked {
        for record in admin_requests
            .iter()
            .filter(|record| record.end == Some(Ok(())))
        {
            let is_done = self
                .committed
                .values()
                .any(|membership| fulfils(membership, &record.admin_request));
            require(
                is_done,
                "an acknowledged membership change is committed",
                || format!("{record:?}"),
            )?;
        }
        Ok(())
    }
}

/// Returns, for each member, the newest membership below `entry_index` that the member knows to be
/// chosen, applied or not.
fn known_below<E: Engine>(
    members: &[Member<E>],
    entry_index: Index,
) -> impl Iterator<Item = (Index, Membership)> {
    members.iter().filter_map(move |member| {
        let commit = member.engine()?.standing().commit;
        let below = |entry: &&Entry| entry.index < entry_index && entry.index <= commit;
        let entry = member
            .disk
            .outline()
            .memberships()
            .iter()
            .rev()
            .find(below)?;
        Some((entry.index, Membership::decode(&entry.body).ok()?))
    })
}

/// Returns whether `holds` is true for a quorum of the voters of the entry at `entry_index`.
/// `membership` is the newest committed membership below that index.
pub(super) fn decides(
    membership: &Membership,
    entry_index: Index,
    holds: impl Fn(NodeId) -> bool,
) -> bool {
    match membership.effective_from() {
        Some(first) if entry_index < first => quorum::majority_holds(membership.outgoing(), holds),
        Some(_) => quorum::majority_holds(membership.voters(), holds),
        None => membership.quorum_holds(holds),
    }
}

/// Returns whether `membership` reflects `admin_request`.
fn fulfils(membership: &Membership, admin_request: &AdminRequest) -> bool {
    let remain = match membership.effective_from() {
        Some(_) => membership.clone().without_outgoing(),
        None => membership.clone(), // in a joint configuration, the new voters count
    };
    match admin_request {
        AdminRequest::AddLearner { node, .. } => membership.contains(*node),
        AdminRequest::Promote { node } => membership.voters().contains(node),
        AdminRequest::Remove { node } => !remain.contains(*node),
        AdminRequest::SetAddress { node, address } => membership.address(*node) == Some(address),
        AdminRequest::Readmit { node, store, .. } => {
            membership.returns(*node) || membership.store(*node) == Some(*store)
        }
        AdminRequest::Replace {
            membership: requested,
        } => remain.has_same_members(requested),
        AdminRequest::Transfer { .. } => true, // checked by `transfers`
    }
}

/// Returns a quorum of `one` that is disjoint from some quorum of `other`, if such a quorum exists.
fn disjoint_quorum(one: &Membership, other: &Membership) -> Option<Vec<NodeId>> {
    let mut all: Vec<NodeId> = one.members().chain(other.members()).collect();
    all.sort_unstable();
    all.dedup();
    if all.len() > MEMBERS_MAX {
        return None;
    }
    let chosen =
        |set: u32, node: NodeId| all.binary_search(&node).is_ok_and(|at| set >> at & 1 == 1);
    let disjoint = |set: &u32| {
        one.quorum_holds(|node| chosen(*set, node))
            && other.quorum_holds(|node| !chosen(*set, node))
    };
    let set = (0..1 << all.len()).find(disjoint)?;
    Some(
        all.iter()
            .copied()
            .filter(|node| chosen(set, *node))
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(voters: &[u64], outgoing: &[u64]) -> Membership {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        Membership::new(ids(voters), ids(outgoing), []).unwrap()
    }

    #[test]
    fn disjoint_quorums_are_detected() {
        let three = voters(&[1, 2, 3], &[]);
        assert_eq!(
            disjoint_quorum(&three, &voters(&[1, 2, 3, 4], &[])),
            None,
            "adding one voter keeps quorums intersecting"
        );
        assert!(disjoint_quorum(&three, &voters(&[1, 2, 3, 4, 5], &[])).is_some());
        assert_eq!(
            disjoint_quorum(&three, &voters(&[3, 4, 5], &[1, 2, 3])),
            None
        );
        assert_eq!(
            disjoint_quorum(&voters(&[3, 4, 5], &[1, 2, 3]), &voters(&[3, 4, 5], &[])),
            None
        );
        assert!(disjoint_quorum(&three, &voters(&[3, 4, 5], &[])).is_some());
    }

    /// Returns a membership in which nodes 1 to 3 vote below index 24, and nodes 3 to 5 vote from
    /// index 24 on.
    fn with_effect_from() -> Membership {
        voters(&[3, 4, 5], &[])
            .with_effect_from([1, 2, 3].map(NodeId), Index(24))
            .unwrap()
    }

    fn written(index: u64, membership: &Membership) -> Entry {
        let proposal = quorate_consensus_api::ProposalId::default();
        let body = membership.encode();
        let mut entry = Entry::new(
            EntryKind::Membership,
            0,
            proposal,
            quorate_consensus_api::LogTime::ZERO,
            body,
        );
        entry.index = Index(index);
        entry
    }

    fn among(nodes: &'static [u64]) -> impl Fn(NodeId) -> bool {
        move |node| nodes.contains(&node.0)
    }

    #[test]
    fn entry_index_determines_its_voters() {
        let members = with_effect_from();
        assert!(decides(&members, Index(23), among(&[1, 2])));
        assert!(
            !decides(&members, Index(23), among(&[4, 5])),
            "the new voters do not count yet"
        );
        assert!(decides(&members, Index(24), among(&[4, 5])));
        assert!(
            !decides(&members, Index(24), among(&[1, 2])),
            "the old voters no longer count"
        );
    }

    #[test]
    fn only_memberships_chosen_below_an_entry_count() {
        let initial_members = voters(&[1, 2, 3], &[]);
        let four = voters(&[1, 2, 3, 4], &[]);
        let mut memberships = Memberships::new(initial_members.clone());
        let below = |memberships: &Memberships, entry_index, known: &[(u64, &Membership)]| {
            let known = known
                .iter()
                .map(|(index, members)| (Index(*index), (*members).clone()));
            memberships.chosen_below(Index(entry_index), known)
        };
        assert_eq!(below(&memberships, 9, &[]), initial_members);
        assert_eq!(
            below(&memberships, 9, &[(7, &four)]),
            four,
            "chosen, though not applied"
        );
        memberships
            .applied(&written(8, &with_effect_from()))
            .unwrap();
        assert_eq!(
            below(&memberships, 9, &[(7, &four)]),
            with_effect_from(),
            "applied, and newer"
        );
        assert_eq!(
            below(&memberships, 8, &[]),
            initial_members,
            "an entry does not decide about itself"
        );
    }

    #[test]
    fn membership_with_start_index_must_name_its_predecessor() {
        let applied = |entries: &[(u64, Membership)]| {
            let mut memberships = Memberships::new(voters(&[1, 2, 3], &[]));
            entries
                .iter()
                .try_for_each(|(index, members)| memberships.applied(&written(*index, members)))
        };
        let others = |outgoing: [u64; 3], first| {
            voters(&[4], &[])
                .with_effect_from(outgoing.map(NodeId), Index(first))
                .unwrap()
        };
        assert_eq!(applied(&[(20, with_effect_from())]), Ok(()));
        assert_eq!(
            applied(&[(20, with_effect_from()), (24, others([3, 4, 5], 28))]),
            Ok(()),
            "one after the other"
        );
        let wrong = |entries: &[(u64, Membership)]| applied(entries).unwrap_err().property;
        let property = "a membership succeeds the one before it, which is in force";
        assert_eq!(
            wrong(&[(20, with_effect_from()), (23, others([3, 4, 5], 28))]),
            property,
            "not yet in force"
        );
        assert_eq!(
            wrong(&[(20, with_effect_from()), (24, others([1, 2, 3], 28))]),
            property,
            "the outgoing voters are wrong"
        );
        assert_eq!(
            wrong(&[(24, with_effect_from())]),
            property,
            "a membership cannot take effect at its own index"
        );
    }
}
