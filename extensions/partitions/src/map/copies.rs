//! The replication factor of the [`Map`], and its change.
//!
//! The map stores no factor: every partition has that many hosts. So a change gives all groups their
//! new hosts at once, and the groups then follow as in a move.

use std::collections::BTreeMap;

use quorate_consensus_api::{GroupId, NodeId};

use crate::error::Error;
use crate::map::Map;
use crate::map::layout::MAP_VOTERS_MIN;
use crate::map::placement::Stage;
use crate::map_group::MAP_GROUP;

impl Map {
    /// Returns the replication factor: the number of replicas that each partition has once all
    /// moves are complete.
    pub fn copies(&self) -> usize {
        let partitions = self.groups().filter(|(group, _)| *group != MAP_GROUP);
        partitions
            .map(|(_, placement)| placement.hosts().len())
            .max()
            .unwrap_or(1)
    }

    /// Returns the number of voters that `group` should have with the replication factor `copies`.
    pub(crate) fn voters_for(group: GroupId, copies: usize) -> usize {
        if group == MAP_GROUP {
            copies.max(MAP_VOTERS_MIN)
        } else {
            copies
        }
    }

    /// Fails unless the cluster has enough hosts for the replication factor `copies`.
    pub(crate) fn check_copies(&self, copies: usize) -> Result<(), Error> {
        let hosts = self.active_hosts().count();
        if (1..=hosts).contains(&copies) {
            return Ok(());
        }
        Err(Error::refused(format!(
            "the replication factor cannot be {copies}; choose 1 to {hosts}, the number of hosts that are not draining, or add hosts first"
        )))
    }

    /// Applies `Change::SetCopies`. Returns true if the map has changed.
    pub(super) fn set_copies(
        &mut self,
        assigned: &BTreeMap<GroupId, Vec<NodeId>>,
    ) -> Result<bool, Error> {
        let outdated = || Error::unavailable("another change of the map came first");
        if !assigned.keys().eq(self.groups.keys()) {
            return Err(outdated());
        }
        let mut changed = Vec::new();
        for ((group, placement), hosts) in self.groups().zip(assigned.values()) {
            let old = placement.hosts();
            let added = || hosts.iter().filter(|host| !old.contains(host));
            let is_usable = |host: &NodeId| self.has_host(*host) && !self.is_draining(*host);
            // Anything but additions alone, or removals alone, would revert a move.
            if added().count() != hosts.len().saturating_sub(old.len()) || !added().all(is_usable) {
                return Err(outdated());
            }
            if hosts.len() == old.len() {
                continue;
            }
            // The initial members of a group must not change.
            if placement.stage == Stage::Bootstrapping {
                return Err(Error::unavailable(format!(
                    "group {group} is being bootstrapped"
                )));
            }
            changed.push((group, hosts));
        }
        for (group, hosts) in &changed {
            if let Some(placement) = self.groups.get_mut(group) {
                placement.set_hosts(hosts, self.epoch + 1);
            }
        }
        Ok(!changed.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Payload;

    use super::*;
    use crate::map::change::Change;
    use crate::map::layout::{Layout, Scheme};

    fn set_copies(of_groups: &[(u32, &[u64])]) -> Change {
        let hosts = |hosts: &[u64]| hosts.iter().copied().map(NodeId).collect();
        let assigned = of_groups.iter().map(|(id, it)| (GroupId(*id), hosts(it)));
        Change::SetCopies(assigned.collect())
    }

    #[test]
    fn set_copies_that_does_not_fit_the_map_changes_nothing() {
        const FIRST: u32 = Map::FIRST_GROUP.0;
        let mut map = Map::default();
        let layout = Layout {
            scheme: Scheme::Hash(1),
            hosts: (1..=5).map(NodeId).collect(),
            copies: 2,
        };
        map.apply(Change::Started(Some(layout))).unwrap();
        let raise = set_copies(&[(0, &[1, 2, 3, 4]), (FIRST, &[1, 2, 3, 4])]);
        let before = map.clone();
        assert!(map.apply(raise.clone()).is_err() && map == before);
        map.apply(Change::Bootstrapped(Map::FIRST_GROUP)).unwrap();
        map.apply(Change::Drain(NodeId(5))).unwrap();
        let before = map.clone();
        for change in [
            set_copies(&[(0, &[1, 2, 3, 4])]),
            set_copies(&[(0, &[1, 2, 3, 4]), (FIRST, &[1, 3, 4])]),
            set_copies(&[(0, &[1, 2, 3]), (FIRST, &[3])]),
            set_copies(&[(0, &[1, 2, 3]), (FIRST, &[1, 2, 5])]),
            set_copies(&[(0, &[1, 2, 3]), (FIRST, &[1, 2, 6])]),
        ] {
            assert!(map.apply(change.clone()).is_err(), "{change:?}");
            assert_eq!(map, before);
        }
        map.apply(raise).unwrap();
        map.apply(set_copies(&[(0, &[1, 2, 4]), (FIRST, &[2, 4])]))
            .unwrap();
        let shown = "on 2, 4 (joining: 4) (leaving: 1, 3) (receiving its keys)";
        assert_eq!(map.placement(Map::FIRST_GROUP).unwrap().to_string(), shown);
    }

    /// Logs hold these bytes.
    #[test]
    fn set_copies_matches_stored_bytes() {
        let bytes = set_copies(&[(0, &[1, 2])]).into_bytes().unwrap();
        assert_eq!(bytes, b"\x10\x01\x00\x02\x01\x02"[..]);
    }
}
