//! [`DedupTable`]: a bounded set of records, one for each incarnation of each sender.

use std::collections::BTreeMap;

use quorate_consensus_api::{Incarnation, Membership, NodeId};

/// A record `T` of the requests that were received from each incarnation of each node.
///
/// A restarted node may have left frames in the network, including a duplicate of an accepted
/// request. Incarnation IDs are not ordered, so the table keeps the `INCARNATIONS_MAX` most
/// recently used incarnations of each node.
///
/// The table cannot detect a duplicate from an evicted incarnation. With the default limit, such a
/// duplicate would have to stay in the network while its sender restarts 64 times and sends a
/// request each time. No client waits for its response, because the requesting process is gone. A
/// user with a low limit needs another defence.
#[derive(Debug)]
pub struct DedupTable<T, const INCARNATIONS_MAX: usize = 64> {
    /// The records of each node, the most recently used first.
    nodes: BTreeMap<NodeId, Vec<(Incarnation, T)>>,
}

impl<T, const INCARNATIONS_MAX: usize> Default for DedupTable<T, INCARNATIONS_MAX> {
    fn default() -> Self {
        Self {
            nodes: BTreeMap::new(),
        }
    }
}

impl<T, const INCARNATIONS_MAX: usize> DedupTable<T, INCARNATIONS_MAX> {
    /// Returns the record of an incarnation, if it exists. Does not count as a use.
    pub fn get_mut(&mut self, node: NodeId, incarnation: Incarnation) -> Option<&mut T> {
        let records = self.nodes.get_mut(&node)?;
        let (_, record) = records
            .iter_mut()
            .find(|(known, _)| *known == incarnation)?;
        Some(record)
    }

    /// Returns the record of an incarnation, and marks it as the most recently used. Creates a
    /// missing record with `create`, which may evict another record of the same node.
    pub fn get_or_insert_with(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        create: impl FnOnce() -> T,
    ) -> &mut T {
        let records = self.nodes.entry(node).or_default();
        if let Some(position) = records.iter().position(|(known, _)| *known == incarnation) {
            records[..=position].rotate_right(1);
        } else {
            records.truncate(INCARNATIONS_MAX.saturating_sub(1));
            records.insert(0, (incarnation, create()));
        }
        &mut records[0].1
    }

    /// Returns a record like [`get_or_insert_with`](Self::get_or_insert_with), for the senders of a
    /// single group. Evicts the nodes that are not `members` once there are too many nodes.
    pub fn get_or_default(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        members: &Membership,
    ) -> &mut T
    where
        T: Default,
    {
        if self.nodes.len() >= Membership::MEMBERS_MAX && !self.nodes.contains_key(&node) {
            self.nodes.retain(|known, _| members.contains(*known));
        }
        self.get_or_insert_with(node, incarnation, T::default)
    }
}
