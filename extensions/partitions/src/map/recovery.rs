//! [`RecoveryStep`]: the changes by which an unsafe recovery replaces lost groups, and the first
//! map of a new generation.
//!
//! Between `Begin` and `End` no split or move begins, and no host removes a log. The map may then
//! list groups that no partition names.

use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus_api::{GroupId, Membership, NodeId};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::map::placement::{Placement, Stage};
use crate::map::{Map, MapEntry};
use crate::map_group::MAP_GROUP;
use crate::mutation::mutated;
use crate::span::Span;

/// Number of epochs in a generation of the map.
const GENERATION_EPOCHS: u64 = 1_000_000_000_000;
/// Number of group ids that a new generation skips. Lost hosts may have logs of groups that no
/// surviving host knows.
const SKIPPED_GROUPS: u32 = 1_000_000;

/// A step of a recovery. Add new variants at the end: logs store the variant indexes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum RecoveryStep {
    /// Marks the map as recovering.
    Begin,
    /// Ends a group that has lost its quorum. The `survivors` keep their replicas as sources for
    /// new groups.
    Freeze {
        group: GroupId,
        survivors: Vec<NodeId>,
    },
    /// Replaces a partition, unless it has changed, by partitions with the same keys. New groups
    /// start on the `live` hosts.
    Replace {
        old: MapEntry,
        pieces: Vec<Piece>,
        live: Vec<NodeId>,
    },
    /// Drops the groups that no partition names.
    End,
}

/// A partition that replaces all or a part of another partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) span: Span,
    /// The group of the partition. `None` for a new group.
    pub(crate) group: Option<GroupId>,
}

impl Map {
    /// Maximum number of recoveries of the map.
    pub(crate) const GENERATIONS_MAX: u32 = 2000;

    /// Returns true while an [unsafe recovery](crate::Partitions::unsafe_recover) is in progress,
    /// or was interrupted.
    pub fn is_recovering(&self) -> bool {
        self.stage(MAP_GROUP) == Some(Stage::Recovering)
    }

    /// Returns the number of recoveries of the map. Every epoch of a generation is above all epochs
    /// of earlier generations.
    pub(crate) const fn generation(&self) -> u32 {
        Self::generation_of(self.epoch)
    }

    pub(crate) const fn generation_of(epoch: u64) -> u32 {
        (epoch / GENERATION_EPOCHS) as u32
    }

    pub(crate) const fn first_epoch_of(generation: u32) -> u64 {
        GENERATION_EPOCHS.saturating_mul(generation as u64)
    }

    pub(super) fn apply_recovery(&mut self, step: RecoveryStep) -> Result<bool, Error> {
        match step {
            RecoveryStep::Begin => Ok(self.advance(MAP_GROUP, Stage::Serving, Stage::Recovering)),
            _ if !self.is_recovering() => {
                Err(Error::unavailable("another call has ended the recovery"))
            }
            RecoveryStep::Freeze { group, survivors } => Ok(self.freeze(group, &survivors)),
            RecoveryStep::Replace { old, pieces, live } => {
                self.replace_partition(&old, pieces, &live)
            }
            RecoveryStep::End => self.end_recovery(),
        }
    }

    fn freeze(&mut self, group: GroupId, survivors: &[NodeId]) -> bool {
        match self.groups.get_mut(&group) {
            Some(placement) if group != MAP_GROUP => {
                placement.freeze(survivors, self.epoch + 1);
                true
            }
            _ => false,
        }
    }

    fn replace_partition(
        &mut self,
        old: &MapEntry,
        pieces: Vec<Piece>,
        live: &[NodeId],
    ) -> Result<bool, Error> {
        let position = self
            .partitions
            .iter()
            .position(|partition| partition == old);
        let is_known = |piece: &Piece| {
            piece
                .group
                .is_none_or(|group| self.groups.contains_key(&group))
        };
        let position = match position {
            Some(position) if pieces.iter().all(is_known) => position,
            _ => {
                return Err(Error::unavailable(format!(
                    "the partition {} has changed",
                    old.span
                )));
            }
        };
        self.check_group_ids(pieces.len())?;
        let preferred: Vec<NodeId> = self
            .placement(old.group)
            .iter()
            .flat_map(|placement| placement.replicas())
            .collect();
        let mut entries = Vec::new();
        for Piece { span, group } in pieces {
            let group = group.unwrap_or_else(|| {
                let hosts = self.choose_hosts(self.copies(), &preferred, live);
                self.insert_group(Placement::new(&hosts, live, self.epoch + 1))
            });
            entries.push(MapEntry {
                span,
                group,
                split: None,
            });
        }
        self.partitions.splice(position..=position, entries);
        Ok(true)
    }

    /// Applies `RecoveryStep::End`. Fails while a partition does not serve, or has a frozen group.
    fn end_recovery(&mut self) -> Result<bool, Error> {
        let splits = self
            .partitions
            .iter()
            .filter_map(|partition| Some(partition.split.as_ref()?.group));
        let named: BTreeSet<GroupId> = self
            .partitions
            .iter()
            .map(|partition| partition.group)
            .chain(splits)
            .collect();
        if !self.is_ready()
            || named
                .iter()
                .any(|group| self.stage(*group) == Some(Stage::Frozen))
        {
            return Err(Error::unavailable("a partition is not rebuilt yet"));
        }
        self.groups
            .retain(|group, _| *group == MAP_GROUP || named.contains(group));
        Ok(self.advance(MAP_GROUP, Stage::Recovering, Stage::Serving))
    }

    /// Returns `count` hosts: the `preferred` hosts that live, then other `live` hosts in rotation,
    /// then lost hosts. A lost host is a placeholder that keeps the replication factor in the map:
    /// draining it gives the group another replica.
    fn choose_hosts(&self, count: usize, preferred: &[NodeId], live: &[NodeId]) -> Vec<NodeId> {
        let mut hosts: Vec<NodeId> = self.hosts().collect();
        let rotation = (self.numbered as usize)
            .checked_rem(hosts.len())
            .unwrap_or_default();
        hosts.rotate_left(rotation);
        hosts.sort_by_key(|host| {
            (
                !live.contains(host),
                !preferred.contains(host),
                self.is_draining(*host),
            )
        });
        hosts.truncate(count);
        hosts
    }

    /// Returns the first map of the next generation, which the first of the `live` hosts
    /// bootstraps. This map may be stale. `holders` lists, for each group, the live hosts that have
    /// entries of the group. `members` supplies the addresses of the initial hosts.
    pub(crate) fn next_generation(
        &self,
        live: &[NodeId],
        holders: &BTreeMap<GroupId, Vec<NodeId>>,
        members: &Membership,
    ) -> Result<Self, Error> {
        let mut map = self.clone();
        let epoch = Self::first_epoch_of(self.generation() + 1);
        map.epoch = epoch;
        for (host, entry) in &mut map.hosts {
            if let Some(address) = members.address(*host) {
                address.clone_into(&mut entry.address);
            }
        }
        for (group, placement) in map
            .groups
            .iter_mut()
            .filter(|(_, placement)| placement.stage != Stage::Frozen)
        {
            // The group may have received keys since, and may have moved.
            if placement.stage == Stage::Bootstrapping {
                placement.stage = Stage::Opening;
            }
            placement.add_leaving(holders.get(group).map_or(&[], Vec::as_slice), epoch);
        }
        // Keep the groups that were created after this map: they may have the only copy of a
        // split's keys.
        for (group, holders) in holders
            .iter()
            .filter(|(group, _)| !self.has_allocated(**group))
        {
            if mutated("recovery/unknown-group-dropped") {
                continue;
            }
            let mut placement =
                Placement::new(&self.choose_hosts(self.copies(), holders, live), &[], epoch);
            placement.stage = Stage::Opening;
            placement.add_leaving(holders, epoch);
            map.groups.insert(*group, placement);
            map.numbered = map.numbered.max(
                group
                    .0
                    .saturating_sub(Self::FIRST_GROUP.0)
                    .saturating_add(1),
            );
        }
        map.check_group_ids(SKIPPED_GROUPS as usize)?;
        map.numbered += SKIPPED_GROUPS;
        // Group 0 keeps its number of voters. Only `first` bootstraps it, and the others join.
        let old_voters = self.placement(MAP_GROUP).map_or(&[][..], Placement::hosts);
        let first = &live[..live.len().min(1)];
        let others = self
            .choose_hosts(usize::MAX, old_voters, live)
            .into_iter()
            .filter(|host| !first.contains(host));
        let voters: Vec<NodeId> = first
            .iter()
            .copied()
            .chain(others)
            .take(old_voters.len())
            .collect();
        let mut voters = Placement::new(&voters, first, epoch);
        voters.stage = Stage::Recovering;
        map.groups.insert(MAP_GROUP, voters);
        Ok(map)
    }
}
