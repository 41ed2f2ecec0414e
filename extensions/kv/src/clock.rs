//! The wall clock of this member.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate::LogTime;

/// What the clock shows, as the log counts time.
pub fn wall_time() -> LogTime {
    LogTime(since_1970().as_millis() as u64)
}

/// The same in full.
pub fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
