//! [`DiskSpaceMonitor`]: while the disk is full, a node makes no new proposals, and transfers
//! leadership if the engine supports that.
//!
//! The node still writes entries that it accepted earlier and entries from other leaders, until
//! only the log's reserve for hard state and compactions is left. From then on it drops messages
//! with commands. The log is written in order, so a command that does not fit would block votes,
//! and the compactions that free space.

use consensus_api::internal::mutation::mutated;
use consensus_api::{DiskSpace, Entry, EntryKind, Time};

use crate::replica::context::Context;

/// Tracks whether the log has free space for more entries.
#[derive(Debug)]
pub(crate) struct DiskSpaceMonitor {
    disk_space: DiskSpace,
    /// The time of the next attempt to transfer leadership.
    transfer_at: Time,
}

impl DiskSpaceMonitor {
    pub(crate) const fn new() -> Self {
        Self {
            disk_space: DiskSpace::Ample,
            transfer_at: Time::ZERO,
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.disk_space != DiskSpace::Ample
    }

    /// Returns whether the log can accept these entries from another member.
    pub(crate) fn can_accept(&self, entries: &[Entry]) -> bool {
        if mutated("node/full-log-takes-commands") {
            return true;
        }
        let has_commands =
            |entry: &Entry| matches!(entry.kind, EntryKind::Commands | EntryKind::Sessions);
        self.disk_space != DiskSpace::Spent || !entries.iter().any(has_commands)
    }

    /// Records the log's free space, and warns the operator about a change.
    pub(crate) fn set_disk_space(&mut self, disk_space: DiskSpace, cx: &mut Context) {
        if self.disk_space == disk_space {
            return; // the common case
        }
        if !self.is_full() {
            self.transfer_at = Time::ZERO;
        }
        if let Some(warning) =
            disk_space.note_of_change(std::mem::replace(&mut self.disk_space, disk_space))
        {
            cx.warn(warning.to_owned());
        }
    }

    /// Returns whether a leadership transfer is due now, and schedules the next attempt. A leader
    /// with a full disk tries periodically.
    pub(crate) fn is_transfer_due(&mut self, cx: &Context) -> bool {
        let is_due = cx.now >= self.next_transfer(cx);
        if is_due {
            self.transfer_at = cx.now + cx.config.election_timeout_max;
        }
        is_due
    }

    /// Returns the time of the next attempt to transfer leadership, or [`Time::MAX`] if no attempt
    /// is needed or possible.
    pub(crate) fn next_transfer(&self, cx: &Context) -> Time {
        if self.is_full() && cx.leads() && cx.capabilities.leadership_transfer {
            self.transfer_at
        } else {
            Time::MAX
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::context::tests::context;

    #[test]
    fn leader_with_full_disk_retries_transfer_periodically() {
        let mut leader = context(1);
        let mut space = DiskSpaceMonitor::new();
        assert!(!space.is_transfer_due(&leader));
        space.set_disk_space(DiskSpace::Scarce, &mut leader);
        assert!(space.is_transfer_due(&leader) && !space.is_transfer_due(&leader));
        assert_eq!(
            space.next_transfer(&context(2)),
            Time::MAX,
            "a follower has no leadership to transfer"
        );
        leader.now = space.next_transfer(&leader);
        assert!(space.is_transfer_due(&leader));
        space.set_disk_space(DiskSpace::Ample, &mut leader);
        assert!(!space.is_full() && space.next_transfer(&leader) == Time::MAX);
        assert_eq!(
            leader.warnings.texts().len(),
            2,
            "{:?}",
            leader.warnings.texts()
        );
    }
}
