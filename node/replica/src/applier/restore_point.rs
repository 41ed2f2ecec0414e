//! [`RestorePoint`]: the step from the restored state to the log of the new cluster.
//! [`Restoration`](crate::origin::restoration) explains why that log begins at a higher index.

use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_consensus_api::{ChangePosition, ClusterId, Failure, Index, Wire, wire};

use crate::applier::command_gap::CommandGap;
use crate::applier::skipped::Skipped;
use crate::applier::{AnyApplier, catch_panic};

/// What a restored cluster knows about the clusters before it. It is replicated state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RestorePoint {
    /// The index of the restored state in the old log.
    last: Index,
    /// The position after the last command of the restored state.
    commands_end: ChangePosition,
    /// The first position of the old cluster that has not taken effect.
    end: ChangePosition,
    /// The index after which the new log begins.
    start: Index,
    /// The [gaps](Self::gaps) of the earlier restores, oldest first.
    earlier: Vec<(Index, Index)>,
    /// The clusters that have created the restored events of the outbox, oldest first. Each has
    /// the sequence number of its last event.
    pub(super) event_origins: Vec<(ClusterId, u64)>,
}

wire!(RestorePoint {
    last,
    commands_end,
    end,
    start,
    earlier,
    event_origins
});

impl RestorePoint {
    /// Decodes the last field of a snapshot's header or of a progress record. It is missing unless
    /// the cluster was restored.
    pub(super) fn decode(from: &mut Bytes) -> Option<Box<Self>> {
        Self::take(from).ok().map(Box::new)
    }

    /// Returns the position at which a change stream continues, if it has read exactly the
    /// commands of the restored state.
    pub(super) fn resume(&self, position: ChangePosition) -> Option<ChangePosition> {
        let is_at_end = (self.commands_end..=self.end).contains(&position);
        is_at_end.then_some(ChangePosition::after_entry(self.start))
    }

    /// Returns the last entry that was restored as a whole, and the start of the new log, for each
    /// restore so far.
    fn gaps(&self) -> impl Iterator<Item = (Index, Index)> {
        self.earlier
            .iter()
            .copied()
            .chain([(self.end.index.prev(), self.start)])
    }

    /// Returns whether the snapshot of entry `index` holds the same state as a restored database
    /// that is at entry `applied`.
    pub(super) fn renumbers(&self, applied: Index, index: Index) -> bool {
        self.last == applied && self.start == index
    }
}

impl AnyApplier {
    /// Makes the end of the bootstrap move the restored state to the start of the new log. `end`
    /// is the first position of the old cluster that has not taken effect.
    pub(crate) const fn await_start(&mut self, end: ChangePosition) {
        self.restored_end = Some(end);
    }

    /// Returns the clusters that have created the restored events of the outbox, oldest first. Each
    /// has the sequence number of its last event. This cluster has created all later events.
    pub fn event_origins(&self) -> &[(ClusterId, u64)] {
        self.restore_point
            .as_ref()
            .map_or(&[], |point| &point.event_origins)
    }

    /// Returns whether a restore has discarded the entry `index` of an earlier cluster, or a part
    /// of that entry.
    pub fn is_discarded(&self, index: Index) -> bool {
        let mut gaps = self.restore_point.iter().flat_map(|point| point.gaps());
        gaps.any(|(last, start)| last < index && index < start)
    }

    /// Moves the restored state, which ends before `end`, to the index `start`.
    pub(super) fn begin_new_log(
        &mut self,
        end: ChangePosition,
        start: Index,
    ) -> Result<(), Failure> {
        let machine = &mut self.machine;
        let pending = catch_panic(|| machine.pending_events()).map_err(|cause| {
            Failure(format!(
                "the restored outbox cannot be read: {cause}; let `Outbox::pending` read the schema of the backup, and return no events if that has no outbox"
            ))
        })?;
        catch_panic(|| {
            machine.cluster_restored(start);
            Ok(())
        })?;
        // A database may have been ahead of the recovered log.
        let end = if end <= ChangePosition::after_entry(self.applied.prev()) {
            ChangePosition::after_entry(self.applied)
        } else {
            end
        };
        self.restore_point = Some(Box::new(RestorePoint {
            last: self.applied,
            commands_end: self.commands_end,
            end,
            start,
            earlier: self.restore_point.iter().flat_map(|it| it.gaps()).collect(),
            event_origins: origins_of(pending, self.event_origins(), self.restored_cluster),
        }));
        // The old cluster may have had commands at the positions up to `start`.
        self.commands_end = ChangePosition::after_entry(start);
        self.snapshot_gap = CommandGap {
            from: self.commands_end,
            upto: start,
        };
        self.skipped = Skipped::after(start);
        self.applied = start;
        // The records of a database follow with its next transaction, so that the database is
        // never ahead of the first checkpoint.
        self.require_new_base();
        Ok(())
    }
}

/// Returns the origins of the `pending` events. The `old` cluster has created those that it has
/// not `inherited`. No origin claims a number above the pending events.
pub fn origins_of(
    pending: Option<RangeInclusive<u64>>,
    inherited: &[(ClusterId, u64)],
    old: Option<ClusterId>,
) -> Vec<(ClusterId, u64)> {
    let Some(pending) = pending else {
        return Vec::new();
    };
    let mut origins = inherited.to_vec();
    origins.retain(|(_, last)| last >= pending.start());
    if origins.last().is_none_or(|(_, last)| last < pending.end()) {
        origins.extend(old.map(|old| (old, *pending.end())));
    }
    // A partition may have received only the older events, and continues with the next number.
    for (_, last) in &mut origins {
        *last = (*last).min(*pending.end());
    }
    origins.dedup_by_key(|(_, last)| *last);
    origins
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::fixtures::hex;

    const FIRST: ClusterId = ClusterId([1; 16]);
    const SECOND: ClusterId = ClusterId([2; 16]);

    #[test]
    fn origins_keep_each_cluster_with_a_pending_event() {
        for (pending, expected) in [
            (None, &[][..]),
            (Some(3..=5), &[(FIRST, 5)]),
            (Some(2..=3), &[(FIRST, 3)]),
            (Some(5..=9), &[(FIRST, 5), (SECOND, 9)]),
            (Some(6..=9), &[(SECOND, 9)]),
        ] {
            assert_eq!(origins_of(pending, &[(FIRST, 5)], Some(SECOND)), expected);
        }
    }

    #[test]
    fn restore_point_matches_golden_bytes() {
        let position = |index, offset| ChangePosition {
            index: Index(index),
            offset,
        };
        let point = RestorePoint {
            last: Index(5),
            commands_end: position(4, 2),
            end: position(6, 0),
            start: Index(9),
            earlier: vec![(Index(1), Index(3))],
            event_origins: vec![(FIRST, 7)],
        };
        let mut expected = hex(
            "0500000000000000 0400000000000000 02000000 0600000000000000 00000000 0900000000000000 \
             01000000 0100000000000000 0300000000000000 01000000 01010101010101010101010101010101 0700000000000000",
        );
        let mut out = BytesMut::new();
        point.put(&mut out);
        assert_eq!(out, expected);
        assert_eq!(RestorePoint::decode(&mut expected), Some(Box::new(point)));
        assert_eq!(RestorePoint::decode(&mut Bytes::new()), None);
    }
}
