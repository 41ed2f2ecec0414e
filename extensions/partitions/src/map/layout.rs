//! [`Layout`]: the initial partitions and hosts of a cluster.

use quorate_consensus_api::{Membership, NodeId, OptionError};
use serde::{Deserialize, Serialize};

use crate::key::{Key, KeyRange};
use crate::map::Map;
use crate::span::Span;

/// Minimum number of voters of the map, if there are enough hosts. All partitions depend on the
/// map.
pub(super) const MAP_VOTERS_MIN: usize = 3;

/// The way in which keys are assigned to partitions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Scheme {
    /// Hash partitioning, with the number of partitions.
    Hash(u32),
    /// Range partitioning, with the initial boundaries.
    Range(Vec<Key>),
}

/// The settings from which a new cluster creates its first map.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Layout {
    pub(crate) scheme: Scheme,
    /// The initial hosts, sorted by ID.
    pub(crate) hosts: Vec<NodeId>,
    /// The replication factor.
    pub(crate) copies: usize,
}

impl Layout {
    /// Validates the settings. The error names the option that the user must correct.
    pub(crate) fn check(&self) -> Result<(), OptionError> {
        let reject = |option, problem: String| Err(OptionError::new(option, problem));
        let hosts = self.hosts.len();
        let copies = self.copies;
        if !(1..=Membership::MEMBERS_MAX).contains(&hosts) || !self.hosts.is_sorted_by(|a, b| a < b)
        {
            return reject(
                "hosts",
                format!(
                    "must name 1 to {} hosts, each once",
                    Membership::MEMBERS_MAX
                ),
            );
        }
        if !(1..=hosts).contains(&copies) {
            return reject(
                "copies",
                format!("is {copies}; it may be 1 to the number of hosts, {hosts}"),
            );
        }
        let partitions_max = Map::PARTITIONS_MAX;
        match &self.scheme {
            Scheme::Hash(count) if !(1..=partitions_max).contains(&(*count as usize)) => reject(
                "by_hash",
                format!("is {count}; it may be 1 to {partitions_max}"),
            ),
            Scheme::Range(cuts)
                if cuts.len() >= partitions_max || !cuts.is_sorted_by(|a, b| a < b) =>
            {
                reject(
                    "by_range",
                    format!("must name fewer than {partitions_max} keys, each once"),
                )
            }
            Scheme::Range(cuts)
                if !cuts
                    .iter()
                    .all(|cut| (1..=Map::CUT_BYTES_MAX).contains(&cut.0.len())) =>
            {
                reject(
                    "by_range",
                    format!("must name keys of 1 to {} bytes", Map::CUT_BYTES_MAX),
                )
            }
            _ => Ok(()),
        }
    }

    /// Returns the hosts that vote on the map. The other hosts are learners.
    pub(crate) fn map_voters(&self) -> &[NodeId] {
        &self.hosts[..self.copies.max(MAP_VOTERS_MIN).min(self.hosts.len())]
    }

    /// Returns the hash slot or the key range of each initial partition, in order.
    pub(super) fn spans(&self) -> Vec<Span> {
        match &self.scheme {
            Scheme::Hash(count) => (0..*count)
                .map(|index| Span::Slot {
                    index,
                    count: *count,
                })
                .collect(),
            Scheme::Range(cuts) => {
                let starts = [Key::default()].into_iter().chain(cuts.iter().cloned());
                let ends = cuts.iter().cloned().map(Some).chain([None]);
                starts
                    .zip(ends)
                    .map(|(start, end)| Span::Range(KeyRange { start, end }))
                    .collect()
            }
        }
    }

    /// Returns the hosts of the partition at `position`. Assigned round-robin, so replica counts
    /// differ by at most one between hosts.
    pub(super) fn hosts_of(&self, position: usize) -> Vec<NodeId> {
        let first = (position * self.copies)
            .checked_rem(self.hosts.len())
            .unwrap_or_default();
        self.hosts
            .iter()
            .copied()
            .cycle()
            .skip(first)
            .take(self.copies)
            .collect()
    }

    /// Returns true if `map` may have been created with this scheme. Ranges split later, so their
    /// boundaries are not compared.
    pub(crate) fn fits(&self, map: &Map) -> bool {
        match (
            &self.scheme,
            map.partitions.first().map(|first| &first.span),
        ) {
            (Scheme::Hash(given), Some(Span::Slot { count, .. })) => given == count,
            (Scheme::Range(_), Some(Span::Range(_))) => true,
            _ => false,
        }
    }
}
