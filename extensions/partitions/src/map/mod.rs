//! [`Map`]: the keys and hosts of each group. It is the state of group 0.

pub(crate) mod change;
mod copies;
pub(crate) mod layout;
pub(crate) mod machine;
pub(crate) mod placement;
pub(crate) mod plan;
pub(crate) mod recovery;
mod snapshot;
pub(crate) mod stored;
#[cfg(test)]
mod tests;
pub(crate) mod zones;

use std::collections::BTreeMap;
use std::fmt;

use quorate_consensus_api::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::map::placement::{Placement, Stage};
use crate::map_group::MAP_GROUP;
use crate::span::{Span, slot_of};

/// Maximum number of group ids that the map allocates. Higher ids belong to the host.
const ALLOCATED_GROUPS_MAX: u32 = 1 << 31;

/// A version of the partition map. *Patterns of Distributed Systems*, "Consistent Core".
///
/// The *map* is the replicated record of each partition's keys and hosts. Its *epoch* rises with
/// each change. Each recovery of the map from a lost quorum begins a new *generation*.
///
/// Every key has exactly one partition in the map; the map is empty until the first host has
/// started. A map may be stale: only a group's own log determines which keys the group serves.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Map {
    epoch: u64,
    hosts: BTreeMap<NodeId, HostEntry>,
    /// The partitions, sorted by range or slot.
    partitions: Vec<MapEntry>,
    /// The groups of the partitions, the new groups of splits in progress, and the map's own group.
    groups: BTreeMap<GroupId, Placement>,
    /// Number of group ids allocated so far. An id is never reused.
    numbered: u32,
}

/// A partition in the [`Map`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MapEntry {
    /// The keys of the partition.
    pub span: Span,
    /// The group that holds the keys.
    pub group: GroupId,
    /// The split in progress, if any.
    pub split: Option<Split>,
}

impl MapEntry {
    /// Returns the group that holds `key` after the split in progress, if any, completes. Keys with
    /// the same result can share a command throughout the split.
    pub fn group_after_split(&self, key: &[u8]) -> GroupId {
        self.split
            .as_ref()
            .filter(|split| key >= split.at.as_ref())
            .map_or(self.group, |split| split.group)
    }
}

/// A split in progress: the keys from `at` on (the upper half of the range) move to a new group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Split {
    /// The lowest key of the upper half.
    pub at: Key,
    /// The new group for the upper half.
    pub group: GroupId,
}

/// What the map records about a host.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
struct HostEntry {
    /// Empty for the initial hosts, whose transports are configured with each other's addresses.
    address: String,
    is_draining: bool,
}

impl Map {
    /// Maximum number of partitions.
    pub const PARTITIONS_MAX: usize = 16_384;
    /// Maximum length of a range boundary, in bytes. Other keys have no such limit.
    pub const CUT_BYTES_MAX: usize = 1024;
    /// The lowest group id of a partition. The ids from 1 to below this id are free for other
    /// groups on the same hosts.
    pub const FIRST_GROUP: GroupId = GroupId(1_000_000);

    /// Returns the epoch, which increases with each change. Maps with the same epoch are equal on
    /// all hosts.
    pub const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns the partitions, sorted by range or slot.
    pub fn partitions(&self) -> &[MapEntry] {
        &self.partitions
    }

    /// Returns the partition of `key`.
    pub fn partition_of(&self, key: &[u8]) -> Option<&MapEntry> {
        self.partitions.get(self.position_of(key)?)
    }

    /// Returns the group that holds `key`.
    pub fn group_of(&self, key: &[u8]) -> Option<GroupId> {
        self.partition_of(key).map(|partition| partition.group)
    }

    /// Returns the hosts of a group's replicas. For group 0, these are the voters of the map.
    pub fn placement(&self, group: GroupId) -> Option<&Placement> {
        self.groups.get(&group)
    }

    /// Returns all hosts, sorted by id.
    pub fn hosts(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.hosts.keys().copied()
    }

    /// Returns true if the host is draining: its replicas are to be moved away, and it gets no new
    /// replicas.
    pub fn is_draining(&self, host: NodeId) -> bool {
        self.hosts.get(&host).is_some_and(|host| host.is_draining)
    }

    /// Returns true if there are partitions, and all of them serve.
    pub fn is_ready(&self) -> bool {
        let serves = |entry: &MapEntry| self.stage(entry.group) == Some(Stage::Serving);
        !self.partitions.is_empty() && self.partitions.iter().all(serves)
    }

    /// Returns true if the map is ready, and no split or move is in progress.
    pub fn is_settled(&self) -> bool {
        self.is_ready()
            && self
                .groups
                .values()
                .all(|group| group.stage == Stage::Serving && group.is_settled())
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = (GroupId, &Placement)> {
        self.groups
            .iter()
            .map(|(group, placement)| (*group, placement))
    }

    pub(crate) fn has_host(&self, host: NodeId) -> bool {
        self.hosts.contains_key(&host)
    }

    pub(crate) fn stage(&self, group: GroupId) -> Option<Stage> {
        self.placement(group).map(|placement| placement.stage)
    }

    pub(crate) fn address(&self, host: NodeId) -> &str {
        self.hosts.get(&host).map_or("", |host| &host.address)
    }

    /// Returns true if the map has allocated this group id, even if it has since abandoned the
    /// group.
    pub(crate) fn has_allocated(&self, group: GroupId) -> bool {
        group
            .0
            .checked_sub(Self::FIRST_GROUP.0)
            .is_some_and(|number| number < self.numbered)
    }

    /// Returns true if a map may allocate this group id.
    pub(crate) fn is_partition_id(group: GroupId) -> bool {
        group
            .0
            .checked_sub(Self::FIRST_GROUP.0)
            .is_some_and(|number| number < ALLOCATED_GROUPS_MAX)
    }

    /// Returns the partition that `group` holds. The new group of a split in progress holds none.
    pub(crate) fn partition_in(&self, group: GroupId) -> Option<&MapEntry> {
        self.partitions
            .iter()
            .find(|partition| partition.group == group)
    }

    /// Returns the partition in which `span` starts.
    pub(crate) fn partition_at(&self, span: &Span) -> Option<&MapEntry> {
        match span {
            Span::Range(range) => self.partition_of(range.start.as_ref()),
            Span::Slot { index, .. } => self.partitions.get(*index as usize),
        }
    }

    /// Returns true if a range starts at `at`.
    pub(crate) fn is_cut_at(&self, at: &Key) -> bool {
        let range = self
            .partition_of(at.as_ref())
            .and_then(|partition| partition.span.range());
        range.is_some_and(|range| range.start == *at)
    }

    /// Returns the index in `partitions` of the partition of `key`.
    fn position_of(&self, key: &[u8]) -> Option<usize> {
        if let Span::Slot { count, .. } = self.partitions.first()?.span {
            return slot_of(key, count).map(|slot| slot as usize);
        }
        let starts_at_or_before = |entry: &MapEntry| {
            entry
                .span
                .range()
                .is_some_and(|range| range.start.as_ref() <= key)
        };
        self.partitions
            .partition_point(starts_at_or_before)
            .checked_sub(1)
    }

    /// Returns the hosts that are not draining.
    pub(crate) fn active_hosts(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.hosts().filter(|host| !self.is_draining(*host))
    }
}

/// Prints a line for the map's own group, and a line for each partition.
impl fmt::Display for Map {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch {}", self.epoch)?;
        if let Some(voters) = self.placement(MAP_GROUP) {
            write!(f, ", decided {voters}")?;
        }
        for MapEntry { span, group, split } in &self.partitions {
            write!(f, "\n{span}: group {group}")?;
            if let Some(placement) = self.placement(*group) {
                write!(f, " {placement}")?;
            }
            if let Some(Split { at, group }) = split {
                write!(f, "; splits at {at} into group {group}")?;
                if let Some(placement) = self.placement(*group) {
                    write!(f, " {placement}")?;
                }
            }
        }
        Ok(())
    }
}
