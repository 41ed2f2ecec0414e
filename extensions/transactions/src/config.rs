//! [`TableConfig`]: the options of a table on one host, each with its default and its range.

use std::time::Duration;

use consensus_api::{OptionError, options};

use crate::protocol::Limits;
use crate::time::millis;

options! {
    /// The options of a [`Table`](crate::Table). Give all hosts the same.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct TableConfig {
        /// How long a transaction or a read is tried.
        request_deadline: Duration = [10 s] in [2 ms ..= 24 h],
        /// How long a host watches a lock whose transaction is undecided before it aborts that transaction. Shorter than
        /// `request_deadline`, and well above the time of two writes.
        lock_timeout: Duration = [2 s] in [1 ms ..= 24 h],
        /// Whether commits and reads are answered only once their time is certainly past, which orders all of them in real time. Every
        /// host needs it, and a clock with a [bound](consensus_api::Clock::wall_bound).
        clock_bound_wait: bool = [false] in [any],
        /// How far a time may be ahead of a partition's log time, unless another partition has accepted it.
        clock_ahead_max: Duration = [10 s] in [1 ms ..= 24 h],
        /// How long a version is kept after it was replaced.
        history_retention: Duration = [1 min] in [1 ms ..= 10_000 days],
        /// What such versions may take in one partition; beyond it the oldest go early.
        history_bytes_max: u64 = [64 MiB] in [1 KiB ..],
        /// How long the outcome of a transaction is remembered; then names of its age expire. Longer than `request_deadline`.
        outcome_retention: Duration = [10 min] in [3 ms ..= 10_000 days],
        /// What outcomes may take in one partition; beyond it the oldest names expire early.
        outcome_bytes_max: u64 = [64 MiB] in [1 MiB ..],
        /// For simulators: replaces the system's random numbers. No two tables may ever have the same, not even after a restart.
        seed: Option<u64> = [None] in [0 ..],
    }
    fits Self::fits;
}

impl TableConfig {
    fn fits(&self) -> Result<(), OptionError> {
        let Self { request_deadline, lock_timeout, outcome_retention, .. } = self;
        if lock_timeout >= request_deadline {
            let problem = format!(
                "is {lock_timeout:?}; it must be below request_deadline, or no request outlasts a lock"
            );
            return Err(OptionError::new("lock_timeout", problem));
        }
        if outcome_retention <= request_deadline {
            let problem = format!(
                "is {outcome_retention:?}; it must be above request_deadline, or names expire in use"
            );
            return Err(OptionError::new("outcome_retention", problem));
        }
        Ok(())
    }

    pub(crate) fn limits(&self) -> Limits {
        Limits {
            clock_ahead_max_ms: millis(self.clock_ahead_max),
            history_ms: millis(self.history_retention),
            history_bytes_max: self.history_bytes_max,
            outcome_ms: millis(self.outcome_retention),
            outcome_bytes_max: self.outcome_bytes_max,
        }
    }
}
