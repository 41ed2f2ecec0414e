//! The wall clock of this member.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate::machine::LogTime;

/// Returns the Unix time in milliseconds, which is the unit of log time.
pub(crate) fn wall_time() -> LogTime {
    LogTime(since_unix_epoch().as_millis() as u64)
}

/// Returns the time since the Unix epoch.
pub(crate) fn since_unix_epoch() -> Duration {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}
