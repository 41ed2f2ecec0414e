//! Quorum arithmetic, as pure functions over small sets of nodes.
//!
//! Any two quorums of a configuration intersect. Every guarantee of this library depends on that
//! property.

use quorate_mutation::mutated;

use crate::NodeId;

/// Returns the size of a majority of `members`: more than half. For 0 members the result is 1,
/// which can never be reached.
pub const fn majority(members: usize) -> usize {
    members / 2 + 1
}

/// Returns [`majority`], unless a seeded bug is enabled.
fn quorum_size(members: usize) -> usize {
    if mutated("quorum/one-short") {
        return members.div_ceil(2);
    }
    majority(members)
}

/// Returns whether `holds` is true for a majority of `members`. Always `false` for an empty set.
pub fn majority_holds(members: &[NodeId], mut holds: impl FnMut(NodeId) -> bool) -> bool {
    members.iter().filter(|member| holds(**member)).count() >= quorum_size(members.len())
}

/// Returns the largest value that a majority of `members` has reached, or `None` for an empty set.
/// `reached` returns each member's value. `scratch` is a reusable buffer.
///
/// The result is at position `majority - 1` in descending order. For four members that is the third
/// largest value, not the second largest.
pub fn majority_reached<V: Ord + Copy>(
    members: &[NodeId],
    scratch: &mut Vec<V>,
    mut reached: impl FnMut(NodeId) -> V,
) -> Option<V> {
    // Three members are the common case, and are sorted without the buffer.
    if let &[a, b, c] = members {
        let a = reached(a);
        let b = reached(b);
        let c = reached(c);
        let high = a.max(b);
        let low = a.min(b);
        return [high.max(c), high.min(c).max(low), low.min(c)]
            .get(quorum_size(3) - 1)
            .copied();
    }
    scratch.clear();
    scratch.extend(members.iter().map(|member| reached(*member)));
    scratch.sort_unstable_by(|a, b| b.cmp(a));
    scratch.get(quorum_size(members.len()) - 1).copied()
}

/// Returns whether flexible quorums always intersect: whether every `first` of the `members` share
/// a member with every `second` of them (Howard, Malkhi, Spiegelman 2016, "Flexible Paxos", section
/// 3).
pub const fn intersect(members: usize, first: usize, second: usize) -> bool {
    first >= 1 && second >= 1 && first <= members && second <= members && first + second > members
}

/// A voter's part in an election, in phase 1, or in a quorum read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Vote {
    /// The voter has not responded, or has refused.
    Absent,
    /// The voter has a [lost tail](crate::LostTail) that the receiver does not cover.
    Torn,
    /// The voter accounts for every entry that it has acknowledged.
    Intact,
}

/// Returns whether each committed entry is on an intact disk of a voter that has responded, given
/// that a quorum has. `commit_quorum` is the number of `voters` that commit an entry.
///
/// An entry can be hidden if all its copies are on absent voters and on torn voters. Most torn
/// writes were never acknowledged: only a minority of the disks may be damaged. So it is always
/// enough if all voters respond (Alagappan et al. 2018, "Protocol-Aware Recovery for
/// Consensus-Based Storage", section 3.4).
pub fn includes_every_commit(
    voters: &[NodeId],
    commit_quorum: usize,
    vote: impl Fn(NodeId) -> Vote,
) -> bool {
    let count = |kind| voters.iter().filter(|voter| vote(**voter) == kind).count();
    let (absent, torn) = (count(Vote::Absent), count(Vote::Torn));
    let damaged = torn.min(voters.len().saturating_sub(1) / 2);
    let mut is_included = torn == 0 || absent == 0 || absent + damaged < commit_quorum;
    is_included |= mutated("quorum/torn-vote-counts");
    is_included
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(count: u64) -> Vec<NodeId> {
        (1..=count).map(NodeId).collect()
    }

    #[test]
    fn majorities_always_intersect() {
        for size in 1..=9_u32 {
            let members = nodes(u64::from(size));
            let holds = |set: u32| {
                majority_holds(&members, |NodeId(id)| set & (1 << (id - 1)) != 0).then_some(set)
            };
            let quorums: Vec<u32> = (0..1 << size).filter_map(holds).collect();
            for a in &quorums {
                assert!(quorums.iter().all(|b| a & b != 0));
            }
        }
    }

    /// Tries every outcome of a vote, every commit quorum and every minority of damaged disks.
    #[test]
    fn torn_votes_count_exactly_if_no_commit_can_be_hidden() {
        for size in 1..=6_u32 {
            let voters = nodes(size.into());
            let quorum = majority(voters.len());
            let sets = || 0_u32..1 << size;
            let quorums = || sets().filter(|set| set.count_ones() as usize >= quorum);
            for (present, torn) in quorums().flat_map(|a| sets().map(move |b| (a, a & b))) {
                let is_hidden = |copies: u32| {
                    let asked = copies & present;
                    asked & !torn == 0 && asked.count_ones() * 2 < size
                };
                let vote = |NodeId(id)| match (present >> (id - 1) & 1, torn >> (id - 1) & 1) {
                    (0, _) => Vote::Absent,
                    (_, 0) => Vote::Intact,
                    _ => Vote::Torn,
                };
                assert_eq!(
                    includes_every_commit(&voters, quorum, vote),
                    !quorums().any(is_hidden),
                    "{size} voters, {present:b} respond, {torn:b} are torn"
                );
            }
        }
    }

    #[test]
    fn majority_of_4_needs_3() {
        let members = nodes(4);
        let reached = |id: NodeId| [9, 9, 4, 1][id.0 as usize - 1];
        assert_eq!(
            majority_reached(&members, &mut Vec::new(), reached),
            Some(4)
        );
        assert!(!majority_holds(&members, |id| id.0 <= 2));
        assert!(majority_holds(&members, |id| id.0 <= 3));
    }

    #[test]
    fn empty_set_has_no_majority() {
        assert!(!majority_holds(&[], |_| true));
        assert_eq!(majority_reached::<u64>(&[], &mut Vec::new(), |_| 7), None);
    }

    #[test]
    fn intersect_matches_exhaustive_search() {
        for members in 0..=9 {
            for first in 0..=9 {
                for second in 0..=9 {
                    let sets =
                        |size| (0_u32..1 << members).filter(move |set| set.count_ones() == size);
                    let always_intersect = first as usize <= members
                        && second as usize <= members
                        && sets(first).all(|a| sets(second).all(|b| a & b != 0));
                    assert_eq!(
                        intersect(members, first as usize, second as usize),
                        always_intersect
                    );
                }
            }
        }
    }
}
