//! [`Zones`]: the zones of the initial hosts, and the initial layout that spreads each group over
//! them.

use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus_api::{NodeId, OptionError};
use serde::{Deserialize, Serialize};

use crate::map::layout::Layout;

/// Maximum length of a zone's name, in bytes.
const NAME_BYTES_MAX: usize = 255;

/// The zone of each initial host.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Zones(pub(crate) BTreeMap<NodeId, String>);

impl Zones {
    pub(crate) fn check(&self, layout: &Layout) -> Result<(), OptionError> {
        if !self.0.keys().eq(&layout.hosts) {
            return Err(OptionError::new(
                "zones",
                "must name the same hosts as `hosts`",
            ));
        }
        if !self
            .0
            .values()
            .all(|zone| (1..=NAME_BYTES_MAX).contains(&zone.len()))
        {
            return Err(OptionError::new(
                "zones",
                format!("must have names of 1 to {NAME_BYTES_MAX} bytes"),
            ));
        }
        Ok(())
    }

    /// Returns the hosts of any number of groups with `copies` replicas. Each replica goes to a
    /// zone with the fewest replicas of its group, and there to the host with the fewest replicas
    /// so far. The map's log is replayed with this function, so its results must never change.
    pub(super) fn assignments(&self, copies: usize) -> impl Iterator<Item = Vec<NodeId>> {
        // For each zone, its hosts with their numbers of replicas.
        let mut zones = BTreeMap::<&str, BTreeSet<(usize, NodeId)>>::new();
        for (host, zone) in &self.0 {
            zones.entry(zone).or_default().insert((0, *host));
        }
        std::iter::repeat_with(move || {
            // The hosts of this group, each with its zone and its number of replicas. They stay out
            // of `zones` until the group is complete, so that no host is chosen twice.
            let mut chosen: Vec<(&str, usize, NodeId)> = Vec::new();
            for _ in 0..copies {
                let neighbors = |zone| chosen.iter().filter(|(other, ..)| *other == zone).count();
                let best = zones.iter_mut().filter(|(_, hosts)| !hosts.is_empty());
                let best =
                    best.min_by_key(|(zone, hosts)| (neighbors(**zone), hosts.first().copied()));
                if let Some((zone, hosts)) = best
                    && let Some((count, host)) = hosts.pop_first()
                {
                    chosen.push((*zone, count, host));
                }
            }
            for &(zone, count, host) in &chosen {
                zones.entry(zone).or_default().insert((count + 1, host));
            }
            chosen.into_iter().map(|(.., host)| host).collect()
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Payload;

    use super::*;
    use crate::map::Map;
    use crate::map::change::Change;
    use crate::map::layout::Scheme;

    fn started(zones: &str, slots: u32, copies: usize) -> Change {
        let zones = Zones(
            (1..)
                .map(NodeId)
                .zip(zones.chars().map(String::from))
                .collect(),
        );
        let layout = Layout {
            scheme: Scheme::Hash(slots),
            hosts: zones.0.keys().copied().collect(),
            copies,
        };
        Change::StartedInZones { layout, zones }
    }

    /// Logs hold this command, and must replay with this result.
    #[test]
    fn initial_layout_in_zones_matches_golden_bytes_and_map() {
        let change = started("aabbc", 3, 3);
        let bytes =
            b"\x0c\x00\x03\x05\x01\x02\x03\x04\x05\x03\x05\x01\x01a\x02\x01a\x03\x01b\x04\x01b\x05\x01c";
        assert_eq!(change.clone().into_bytes().unwrap(), bytes[..]);
        let mut map = Map::default();
        [change, started("abc", 1, 1)]
            .into_iter()
            .for_each(|change| map.apply(change).unwrap());
        let shown = "epoch 1, decided on 1, 3, 5 (joining: 5) (leaving: 2)
slot 0 of 3: group 1000000 on 1, 3, 5 (bootstrapping)
slot 1 of 3: group 1000001 on 2, 4, 5 (bootstrapping)
slot 2 of 3: group 1000002 on 1, 3, 5 (bootstrapping)";
        assert_eq!(map.to_string(), shown);
    }

    #[test]
    fn initial_layout_in_any_zones_needs_no_move_for_spread() {
        for (zones, copies) in [
            ("aaaa", 3),
            ("aaab", 3),
            ("abcd", 3),
            ("aabbcc", 5),
            ("aaaaabc", 5),
            ("ab", 1),
        ] {
            let mut map = Map::default();
            map.apply(started(zones, 12, copies)).unwrap();
            for (_, placement) in map.groups() {
                let zone = |host: NodeId| zones.as_bytes()[host.0 as usize - 1];
                let count = |host| {
                    placement
                        .hosts()
                        .iter()
                        .filter(|it| zone(**it) == zone(host))
                        .count()
                };
                let fullest = placement
                    .hosts()
                    .iter()
                    .map(|host| count(*host))
                    .max()
                    .unwrap();
                let mut others = map.hosts().filter(|host| !placement.hosts().contains(host));
                assert!(
                    placement.hosts().len() >= copies
                        && others.all(|host| count(host) + 1 >= fullest),
                    "{map}"
                );
            }
        }
    }
}
