//! [`CommandGap`]: a part of the log without applied commands. A change stream can pass such a part
//! after its compaction.

use bytes::{Buf, BufMut, Bytes};
use quorate_consensus_api::{ChangePosition, Index};

use crate::applier::AnyApplier;

/// The positions from `from` to the end of entry `upto`, at which no command was applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct CommandGap {
    pub(super) from: ChangePosition,
    pub(super) upto: Index,
}

/// Appends the position after the last command: `u64` index and `u32` offset.
pub(super) fn put_commands_end(end: ChangePosition, out: &mut impl BufMut) {
    out.put_u64_le(end.index.0);
    out.put_u32_le(end.offset);
}

/// Decodes the position after the last command of the state at entry `applied`. Earlier releases
/// have not stored the position.
pub(crate) fn get_commands_end(from: &mut Bytes, applied: Index) -> ChangePosition {
    let mut get = || {
        Some(ChangePosition {
            index: Index(from.try_get_u64_le().ok()?),
            offset: from.try_get_u32_le().ok()?,
        })
    };
    get().unwrap_or(ChangePosition::after_entry(applied))
}

impl AnyApplier {
    /// Notes that a snapshot is taken now, so the log may soon be compacted up to the applied
    /// index.
    pub const fn note_snapshot(&mut self) {
        self.snapshot_gap = CommandGap {
            from: self.commands_end,
            upto: self.applied,
        };
    }

    /// Returns the position at which a change stream at `position` can continue without missing a
    /// command, if that position is later.
    pub fn skip_gap(&self, position: ChangePosition) -> Option<ChangePosition> {
        let point = self.restore_point.as_ref();
        if let Some(resumed) = point.and_then(|point| point.resume(position)) {
            return Some(resumed);
        }
        let gaps = [
            CommandGap {
                from: self.commands_end,
                upto: self.applied,
            },
            self.snapshot_gap,
        ];
        let gap = gaps
            .into_iter()
            .find(|gap| gap.from <= position && position.index <= gap.upto)?;
        Some(ChangePosition::after_entry(gap.upto))
    }
}
