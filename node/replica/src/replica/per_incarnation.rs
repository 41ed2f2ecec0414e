//! [`PerIncarnation`]: what this node remembers of each incarnation (run of the process) of another, and no more of it than can still
//! matter.
//!
//! It keeps a request (a forwarded proposal, an admin request) from being taken twice, and one that was taken from being refused.
//! Incarnations have no number that would tell old from new, so earlier ones count, too: a node that restarts may have left frames on the
//! way, and a copy of a request that was taken may be among them.
//!
//! **Invariant:** a request of a remembered incarnation is taken at most once. An incarnation is forgotten only after requests of
//! `INCARNATIONS_MAX` others of the same node have arrived since its own last one, and a node only if it is not a member. A later copy
//! takes effect only if this node still leads the generation that the request names. So it would have to be on its way while its sender
//! restarts that many times and sends a request each time, all under one leader; and no client waits for the answer, because the process
//! that asked is gone.

use std::collections::{BTreeMap, VecDeque};

use consensus_api::{Incarnation, Membership, NodeId};

/// Incarnations remembered for each node: those heard from last.
const INCARNATIONS_MAX: usize = 64;

/// A value for each incarnation of each node.
#[derive(Debug, Default)]
pub(crate) struct PerIncarnation<T>(BTreeMap<NodeId, VecDeque<(Incarnation, T)>>);

impl<T: Default> PerIncarnation<T> {
    /// The value for this incarnation, which counts as heard from now; the default at first. If there are as many nodes as a cluster may
    /// have members, those that are not members are forgotten.
    pub(crate) fn of(&mut self, node: NodeId, incarnation: Incarnation, members: &Membership) -> &mut T {
        if self.0.len() >= Membership::MEMBERS_MAX && !self.0.contains_key(&node) {
            self.0.retain(|known, _| members.contains(*known));
        }
        let values = self.0.entry(node).or_default();
        let known =
            values.iter().position(|(known, _)| *known == incarnation).and_then(|at| values.remove(at));
        values.truncate(INCARNATIONS_MAX - 1);
        values.push_front(known.unwrap_or_else(|| (incarnation, T::default())));
        &mut values[0].1
    }

    /// How many incarnations are remembered, of all nodes.
    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        self.0.values().map(VecDeque::len).sum()
    }

    #[cfg(test)]
    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.values().flatten().map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn no_members() -> Membership {
        Membership::default()
    }

    #[test]
    fn only_the_latest_incarnations_of_a_node_are_remembered() {
        let mut values = PerIncarnation::<u64>::default();
        for incarnation in 1..=1000 {
            *values.of(NodeId(1), Incarnation(incarnation), &no_members()) = incarnation;
            // Another node is heard from all the while, and is not forgotten for it.
            *values.of(NodeId(2), Incarnation(7), &no_members()) += 1;
        }
        assert_eq!(values.count(), INCARNATIONS_MAX + 1);
        let oldest = 1001 - INCARNATIONS_MAX as u64;
        assert_eq!(*values.of(NodeId(1), Incarnation(oldest), &no_members()), oldest);
        assert_eq!(*values.of(NodeId(2), Incarnation(7), &no_members()), 1000);
        // What was heard of again is the newest now.
        *values.of(NodeId(1), Incarnation(5000), &no_members()) = 5000;
        assert_eq!(*values.of(NodeId(1), Incarnation(oldest), &no_members()), oldest);
        assert_eq!(
            *values.of(NodeId(1), Incarnation(oldest + 1), &no_members()),
            0,
            "it was heard of longest ago"
        );
    }

    #[test]
    fn nodes_that_are_members_no_longer_are_forgotten_when_there_are_many() {
        let members = Membership::of_voters([NodeId(1), NodeId(2)]).unwrap();
        let mut values = PerIncarnation::<u64>::default();
        *values.of(NodeId(1), Incarnation(1), &members) = 1;
        (3..=5000).for_each(|node| *values.of(NodeId(node), Incarnation(1), &members) = node);
        assert!(values.count() <= Membership::MEMBERS_MAX, "{}", values.count());
        assert_eq!(*values.of(NodeId(1), Incarnation(1), &members), 1, "a member is not forgotten");
    }
}
