//! The units of time in which leadership and snapshot transfers judge the members.

use std::time::Duration;

use crate::context::Context;

/// Number of rounds after which an impairment makes a leader hand over.
pub(crate) const LASTING_ROUNDS: u32 = 4;

/// Returns `count` times `election_timeout_min`.
pub(crate) fn timeouts(count: u32, cx: &Context) -> Duration {
    cx.config.election_timeout_min.saturating_mul(count)
}

/// Returns the length of `count` rounds. A *round* is half an election timeout.
pub(crate) fn rounds(count: u32, cx: &Context) -> Duration {
    timeouts(count, cx) / 2
}
