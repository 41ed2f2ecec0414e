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
