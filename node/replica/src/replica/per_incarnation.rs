//! [`PerIncarnation`]: bounded deduplication state for each incarnation (process run) of each peer.
//!
//! The state prevents a forwarded proposal or admin request from being accepted twice, and from being rejected after it was accepted.
//! Incarnation IDs are not ordered, so earlier incarnations are tracked too. A restarted node may have left frames in the network,
//! including a duplicate of an accepted request.
//!
//! **Invariant:** a request of a tracked incarnation is accepted at most once. An incarnation is evicted only after requests from
//! `INCARNATIONS_MAX` other incarnations of the same node have arrived since its last request. A node is evicted only if it is not a
//! member.
//!
//! A duplicate from an evicted incarnation is not detected. It takes effect only if this node still leads the generation (term or ballot)
//! in the request. So the duplicate would have to stay in the network while its sender restarts `INCARNATIONS_MAX` times and sends a
//! request each time, all under the same leader. No client waits for its response, because the requesting process is gone.

use std::collections::{BTreeMap, VecDeque};

use consensus_api::{Incarnation, Membership, NodeId};

/// Number of incarnations that are tracked per node. The least recently used incarnation is evicted.
const INCARNATIONS_MAX: usize = 64;

/// A value for each incarnation of each node.
#[derive(Debug, Default)]
pub(crate) struct PerIncarnation<T>(BTreeMap<NodeId, VecDeque<(Incarnation, T)>>);

impl<T: Default> PerIncarnation<T> {
    /// Returns the value for an incarnation, inserting the default if needed, and marks it as most recently used. Evicts nodes that are not
    /// members once the number of nodes reaches the maximum cluster size.
    pub(crate) fn get_or_insert(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        members: &Membership,
    ) -> &mut T {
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

    /// Returns the number of tracked incarnations of all nodes.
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
    fn many_incarnations_evict_least_recently_used() {
        let mut values = PerIncarnation::<u64>::default();
        for incarnation in 1..=1000 {
            *values.get_or_insert(NodeId(1), Incarnation(incarnation), &no_members()) = incarnation;
            // Another node keeps sending, and is not evicted.
            *values.get_or_insert(NodeId(2), Incarnation(7), &no_members()) += 1;
        }
        assert_eq!(values.count(), INCARNATIONS_MAX + 1);
        let oldest = 1001 - INCARNATIONS_MAX as u64;
        assert_eq!(*values.get_or_insert(NodeId(1), Incarnation(oldest), &no_members()), oldest);
        assert_eq!(*values.get_or_insert(NodeId(2), Incarnation(7), &no_members()), 1000);
        // The incarnation that was just used is now the most recent.
        *values.get_or_insert(NodeId(1), Incarnation(5000), &no_members()) = 5000;
        assert_eq!(*values.get_or_insert(NodeId(1), Incarnation(oldest), &no_members()), oldest);
        assert_eq!(
            *values.get_or_insert(NodeId(1), Incarnation(oldest + 1), &no_members()),
            0,
            "the least recently used incarnation was evicted"
        );
    }

    #[test]
    fn many_nodes_evict_only_non_members() {
        let members = Membership::of_voters([NodeId(1), NodeId(2)]).unwrap();
        let mut values = PerIncarnation::<u64>::default();
        *values.get_or_insert(NodeId(1), Incarnation(1), &members) = 1;
        (3..=5000).for_each(|node| *values.get_or_insert(NodeId(node), Incarnation(1), &members) = node);
        assert!(values.count() <= Membership::MEMBERS_MAX, "{}", values.count());
        assert_eq!(
            *values.get_or_insert(NodeId(1), Incarnation(1), &members),
            1,
            "a member is not forgotten"
        );
    }
}
