//! [`Map`]: which group holds which keys, and which hosts hold which group. It is the state of group 0.

pub(crate) mod change;
pub(crate) mod layout;
pub(crate) mod machine;
pub(crate) mod placement;
pub(crate) mod plan;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;

use consensus_api::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::map::placement::{Placement, Stage};
use crate::span::{Span, slot_of};

/// The map of partitions at one moment. *Patterns of Distributed Systems*, "Consistent Core".
///
/// Every key has one partition in it, or none before the first host has started. It may be out of date: the log of a partition's own group
/// decides which keys that serves.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Map {
    epoch: u64,
    hosts: BTreeMap<NodeId, HostEntry>,
    /// In the order of their ranges or slots.
    partitions: Vec<MapEntry>,
    /// The groups of the partitions, those that splits are founding, and the map's own.
    groups: BTreeMap<GroupId, Placement>,
    /// How many group numbers were given out. None is used twice.
    numbered: u32,
}

/// A partition in the [`Map`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MapEntry {
    /// Its keys.
    pub span: Span,
    /// The group that holds them.
    pub group: GroupId,
    /// The split that is under way.
    pub split: Option<Split>,
}

impl MapEntry {
    /// The group that holds one of its keys once the split under way, if any, is over. Keys for which that is the same can be in one command
    /// throughout the split.
    pub fn group_after_split(&self, key: &[u8]) -> GroupId {
        self.split.as_ref().filter(|split| key >= split.at.as_ref()).map_or(self.group, |split| split.group)
    }
}

/// A split that is under way.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Split {
    /// The lowest key of the upper half.
    pub at: Key,
    /// The group that is to hold the upper half.
    pub group: GroupId,
}

#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
struct HostEntry {
    /// Empty for the first hosts, whose transports know each other.
    address: String,
    is_draining: bool,
}

impl Map {
    /// The most partitions.
    pub const PARTITIONS_MAX: usize = 16_384;
    /// The longest key at which a range is cut, in bytes. Other keys have no such limit.
    pub const CUT_BYTES_MAX: usize = 1024;
    /// The lowest group number of a partition. The numbers from 1 up to it are free for other groups of the same hosts.
    pub const FIRST_GROUP: GroupId = GroupId(1_000_000);

    /// Rises with each change. Maps of the same epoch are equal on all hosts.
    pub const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The partitions, in the order of their ranges or slots.
    pub fn partitions(&self) -> &[MapEntry] {
        &self.partitions
    }

    /// The partition of a key.
    pub fn partition_of(&self, key: &[u8]) -> Option<&MapEntry> {
        self.partitions.get(self.position_of(key)?)
    }

    /// The group that holds a key.
    pub fn group_of(&self, key: &[u8]) -> Option<GroupId> {
        self.partition_of(key).map(|partition| partition.group)
    }

    /// Where the replicas of a group are. For group 0: which hosts vote on the map.
    pub fn placement(&self, group: GroupId) -> Option<&Placement> {
        self.groups.get(&group)
    }

    /// All hosts, in the order of their numbers.
    pub fn hosts(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.hosts.keys().copied()
    }

    /// Whether the host is to give up its replicas, and takes no new ones.
    pub fn is_draining(&self, host: NodeId) -> bool {
        self.hosts.get(&host).is_some_and(|host| host.is_draining)
    }

    /// Whether there are partitions, and each has begun to serve.
    pub fn is_ready(&self) -> bool {
        let serves = |entry: &MapEntry| self.stage(entry.group) == Some(Stage::Serving);
        !self.partitions.is_empty() && self.partitions.iter().all(serves)
    }

    /// Whether it is ready, and no split or move is under way.
    pub fn is_settled(&self) -> bool {
        self.is_ready()
            && self.groups.values().all(|group| group.stage == Stage::Serving && group.is_settled())
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = (GroupId, &Placement)> {
        self.groups.iter().map(|(group, placement)| (*group, placement))
    }

    pub(crate) fn stage(&self, group: GroupId) -> Option<Stage> {
        self.placement(group).map(|placement| placement.stage)
    }

    pub(crate) fn address(&self, host: NodeId) -> &str {
        self.hosts.get(&host).map_or("", |host| &host.address)
    }

    /// Whether the map has given out this number, though it may have given up the group since.
    pub(crate) fn has_numbered(&self, group: GroupId) -> bool {
        group.0.checked_sub(Self::FIRST_GROUP.0).is_some_and(|number| number < self.numbered)
    }

    pub(crate) fn partition_in(&self, group: GroupId) -> Option<&MapEntry> {
        self.partitions.iter().find(|partition| partition.group == group)
    }

    /// The partition in which a span begins.
    pub(crate) fn partition_at(&self, span: &Span) -> Option<&MapEntry> {
        match span {
            Span::Range(range) => self.partition_of(range.start.as_ref()),
            Span::Slot { index, .. } => self.partitions.get(*index as usize),
        }
    }

    /// Whether a range begins with this key.
    pub(crate) fn is_cut_at(&self, at: &Key) -> bool {
        let range = self.partition_of(at.as_ref()).and_then(|partition| partition.span.range());
        range.is_some_and(|range| range.start == *at)
    }

    fn position_of(&self, key: &[u8]) -> Option<usize> {
        if let Span::Slot { count, .. } = self.partitions.first()?.span {
            return slot_of(key, count).map(|slot| slot as usize);
        }
        let begins_by =
            |entry: &MapEntry| entry.span.range().is_some_and(|range| range.start.as_ref() <= key);
        self.partitions.partition_point(begins_by).checked_sub(1)
    }

    /// The hosts that take replicas.
    fn active_hosts(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.hosts().filter(|host| !self.is_draining(*host))
    }
}

/// A line for the map's own group, and one for each partition.
impl fmt::Display for Map {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch {}", self.epoch)?;
        self.placement(GroupId::ZERO).iter().try_for_each(|voters| write!(f, ", decided {voters}"))?;
        for MapEntry { span, group, split } in &self.partitions {
            write!(f, "\n{span}: group {group}")?;
            self.placement(*group).iter().try_for_each(|placement| write!(f, " {placement}"))?;
            if let Some(Split { at, group }) = split {
                write!(f, "; splits at {at} into group {group}")?;
                self.placement(*group).iter().try_for_each(|placement| write!(f, " {placement}"))?;
            }
        }
        Ok(())
    }
}
