//! [`TableConfig`]: the options of a table on one host, each with its default and its range.

use std::time::Duration;

use quorate_consensus_api::OptionError;
use quorate_options::options;

use crate::protocol::Limits;
use crate::time::millis;

/// Memory that the default of `host_data_bytes_max` leaves for the program, the cache of the log,
/// and requests in flight.
const RESERVED_BYTES: u64 = 128 << 20;

options! {
    /// The options of a [`Table`](crate::Table). Use the same values on all hosts. Only
    /// `host_retention_bytes_max` and `host_data_bytes_max` may differ.
    ///
    /// # Memory
    ///
    /// Sizes are estimates: each record counts as its key, its value and 160 bytes. A command can
    /// take a partition beyond a limit in bytes, and later commands then remove the oldest records
    /// until the rest fits.
    ///
    /// Each host measures its replicas once per `lock_timeout`. It stays within
    /// `host_retention_bytes_max` as long as it receives less than a quarter of that limit between
    /// two measurements, which is 64 MiB/s by default.
    ///
    /// The data can exceed `host_data_bytes_max` by the writes between two measurements, and by
    /// replicas that move to the host. Writes succeed again when the host is below its limit, or
    /// six times `request_deadline` after the host has died or lost the replica. If only held
    /// versions exceed the limit, the holds of readers end, and the holds of backups stay.
    ///
    /// Both limits of a host act through the log, so a partition follows the tightest limit of its
    /// hosts, and a partition without a quorum cannot be trimmed.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct TableConfig {
        /// Timeout of a transaction or a read, including all retries. A request to a partition that
        /// was sent before the timeout gets at least `lock_timeout` to complete, and a transaction
        /// whose turn on a contended key has begun may finish it.
        request_deadline: Duration = [10 s] in [2 ms ..= 24 h],
        /// Time that a host waits for the lock of an undecided transaction before it aborts that
        /// transaction, and for a silent host in the queue of a key. Also the interval at which a
        /// host checks its memory limits. Must be shorter than `request_deadline`, and should be
        /// well above the latency of two writes.
        lock_timeout: Duration = [2 s] in [1 ms ..= 24 h],
        /// Enables the clock-bound wait (commit wait): commits and reads return only once their
        /// timestamp is certainly in the past, which orders them in real time. Every host needs
        /// this option, and a clock with a [bound](quorate_consensus_api::Clock::wall_bound).
        clock_bound_wait: bool = [false] in [any],
        /// Maximum lead of a timestamp over a partition's log time. Does not apply to timestamps
        /// that another partition has accepted.
        clock_ahead_max: Duration = [10 s] in [1 ms ..= 24 h],
        /// Time for which a version is kept after it was replaced.
        history_retention: Duration = [1 min] in [1 ms ..= 10_000 days],
        /// Maximum bytes of replaced versions in one partition. Above this limit the oldest
        /// versions are collected early.
        history_bytes_max: u64 = [64 MiB] in [1 KiB ..],
        /// Time for which the outcome of a transaction is kept. Older transaction names expire.
        /// Must be longer than `request_deadline`.
        outcome_retention: Duration = [10 min] in [3 ms ..= 10_000 days],
        /// Maximum bytes of outcomes in one partition. Above this limit the oldest transaction
        /// names expire early.
        outcome_bytes_max: u64 = [64 MiB] in [1 MiB ..],
        /// Maximum bytes of replaced versions and outcomes in all replicas on this host together.
        /// Above 3/4 of this limit, the host makes its largest partitions collect their oldest
        /// records early. The last quarter is for the writes between two checks.
        host_retention_bytes_max: u64 = [512 MiB] in [1 KiB ..],
        /// Bytes of current and held versions in all replicas on this host, above which its
        /// partitions reject writes that add data. Such a write fails with
        /// [`Error::Full`](crate::Error::Full). `None` selects half of the memory that the
        /// process's memory limit leaves after `host_retention_bytes_max` and 128 MiB, and at least
        /// an eighth of that limit. On systems other than Linux, `None` means no limit.
        host_data_bytes_max: Option<u64> = [None] in [1 KiB ..],
        /// Seed that replaces the system's random numbers, for simulators. No two tables may ever
        /// use the same seed, not even after a restart.
        seed: Option<u64> = [None] in [0 ..],
    }
    fits Self::fits;
}

impl TableConfig {
    /// Checks the options that depend on each other.
    fn fits(&self) -> Result<(), OptionError> {
        let Self {
            request_deadline,
            lock_timeout,
            outcome_retention,
            ..
        } = self;
        if lock_timeout >= request_deadline {
            let problem = format!(
                "is {lock_timeout:?}; it must be below request_deadline, or requests time out before a lock does"
            );
            return Err(OptionError::new("lock_timeout", problem));
        }
        if outcome_retention <= request_deadline {
            let problem = format!(
                "is {outcome_retention:?}; it must be above request_deadline, or transaction names expire while in use"
            );
            return Err(OptionError::new("outcome_retention", problem));
        }
        Ok(())
    }

    /// Derives `host_data_bytes_max` from the memory limit, unless the option is set or the limit
    /// is unknown. The other half of the memory is for the copy of a range during a split.
    pub(crate) fn within_memory(mut self, memory_bytes: Option<u64>) -> Self {
        let reserved_bytes = self.host_retention_bytes_max.saturating_add(RESERVED_BYTES);
        let derived =
            memory_bytes.map(|bytes| (bytes.saturating_sub(reserved_bytes) / 2).max(bytes / 8));
        self.host_data_bytes_max = self.host_data_bytes_max.or(derived);
        self
    }

    /// Returns the time after which a history hold or an alarm ends unless it is renewed. It covers
    /// several renewals that time out.
    pub(crate) fn lease(&self) -> Duration {
        self.request_deadline * 6
    }

    /// Returns the options that each command carries to its tablet.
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
