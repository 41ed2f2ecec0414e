//! Runs a quorate consensus engine on tokio. This crate holds the code that is the same for all
//! engines.
//!
//! A node consists of two synchronous parts, `Replica` and `Applier`, inside a thin
//! asynchronous driver:
//!
//! ```text
//!             Node (handle)                     The path of a write:
//!                  │ requests                   1 A command is queued on any node.
//!            ┌─────▼─────┐                      2 The queued commands become an entry, encoded once.
//!   frames ◄─┤  Driver   ├─► batches to the log   A follower forwards the entry to the leader.
//!            │ ┌───────┐ │                      3 The leader's engine appends the entry, and replicates
//!            │ │Replica│ │                        it while writing it.
//!            │ └───────┘ │                      4 Followers acknowledge the entry once it is durable.
//!            └─────┬─────┘                      5 The entry commits once it is durable on a quorum.
//!                  │ committed entries          6 Every node applies the entry. The proposing node
//!            ┌─────▼─────┐                        responds with its own state machine's result.
//!            │  Worker   │
//!            │ (Applier) │
//!            └───────────┘
//! ```
//!
//! * [`Node`] is the handle that a service holds. A [`Builder`] starts a node.
//! * [`Host`] runs many groups in one process. Each group is a [`Node`].
//! * `Replica` owns the engine, the entry cache and the pending requests. It has no clock and no
//!   I/O, so the simulator runs it too.
//! * `Applier` owns the state machine and the client sessions. A state machine that may block
//!   runs on a thread, so that it delays no heartbeat. A nonblocking state machine runs on the
//!   driver's task from its first command. See [`NodeConfig::apply_on`].
//! * [`OnDisk`] is the state machine of a service that keeps its state in an embedded database.
//! * The driver is one task per node. It collects events, advances the replica, and executes the
//!   replica's outputs.
//! * [`MemoryLog`], [`SharedMemoryLog`], [`LocalNetwork`] and [`SystemClock`] are the parts for a
//!   cluster inside one process.
//!
//! # Guarantees
//!
//! * **Pipelined log writes.** The log receives the next writes while it syncs the previous write,
//!   and one sync covers all of them. Once a few writes are in flight, further writes are merged.
//! * **Durable before sent.** A message that asserts durability is held until its write is durable.
//!   It is dropped if the asserted state was overwritten meanwhile. A leader replicates entries
//!   without waiting for its own disk.
//! * **Committed before applied.** An entry is applied once it is durable on a quorum. The state
//!   machine may run ahead of this node's own disk by [`NodeConfig::apply_ahead_bytes_max`], but a
//!   snapshot and a state on disk never do.
//! * **Every request completes.** A proposal that certainly did not take effect is retried, in its
//!   original order, until its deadline. A proposal that may have taken effect is never retried,
//!   and fails with [`OutcomeUnknown`](quorate_consensus_api::Error::OutcomeUnknown).
//! * **Exactly once in a session.** A command in a client session is applied once, and every retry
//!   gets the same response bytes. The cached responses are replicated, are part of snapshots, and
//!   expire by log time only.
//! * **First in, first out.** The proposals of a node take effect in the order in which they were
//!   made.
//! * **One store per member.** A cluster is bootstrapped once all initial members know each other's
//!   store IDs. A member's message is accepted only from the store (disk) that the membership
//!   records for the member.
//! * **One cluster.** A node exchanges data only with nodes that have the same cluster ID, and all
//!   replicas start from the same state.
//! * **Bounded memory.** Requests, cached entries and entries being applied each have a budget in
//!   bytes. See [`NodeConfig`].

mod any_log;
mod disk;
mod driver;
mod executable;
#[cfg(test)]
mod fixtures;
mod handle;
mod host;
#[doc(hidden)]
pub mod internal;
mod local_network;
pub mod low_level;
mod memory_log;
mod metrics;
mod outbox;
mod pool;
mod prefetch;
mod readiness;
mod recovery;
mod shared_memory_log;
mod start;
mod start_checks;
mod starting_machine;
mod system_clock;
mod timer;
mod worker;

pub use disk::{
    ApplyBatch, DigestView, DiskError, DiskQueryable, DiskSnapshot, DiskStateMachine, Export,
    OnDisk, RowDigest,
};
pub use handle::Node;
pub use handle::changes::{Change, ChangeError, Changes};
pub use handle::health::HealthCheckGuard;
pub use handle::idempotency::{IdempotencyKey, KeyedError, KeyedResponse};
pub use host::channel::HostChannel;
pub use host::config::HostConfig;
pub use host::{Host, HostStatus};
pub use local_network::{LocalNetwork, LocalTransport};
pub use memory_log::{MemoryLog, MemoryReader};
pub use outbox::{Delivery, OutboxQueue};
pub use quorate_consensus_api::internal::Cancellation;
#[doc(inline)]
pub use quorate_replica::{
    AdminRequest, ApplyOn, ClusterVersion, Contact, Health, HealthGauge, LeaderMove,
    LeaderPlacement, Link, MemberHealth, MemberReport, MoveReason, NodeConfig, PlacementReason,
    PlacementStatus, Problem, ReadLevel, Removal, SessionAnswer, SnapshotSource, Status,
    StoreRefusal, Upgrade,
};
pub use recovery::backup::write_backup::write_backup;
pub use recovery::backup::{BackupError, BackupInfo};
pub use recovery::history::OpenBackup;
pub use recovery::restore::change_engine::change_engine;
pub use recovery::restore::engine_kind::EngineKind;
pub use recovery::restore::new_log::NewCluster;
pub use recovery::restore::restore_backup::restore_backup;
pub use recovery::restore::unsafe_recovery::UnsafeRecovery;
pub use shared_memory_log::SharedMemoryLog;
pub use start::builder::{Builder, NoStorage, NoTransport};
pub use start::choice::Choice;
pub use start::group_builder::GroupBuilder;
pub use start::host_builder::HostBuilder;
pub use system_clock::SystemClock;
