//! [`DiskSpaceMonitor`]: while the disk is full, a node makes no new proposals.
//!
//! The node still writes entries that it accepted earlier and entries from other leaders, until
//! only the log's reserve for hard state and compactions is left. From then on it drops messages
//! with commands. The log is written in order, so a command that does not fit would block votes,
//! and the compactions that free space.

use quorate_consensus_api::{DiskSpace, Entry, EntryKind};
use quorate_mutation::mutated;

use crate::context::Context;

/// Tracks whether the log has free space for more entries.
#[derive(Debug)]
pub(crate) struct DiskSpaceMonitor {
    disk_space: DiskSpace,
}

impl DiskSpaceMonitor {
    pub(crate) const fn new() -> Self {
        Self {
            disk_space: DiskSpace::Enough,
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.disk_space != DiskSpace::Enough
    }

    /// Returns whether the log can accept these entries from another member.
    pub(crate) fn can_accept(&self, entries: &[Entry]) -> bool {
        if mutated("node/full-log-takes-commands") {
            return true;
        }
        let has_commands =
            |entry: &Entry| matches!(entry.kind, EntryKind::Commands | EntryKind::Sessions);
        self.disk_space != DiskSpace::Exhausted || !entries.iter().any(has_commands)
    }

    /// Records the log's free space, and warns the operator about a change. Returns whether the
    /// free space has changed.
    pub(crate) fn set_disk_space(&mut self, disk_space: DiskSpace, cx: &mut Context) -> bool {
        if self.disk_space == disk_space {
            return false; // the common case
        }
        if let Some(warning) =
            disk_space.warning_of_change(std::mem::replace(&mut self.disk_space, disk_space))
        {
            cx.warn(warning.to_owned());
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::tests::context;

    #[test]
    fn each_change_of_free_space_warns_once() {
        let mut cx = context(1);
        let mut space = DiskSpaceMonitor::new();
        for disk_space in [DiskSpace::Low, DiskSpace::Enough] {
            assert!(space.set_disk_space(disk_space, &mut cx));
            assert!(!space.set_disk_space(disk_space, &mut cx));
            assert_eq!(space.is_full(), disk_space == DiskSpace::Low);
        }
        assert_eq!(cx.warnings.texts().len(), 2, "{:?}", cx.warnings.texts());
    }
}
