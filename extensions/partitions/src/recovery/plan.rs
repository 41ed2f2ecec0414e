//! [`RecoveryPlan`]: the groups that an unsafe recovery rebuilds, and the data that it may lose.

use std::fmt;

use quorate_consensus_api::{GroupId, Index, NodeId};
use serde::{Deserialize, Serialize};

use crate::span::Span;

/// The result of [`plan_recovery`](crate::Partitions::plan_recovery). `Display` tells an operator
/// what may be lost.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RecoveryPlan {
    /// The hosts that the operator has declared lost, sorted by id.
    pub lost: Vec<NodeId>,
    /// Set if the map is rebuilt.
    pub map: Option<MapRecovery>,
    /// The partitions that are rebuilt, in the order of the map.
    pub partitions: Vec<PartitionRecovery>,
    /// True if an earlier recovery was interrupted or is still in progress. This plan completes it.
    pub is_unfinished: bool,
}

/// The recovery of the map.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MapRecovery {
    /// The epoch of the newest surviving map, from which the map is rebuilt.
    pub epoch: u64,
}

/// The recovery of a partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PartitionRecovery {
    /// The keys of the partition.
    pub span: Span,
    /// The group that the map names for these keys before the recovery.
    pub group: GroupId,
    /// The replica from which the keys are copied. `None` if no replica has them: **the partition
    /// restarts empty.**
    pub source: Option<Survivor>,
}

/// The most advanced surviving replica of some keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Survivor {
    /// The host of the replica.
    pub host: NodeId,
    /// The group of the replica. It differs from the lost group if the keys survive only in the
    /// group that they were split from.
    pub group: GroupId,
    /// The last entry of the replica's log. All entries up to this index take effect.
    pub last: Index,
    /// The last entry that the replica knows to be committed.
    pub committed: Index,
}

impl RecoveryPlan {
    /// Returns true if there is nothing to recover.
    pub fn is_empty(&self) -> bool {
        self.map.is_none() && self.partitions.is_empty() && !self.is_unfinished
    }

    /// Returns true if this plan announces that the keys of `span` restart empty.
    pub(super) fn gives_up(&self, span: &Span) -> bool {
        self.partitions
            .iter()
            .any(|partition| partition.source.is_none() && partition.span.covers(span))
    }

    /// Describes a loss of `other` that this plan does not announce, if there is such a loss.
    pub(super) fn unannounced_loss(&self, other: &Self) -> Option<String> {
        if other.map.is_some() && self.map.is_none() {
            return Some("the map has no quorum".to_owned());
        }
        other
            .partitions
            .iter()
            .find_map(|PartitionRecovery { span, source, .. }| match source {
                None if !self.gives_up(span) => Some(format!("the keys {span} have no survivor")),
                Some(_)
                    if !self
                        .partitions
                        .iter()
                        .any(|partition| partition.span.covers(span)) =>
                {
                    Some(format!("the keys {span} have no quorum"))
                }
                _ => None,
            })
    }
}

impl fmt::Display for PartitionRecovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: group {} ", self.span, self.group)?;
        let Some(Survivor {
            host,
            group,
            last,
            committed,
        }) = self.source
        else {
            return f.write_str("has no survivor, and restarts EMPTY");
        };
        write!(f, "is rebuilt from host {host}")?;
        if group != self.group {
            write!(f, " and its replica of group {group}")?;
        }
        write!(f, " (last entry {last}, committed {committed})")
    }
}

impl fmt::Display for RecoveryPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("every group has a quorum, so there is nothing to recover");
        }
        if self.is_unfinished {
            writeln!(f, "an unfinished recovery is completed")?;
        }
        if let Some(map) = &self.map {
            writeln!(f, "the map is rebuilt from epoch {}", map.epoch)?;
        }
        self.partitions
            .iter()
            .try_for_each(|partition| writeln!(f, "{partition}"))?;
        f.write_str("Consequences:")?;
        let sources = || self.partitions.iter().map(|partition| partition.source);
        let consequences = [
            (
                self.map.is_some(),
                "Changes of the map that no survivor knows are lost: added hosts, drains and moves.",
            ),
            (
                sources().any(|source| source.is_none()),
                "All data of a partition without a survivor is lost.",
            ),
            (
                sources().any(|source| source.is_some()),
                "Acknowledged writes that a survivor has not received are lost. Their number is unknown.",
            ),
            (
                sources()
                    .flatten()
                    .any(|source| source.committed < source.last),
                "A survivor's entries after the committed entry take effect, even if they were never acknowledged.",
            ),
            (
                true,
                "The lost hosts must not run while they cannot reach the other hosts: they would serve their old data.",
            ),
        ];
        consequences
            .into_iter()
            .filter(|(applies, _)| *applies)
            .try_for_each(|(_, text)| write!(f, "\n* {text}"))
    }
}
