//! [`Case`]: a row of the comparison.

use std::time::Duration;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::Options;
use super::member::Pace;
use super::table::{COMMAND_BYTES, snapshot_bytes};

/// The median latency at the sustained rate is the round trip plus this time.
const QUEUEING_DELAY: Duration = Duration::from_millis(50);
const SMALL_STATE_KEYS: u32 = 1000;
/// The log between two snapshots of a small state, which is quorate's default.
const SMALL_STATE_INTERVAL_BYTES: u64 = 64 << 20;
/// The log between two snapshots of a large state, as a multiple of a snapshot. quorate's
/// default rounds this size up.
const LARGE_STATE_INTERVAL_FACTOR: u64 = 4;

/// A state, a runtime and a load.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub(super) enum Case {
    /// A large state, on the current-thread runtime, at 2 ms
    Large,
    /// 1,000 keys, on the current-thread runtime, at 2 ms
    Small,
    /// 1,000 keys, on the multi-thread runtime, at 60 ms
    Distant,
    /// 1,000 keys and 64 callers, on the multi-thread runtime, at 0.2 ms
    Callers,
}

impl Case {
    pub(super) fn label(self, options: &Options) -> String {
        match self {
            Self::Large => format!("{} keys", options.keys),
            Self::Small => format!("{SMALL_STATE_KEYS} keys"),
            Self::Distant => format!("multi-thread, {:?}", self.round_trip(options)),
            Self::Callers => "multi-thread, 64 callers".to_owned(),
        }
    }

    pub(super) fn keys(self, options: &Options) -> u32 {
        match self {
            Self::Large => options.keys,
            _ => SMALL_STATE_KEYS,
        }
    }

    pub(super) const fn is_multi_thread(self) -> bool {
        matches!(self, Self::Distant | Self::Callers)
    }

    pub(super) fn round_trip(self, options: &Options) -> Duration {
        let micros = match self {
            Self::Large | Self::Small => 2000,
            Self::Distant => 60_000,
            Self::Callers => 200,
        };
        Duration::from_micros(options.round_trip_micros.unwrap_or(micros))
    }

    pub(super) fn pace(self, options: &Options) -> Pace {
        match self {
            Self::Callers => Pace::Callers(64),
            _ => Pace::Saturated(self.round_trip(options) + QUEUEING_DELAY),
        }
    }

    /// Returns the number of writes between two snapshots of a member.
    pub(super) fn writes_per_snapshot(self, options: &Options) -> u64 {
        let bytes = match self {
            Self::Large => LARGE_STATE_INTERVAL_FACTOR * snapshot_bytes(options.keys),
            _ => SMALL_STATE_INTERVAL_BYTES,
        };
        bytes / COMMAND_BYTES as u64
    }
}
