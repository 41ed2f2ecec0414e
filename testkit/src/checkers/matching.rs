//! Log matching: an index and a generation identify one entry on all disks. In logs without holes,
//! they also identify the preceding entry. (Raft paper, figure 3. In Paxos, a ballot proposes one
//! value per slot.)

use std::collections::BTreeMap;

use quorate_consensus_api::{Engine, Generation, Index, NodeId, Run};

use super::{Checked, Fingerprint, require};
use crate::cluster::{Image, Member, fingerprint};

pub(super) const NAME: &str = "matching";

/// For each index and generation: the first entry seen, the generation of its predecessor, and the
/// node that had it.
#[derive(Debug, Default)]
pub(super) struct Matching {
    seen: BTreeMap<(Index, Generation), (Fingerprint, Option<Generation>, NodeId)>,
    /// The runs of equal generations on each disk at its last check.
    checked: BTreeMap<NodeId, Vec<Run>>,
}

impl Matching {
    /// Makes the next check cover the whole log of `node`, whose disk was replaced.
    pub(super) fn wiped(&mut self, node: NodeId) {
        self.checked.remove(&node);
    }

    pub(super) fn written<E: Engine>(&mut self, member: &Member<E>, holes: bool) -> Checked {
        self.check_new(member.id, member.disk.image(), holes)
    }

    fn check_new(&mut self, node: NodeId, image: &Image, holes: bool) -> Checked {
        let runs = image.outline().runs().to_vec();
        let before = self.checked.insert(node, runs.clone()).unwrap_or_default();
        // Unchanged runs were checked earlier.
        let changed = runs.iter().zip(&before).find(|(new, old)| new != old);
        let from = match changed {
            None => runs
                .get(before.len())
                .map_or(Index(u64::MAX), |run| run.first),
            Some((new, old)) if (new.first, new.generation) == (old.first, old.generation) => {
                new.last.min(old.last).next()
            }
            Some((new, _)) => new.first,
        };
        for (index, entry) in image.entries().range(from..) {
            let predecessor = image
                .outline()
                .generation_at(index.prev())
                .filter(|_| !holes);
            let found = (fingerprint(entry), predecessor, node);
            let first = *self.seen.entry((*index, entry.generation)).or_insert(found);
            let matches = first.0 == found.0
                && (first.1 == found.1 || first.1.is_none() || found.1.is_none());
            require(matches, "an index and a generation name one entry", || {
                format!(
                    "entry {index} of {} is {first:x?} and {found:x?}",
                    entry.generation
                )
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_consensus_api::{Batch, Entry, EntryKind, LogTime, Op, ProposalId};

    use super::*;

    /// Returns a log of entries, each given as index, round and payload. Node 1 leads all rounds.
    fn disk(entries: &[(u64, u64, &'static [u8])]) -> Image {
        let mut image = Image::default();
        add(&mut image, entries);
        image
    }

    fn add(image: &mut Image, entries: &[(u64, u64, &'static [u8])]) {
        for (index, round, content) in entries {
            let body = Bytes::from_static(content);
            let mut entry = Entry::new(
                EntryKind::Commands,
                1,
                ProposalId::default(),
                LogTime::ZERO,
                body,
            );
            entry.index = Index(*index);
            entry.generation = Generation::new(*round, NodeId(1));
            let mut batch = Batch::new();
            batch.push(Op::Put(entry));
            image.write(batch);
        }
    }

    fn checked(disks: &[Image], holes: bool) -> Checked {
        let mut matching = Matching::default();
        disks
            .iter()
            .zip(1..)
            .try_for_each(|(disk, node)| matching.check_new(NodeId(node), disk, holes))
    }

    #[test]
    fn logs_agreeing_on_common_entries_pass() {
        let one = disk(&[(1, 1, b"a"), (2, 1, b"b"), (3, 3, b"c")]);
        let two = disk(&[(1, 1, b"a"), (2, 2, b"x")]);
        assert_eq!(
            checked(&[one, two], false),
            Ok(()),
            "entries of different rounds may differ"
        );
        let whole = disk(&[(1, 1, b"a"), (2, 1, b"b")]);
        let holed = disk(&[(2, 1, b"b")]);
        assert_eq!(checked(&[whole, holed], true), Ok(()));
    }

    #[test]
    fn different_entries_at_same_index_and_round_fail() {
        let one = disk(&[(1, 1, b"a"), (2, 1, b"b")]);
        let two = disk(&[(1, 1, b"a"), (2, 1, b"x")]);
        assert!(checked(&[one.clone(), two.clone()], false).is_err());
        assert!(checked(&[one, two], true).is_err(), "with holes or without");
    }

    /// The follower kept a conflicting entry, and appended the leader's next entry after it.
    #[test]
    fn different_predecessors_without_holes_fail() {
        let disks = [
            disk(&[(1, 2, b"a"), (2, 2, b"b")]),
            disk(&[(1, 1, b"x"), (2, 2, b"b")]),
        ];
        assert!(checked(&disks, false).is_err());
        assert_eq!(
            checked(&disks, true),
            Ok(()),
            "a slot's ballot does not determine the previous slot"
        );
    }

    #[test]
    fn appended_entries_and_replaced_disks_are_checked() {
        let mut matching = Matching::default();
        let mut one = disk(&[(1, 1, b"a")]);
        let grown = disk(&[(1, 1, b"a"), (2, 1, b"b")]);
        matching
            .check_new(NodeId(1), &one, false)
            .expect("the first log cannot conflict");
        matching
            .check_new(NodeId(2), &grown, false)
            .expect("the logs agree");
        add(&mut one, &[(2, 1, b"x")]);
        assert!(
            matching.check_new(NodeId(1), &one, false).is_err(),
            "the entry that was added"
        );
        matching.wiped(NodeId(2));
        assert!(
            matching
                .check_new(NodeId(2), &disk(&[(1, 1, b"y")]), false)
                .is_err(),
            "another disk"
        );
    }
}
