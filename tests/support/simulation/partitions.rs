//! [`HostProgram`]: what the nemesis knows of partitions.
//!
//! The unit tests of `quorate-partitions` compile their own copy of that crate's types, so this
//! crate cannot name those types.

use std::collections::BTreeMap;

use quorate::NodeId;
use quorate_consensus_api::GroupId;

/// The program of a simulated host with partitions.
/// [`partition_methods!`](crate::partition_methods) implements all methods but the first.
pub trait HostProgram: Clone + Send + 'static {
    /// Returns the number of quiescent groups on this host.
    fn quiescent_groups(&self) -> usize;

    /// Returns this host's map of the partitions.
    fn map_view(&self) -> MapView;

    /// Returns whether this host leads the partition of `key`.
    fn leads(&self, key: &[u8]) -> bool;

    /// Splits a partition at `key`. Returns whether the split has succeeded.
    fn split(&self, key: Vec<u8>) -> impl Future<Output = bool> + Send;

    /// Moves a replica to another host. Returns whether the move has succeeded.
    fn move_replica(
        &self,
        group: GroupId,
        from: NodeId,
        to: NodeId,
    ) -> impl Future<Output = bool> + Send;
}

/// The contents of a host's map of the partitions.
#[derive(Default)]
pub struct MapView {
    /// The epoch, which grows with each change of the map.
    pub epoch: u64,
    /// Whether the map has its partitions.
    pub is_ready: bool,
    /// The group of each partition.
    pub groups: Vec<GroupId>,
    /// The hosts of each group that is placed.
    pub members: BTreeMap<GroupId, Vec<NodeId>>,
    /// The hosts that are not draining.
    pub hosts: Vec<NodeId>,
    /// The keys of the clients, except those whose partition has a split or a move in progress.
    pub settled_keys: Vec<SettledKey>,
}

/// A key whose partition has no split or move in progress.
pub struct SettledKey {
    /// The key.
    pub key: Vec<u8>,
    /// The group of the partition.
    pub group: GroupId,
    /// The hosts of the group.
    pub members: Vec<NodeId>,
    /// Whether the partition is a range that begins before the key.
    pub can_split: bool,
}

/// Implements the methods of [`HostProgram`] that use partitions. The type needs a method
/// `partitions`, and a function `keys` that returns the keys of the clients.
#[macro_export]
macro_rules! partition_methods {
    () => {
        fn map_view(&self) -> $crate::simulation::partitions::MapView {
            let map = self.partitions().map();
            let settled = |key: Vec<u8>| {
                let partition = map.partition_of(&key).filter(|it| it.split.is_none())?;
                let group = partition.group;
                let placement = map.placement(group).filter(|it| it.is_settled())?;
                let range = partition.span.range();
                Some($crate::simulation::partitions::SettledKey {
                    group,
                    members: placement.hosts().to_vec(),
                    can_split: range.is_some_and(|range| range.start.as_ref() != key),
                    key,
                })
            };
            let groups = map.partitions().iter().map(|it| it.group);
            let members = |group| Some((group, map.placement(group)?.hosts().to_vec()));
            $crate::simulation::partitions::MapView {
                epoch: map.epoch(),
                is_ready: map.is_ready(),
                groups: groups.clone().collect(),
                members: groups.filter_map(members).collect(),
                hosts: map.hosts().filter(|it| !map.is_draining(*it)).collect(),
                settled_keys: Self::keys().into_iter().filter_map(settled).collect(),
            }
        }

        fn leads(&self, key: &[u8]) -> bool {
            let led = self.partitions().led();
            led.iter().any(|span| span.contains(key))
        }

        fn split(&self, key: Vec<u8>) -> impl Future<Output = bool> + Send {
            let partitions = self.partitions().clone();
            async move { partitions.split(key).await.is_ok() }
        }

        fn move_replica(
            &self,
            group: quorate_consensus_api::GroupId,
            from: quorate_consensus_api::NodeId,
            to: quorate_consensus_api::NodeId,
        ) -> impl Future<Output = bool> + Send {
            let partitions = self.partitions().clone();
            async move { partitions.move_replica(group, from, to).await.is_ok() }
        }
    };
}
