//! Items that only quorate's own crates use. They may change in any release.

pub use crate::format::stop_file::recover_command;
pub use crate::location::LOG_LOCATION;
pub use crate::replacement::{LogReplacement, is_log_file};
pub use crate::restore_mark::RestoreMark;
pub use crate::snapshots::directory::snapshot_group;
#[cfg(feature = "tool")]
pub use crate::tool::repair::locate as locate_own_log;

/// A disk that injects faults.
#[cfg(any(test, feature = "test-disks"))]
pub mod faulty {
    pub use crate::faulty::*;
}

/// A simulated disk that loses unsynced data.
#[cfg(any(test, feature = "test-disks"))]
pub mod simulated {
    pub use crate::simulated::*;
}
