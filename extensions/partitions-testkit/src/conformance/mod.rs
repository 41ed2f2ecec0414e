//! Conformance suites for [`Partition`] and [`DiskPartition`]. One call checks an implementation
//! against the contract of its trait.
//!
//! The suites apply your commands to the unsplit state, and to two halves on both sides of a key.
//! They repeat that for several keys, with halves that are separate from the start, and with halves
//! that a split creates in the middle or at the end of the commands. The halves must have the
//! responses, answers, timers and events of the unsplit state.
//!
//! State that no command or query reads is compared by its snapshot in memory, and by its
//! [digest](quorate_node::DiskStateMachine::digest_view) on disk. So the suites miss such a table
//! only if the digest omits it too.
//!
//! A call that fails panics with one line, which names the violated guarantee (a "promise" in the
//! message) and the observation. Commands and queries are numbered from 0:
//!
//! ```text
//! DiskPartition promise 2 (Complete pages): after 12 commands, a split that moves all keys gives another digest than the unsplit state; `copy_range` forgets a table, or some state belongs to no key
//! ```
//!
//! # Limits
//!
//! The suites run the newest version of the state machine. They do not check old variants of pages
//! and migrations, which are guarantees 5 and 6 of [`DiskPartition`].
//!
//! If both halves in memory get a copy of some state, such as the outbox, their snapshots differ
//! from those of separate states. The suite then still finds a field that `split_off` forgets or
//! does not remove, but a field that it divides at the wrong key only through commands and queries.

pub mod disk_partition;
mod halves;
mod outbox;
pub mod partition;
mod script;
mod subject;

use std::fmt::Debug;
use std::path::Path;

use quorate_node::DiskError;
use quorate_partitions::{DiskPartition, KeyRange, Partition, PartitionedOutbox};
pub use quorate_testkit::conformance::Broken;
use quorate_testkit::internal::panic_on_violation;

/// Checks all guarantees of a partition in memory. `make` returns an empty state. `commands` and
/// `queries` return the requests of clients, which should cover all of your code, on several keys.
///
/// # Panics
/// If a guarantee is violated.
pub fn partition<S: Partition>(
    make: impl Fn() -> S + Send + Sync + 'static,
    commands: impl Fn() -> Vec<S::Command>,
    queries: impl Fn() -> Vec<S::Query>,
) {
    panic_on_violation(partition::all(make, commands, queries));
}

/// Checks a partition in memory like [`partition`](fn@partition), and also its outbox. Events are
/// compared by their debug output.
///
/// # Panics
/// If a guarantee is violated.
pub fn partition_with_outbox<S: Partition + PartitionedOutbox<S::Command, Event: Debug>>(
    make: impl Fn() -> S + Send + Sync + 'static,
    commands: impl Fn() -> Vec<S::Command>,
    queries: impl Fn() -> Vec<S::Query>,
) {
    panic_on_violation(partition::all_with_outbox(make, commands, queries));
}

/// Checks the guarantees of a partition on disk, in temporary directories. `open` is the function
/// that you pass to `open_on_disk`. `commands` and `queries` are as for [`partition`](fn@partition).
/// `queries` also gets a range, for the queries of a scan. The suite skips those of its queries
/// that have keys outside that range.
///
/// # Panics
/// If a guarantee is violated.
pub fn disk_partition<D: DiskPartition>(
    open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
    commands: impl Fn() -> Vec<D::Command>,
    queries: impl Fn(&KeyRange) -> Vec<D::Query>,
) {
    panic_on_violation(disk_partition::all(open, commands, queries));
}

/// Checks a partition on disk like [`disk_partition`](fn@disk_partition), and also its outbox.
/// Events are compared by their debug output.
///
/// # Panics
/// If a guarantee is violated.
pub fn disk_partition_with_outbox<
    D: DiskPartition + PartitionedOutbox<D::Command, Event: Debug>,
>(
    open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
    commands: impl Fn() -> Vec<D::Command>,
    queries: impl Fn(&KeyRange) -> Vec<D::Query>,
) {
    panic_on_violation(disk_partition::all_with_outbox(open, commands, queries));
}
