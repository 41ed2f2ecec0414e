//! Features that are encoded in reserved values of the store's snapshots.
//!
//! Stored snapshots hold these bytes, so they never change. No other code mentions a reserved
//! value. **Add nothing to this module:** a new feature gets its own command or snapshot format,
//! under the agreed version of the state machine.
//!
//! *Log time* is the timestamp of a log entry, which is equal on all replicas. The *lease clock* is
//! the replicated clock by which leases expire.

use consensus_api::LogTime;

/// The log time in a snapshot whose lease clock uses monotonic time. No entry has a later time.
const MONOTONIC: u64 = u64::MAX;

/// The time that advances the lease clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TimeSource {
    /// Log time, which was this at the last applied entry.
    Log(LogTime),
    /// The waits that members have measured on their monotonic clocks.
    Monotonic,
}

impl Default for TimeSource {
    fn default() -> Self {
        Self::Log(LogTime::ZERO)
    }
}

impl TimeSource {
    /// Returns the field `time` of a snapshot.
    pub(crate) const fn encode(self) -> u64 {
        match self {
            Self::Log(time) => time.0,
            Self::Monotonic => MONOTONIC,
        }
    }

    /// Decodes the field `time` of a snapshot.
    pub(crate) const fn decode(time: u64) -> Self {
        if time == MONOTONIC {
            Self::Monotonic
        } else {
            Self::Log(LogTime(time))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_source_matches_golden_values() {
        for (source, time) in [
            (TimeSource::Log(LogTime(7)), 7),
            (TimeSource::Monotonic, 0xffff_ffff_ffff_ffff),
        ] {
            assert_eq!(source.encode(), time);
            assert_eq!(TimeSource::decode(time), source);
        }
    }
}
