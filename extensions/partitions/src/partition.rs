//! [`Partition`]: a state machine that holds some of the keys.

use quorate_consensus_api::{LogTime, Queryable};

use crate::impediment::Impediment;
use crate::key::Key;

/// The state machine of a partition. Each partition has its own instance, which holds the keys of
/// that partition.
///
/// An implementation must guarantee the following, in addition to the contract of
/// [`StateMachine`](quorate_consensus_api::StateMachine):
/// 1. **Declared keys.** A command or a query touches only the keys that [`keys`](Self::keys) and
///    [`query_keys`](Self::query_keys) return. Both functions depend only on their argument, in
///    every version of the program.
/// 2. **Lossless splits.** After [`split_off`](Self::split_off), each half responds for its keys as
///    the whole would have.
/// 3. **All state is in snapshots.** [`applied`](quorate_consensus_api::StateMachine::applied) is `None`.
///    For a state in a database, implement [`DiskPartition`](crate::DiskPartition) instead.
///
/// The state machine receives only commands and queries whose keys all belong to its partition at
/// that position of the log.
///
/// The state that `split_off` returns continues in another log. There,
/// [`ApplyContext::index`](quorate_consensus_api::ApplyContext::index) continues at a higher number,
/// as after a restore or a recovery, and log time may be slightly behind.
///
/// A [timer](quorate_consensus_api::StateMachine::next_timer) fires in the partition that has the keys of
/// its command, so `split_off` moves each timer with its keys.
/// [`members_changed`](quorate_consensus_api::StateMachine::members_changed) is not called, because keys
/// move between groups. [`view_for`](Queryable::view_for) is not called either: a query delays the
/// commands of its partition.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be partitioned",
    note = "implement `Partition` for it: `keys`, `query_keys` and `split_off`"
)]
pub trait Partition: Queryable + Sized {
    /// True for the state machine of a table, whose transactions span partitions. A backup of its
    /// single partitions would be inconsistent. Only `quorate-transactions` sets it.
    const IS_TABLE: bool = false;

    /// Returns the keys of a command: one key, or several keys of the same partition.
    fn keys(command: &Self::Command) -> impl IntoIterator<Item = impl AsRef<[u8]>>;

    /// Returns the keys of a query: one key, or several keys of the same partition. A query for
    /// [`scan`](crate::Partitions::scan) needs none.
    fn query_keys(query: &Self::Query) -> impl IntoIterator<Item = impl AsRef<[u8]>>;

    /// Returns the number of locks that should have been released by `now`, the wall-clock time of
    /// this host. The [report](crate::Report) shows the number. The leader calls this method once
    /// per report, between commands, so it must be cheap. The default is 0.
    fn stuck_locks(&self, _now: LogTime) -> u64 {
        0
    }

    /// Returns the reasons why the state machine refuses requests at `now`. Called like
    /// [`stuck_locks`](Self::stuck_locks).
    fn impediments(&self, _now: LogTime) -> Vec<Impediment> {
        Vec::new()
    }

    /// Returns true if `command` is background work of the service, which clients must not starve. Such
    /// a command takes no request budget, and may overtake other commands.
    fn is_internal(_command: &Self::Command) -> bool {
        false
    }

    /// Removes and returns the state of the keys at or above `at`, with a copy of any state that
    /// both halves need. The result is sent to its new group as a snapshot, and restored there.
    /// Never called for hash partitions.
    #[must_use]
    fn split_off(&mut self, at: &[u8]) -> Self;

    /// Returns the approximate size of the state in bytes. The method runs between commands, so it
    /// should read a counter. The result need not be equal on all replicas.
    ///
    /// With the default, `None`, the host measures the size of a snapshot, and caches the result.
    fn size_bytes(&self) -> Option<u64> {
        None
    }

    /// Returns a key that divides the state into two parts of about equal size. The method is
    /// called once for each automatic split. The result need not be equal on all replicas.
    ///
    /// With the default, `None`, a range in memory splits only at the keys that you pass to
    /// [`split`](crate::Partitions::split).
    fn split_key(&self) -> Option<Key> {
        None
    }
}
