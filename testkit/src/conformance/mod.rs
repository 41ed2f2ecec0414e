//! Conformance suites for engines, storages, transports and state machines. One call checks an
//! implementation against the guarantees of its trait.
//!
//! ```
//! use quorate_testkit::conformance;
//! use quorate::local::{LocalNetwork, MemoryLog};
//!
//! // A durable log. The closure creates a new location, and returns a function that opens the log there, any number of times:
//! //     conformance::log_storage(|| {
//! //         let directory = tempfile::tempdir().unwrap();
//! //         move || MyLog::open(directory.path())
//! //     });
//! // `conformance::snapshot_storage` takes the same closure, and checks the log's snapshot storage.
//!
//! // A volatile log:
//! # fn in_your_tests() {
//! conformance::volatile_log_storage(MemoryLog::new);
//! conformance::volatile_snapshot_storage(MemoryLog::new);
//! # }
//!
//! // A transport, in the runtime that it needs. The closure returns the unattached transports of nodes 1, 2 and 3.
//! # async fn in_your_runtime() {
//! conformance::transport(async || {
//!     let network = LocalNetwork::new();
//!     [1, 2, 3].map(|node| network.transport(node))
//! })
//! .await;
//! # }
//! ```
//!
//! A call that fails panics with one line, which names the violated guarantee (a "promise" in the
//! message) and the observation:
//!
//! ```text
//! LogStorage promise 2 (Durable): batch 3 of 3 was reported durable and is not there when the log is opened again
//! ```
//!
//! # Running single checks
//!
//! Each guarantee has its own function in [`engine`](mod@engine),
//! [`state_machine`](mod@state_machine), [`log_storage`](mod@log_storage), [`log_reader`],
//! [`snapshot_storage`](mod@snapshot_storage) or [`transport`](mod@transport). These functions
//! return [`Broken`] instead of panicking. Use them to test one guarantee at a time while you write
//! a backend.
//!
//! # Limits
//!
//! [`log_storage`](fn@log_storage) drops and reopens the log after every prefix of a generated
//! sequence of batches, and compares the log with an in-memory model. That detects data that is
//! never written or never read back. It does not detect a missing sync, because written data stays
//! visible while the machine runs. If you have a simulated disk that can lose unsynced data,
//! [`crashing_log_storage`] cuts its power at every single operation. No suite can corrupt your
//! files, so test [`LogStorage`] guarantee 4 and
//! [`SnapshotStorage`](quorate_consensus_api::SnapshotStorage) guarantee 3 yourself.
//!
//! The suites need no runtime. They poll with a waker, and time out after [10
//! seconds](waiting::TIMEOUT). A backend that does not wake its caller therefore fails too.

pub(crate) mod broken;
mod crashes;
pub mod disk_state_machine;
mod driven_log;
pub mod engine;
pub mod log_reader;
pub mod log_storage;
pub(crate) mod script;
pub mod snapshot_storage;
pub mod state_machine;
pub mod transport;
mod trio;
pub mod waiting;
mod workload;

use std::path::Path;

use quorate_consensus_api::{Engine, LogStorage, StateMachine, Transport};
use quorate_node::{DiskError, DiskStateMachine};

pub use crate::model::Model;
pub use broken::Broken;
use broken::{panic_on_violation, require};
pub use crashes::{crashes, crashing_log_storage};

/// Checks all guarantees of a durable log. `fresh` creates a new, empty location, and returns a
/// function that opens the log there. That function is called again each time after the log was
/// dropped.
///
/// # Panics
/// If a guarantee is violated.
pub fn log_storage<O, S>(fresh: impl FnMut() -> O)
where
    O: FnMut() -> S,
    S: LogStorage,
{
    panic_on_violation(log_storage::all(fresh));
}

/// Checks the guarantees of a log that loses its contents when it is dropped: all except those
/// about reopening.
///
/// # Panics
/// If a guarantee is violated.
pub fn volatile_log_storage<S: LogStorage>(make: impl FnMut() -> S) {
    panic_on_violation(log_storage::all_volatile(make));
}

/// Checks all guarantees of a durable log's snapshot storage. `fresh` works as for
/// [`log_storage`](fn@log_storage).
///
/// # Panics
/// If a guarantee is violated.
pub fn snapshot_storage<O, S>(fresh: impl FnMut() -> O)
where
    O: FnMut() -> S,
    S: LogStorage,
{
    panic_on_violation(snapshot_storage::all(fresh));
}

/// Checks the guarantees of the snapshot storage of a log that loses its contents when it is
/// dropped.
///
/// # Panics
/// If a guarantee is violated.
pub fn volatile_snapshot_storage<S: LogStorage>(make: impl FnMut() -> S) {
    panic_on_violation(snapshot_storage::all_volatile(make));
}

/// Checks all guarantees of a transport. `make` returns the unattached transports of nodes 1, 2 and
/// 3, in this order, which must be able to reach each other. It is called at least once for each
/// guarantee.
///
/// # Panics
/// If a guarantee is violated.
pub async fn transport<T: Transport>(make: impl AsyncFnMut() -> [T; 3]) {
    panic_on_violation(transport::all(make).await);
}

/// Checks all guarantees of an engine with these options, on a cluster of three members.
///
/// # Panics
/// If a guarantee is violated.
pub fn engine<E: Engine>(options: &E::Options) {
    panic_on_violation(engine::all::<E>(options));
}

/// Checks all guarantees of a state machine. `make` returns the initial state. `commands` returns
/// the commands to apply, which should cover all of your code.
///
/// # Panics
/// If a guarantee is violated.
pub fn state_machine<S: StateMachine>(
    make: impl Fn() -> S,
    commands: impl Fn() -> Vec<S::Command>,
) {
    panic_on_violation(state_machine::all(make, commands));
}

/// Checks the guarantees of a state on disk, in temporary directories. `open` is the function that
/// you pass to `OnDisk::open`. `commands` returns the commands to apply, which should cover all of
/// your code. `observe` returns a value that is equal for equal states.
///
/// # Panics
/// If a guarantee is violated.
pub fn disk_state_machine<D: DiskStateMachine, V: PartialEq>(
    open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
    commands: impl Fn() -> Vec<D::Command>,
    observe: impl Fn(&D) -> V,
) {
    panic_on_violation(disk_state_machine::all(open, commands, observe));
}
