//! Single-slot agreement for Paxos: all values that a quorum ever accepts at one ballot in a slot
//! are equal.
//!
//! Acceptances are counted on the disks and over the whole run, even if no member learns of them.
//! The memberships chosen below a slot determine the slot's voters. No member proposes in a slot
//! before these memberships are durable on a quorum.

use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus_api::{Engine, EntryKind, Generation, Index, Membership, NodeId};

use super::memberships::decides;
use super::{Checked, Fingerprint, require};
use crate::cluster::{Member, fingerprint};

pub(super) const NAME: &str = "chosen";

/// The acceptances of each member, and the chosen values.
#[derive(Debug, Default)]
pub(super) struct Chosen {
    accepted: BTreeMap<(Index, Generation), BTreeSet<NodeId>>,
    values: BTreeMap<Index, (Generation, Fingerprint)>,
    /// The commit index of each member at its last check.
    checked: BTreeMap<NodeId, Index>,
    memberships: BTreeMap<Index, Membership>,
}

impl Chosen {
    /// Makes the next check cover the whole log of `node`, whose disk was replaced.
    pub(super) fn wiped(&mut self, node: NodeId) {
        self.checked.remove(&node);
    }

    /// Records the acceptances on the disk of `member`, and checks the newly chosen values.
    pub(super) fn written<E: Engine>(
        &mut self,
        initial_members: &Membership,
        member: &Member<E>,
    ) -> Checked {
        let commit = member
            .engine()
            .map_or(Index::ZERO, |engine| engine.standing().commit);
        // Slots that this member knew to be chosen cannot change on its disk, and were checked
        // earlier.
        let from = self.checked.insert(member.id, commit).unwrap_or_default();
        for (index, entry) in member.disk.image().entries().range(from.next()..) {
            let acceptors = self.accepted.entry((*index, entry.generation)).or_default();
            let newest = self.memberships.range(..*index).next_back();
            let membership = newest.map_or(initial_members, |(_, membership)| membership);
            if !acceptors.insert(member.id)
                || !decides(membership, *index, |node| acceptors.contains(&node))
            {
                continue;
            }
            if entry.kind == EntryKind::Membership
                && let Ok(chosen) = Membership::decode(&entry.body)
            {
                self.memberships.insert(*index, chosen);
            }
            let found = (entry.generation, fingerprint(entry));
            let first = *self.values.entry(*index).or_insert(found);
            require(first.1 == found.1, "one value per slot", || {
                format!("slot {index}: {first:x?} and {found:x?} were chosen")
            })?;
        }
        Ok(())
    }
}
