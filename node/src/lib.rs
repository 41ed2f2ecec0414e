//! Runs a quorate engine. Everything that is the same for all engines is written here, once.
//!
//! A node is two synchronous actors under a thin asynchronous shell:
//!
//! ```text
//!             Node (handle)                     the path of a write
//!                  │ requests                   1 a command queues at some node
//!            ┌─────▼─────┐                      2 what queued becomes one entry, encoded once;
//!   frames ◄─┤  Driver   ├─► batches to the log   a node that does not lead forwards it
//!            │ ┌───────┐ │                      3 the leader's engine places it, sends it on and
//!            │ │Replica│ │                        writes it, all at once
//!            │ └───────┘ │                      4 followers write it, and answer once it is durable
//!            └─────┬─────┘                      5 with a quorum durable it is committed
//!                  │ committed entries          6 every node applies it; the one that proposed it
//!            ┌─────▼─────┐                        answers the client, from its own state machine
//!            │  Worker   │
//!            │ (Applier) │
//!            └───────────┘
//! ```
//!
//! * [`Replica`]: the engine, the recent log, and the requests that wait. No clock, no I/O: a simulator runs it as well.
//! * [`Applier`]: the state machine, its position, and the sessions of clients. Runs on a thread, so a slow one delays no heartbeat; or on
//!   the driver's task, if an option says so, or if the state machine never blocks and has proven quick.
//! * `Driver`: one task that takes in events, lets the replica advance, and carries out its outputs.
//! * [`Node`]: the handle users hold; [`Builder`] makes one.
//! * [`Host`]: many groups in one process, each a [`Node`].
//! * Parts to assemble a node from within one process: [`MemoryLog`], [`SharedMemoryLog`], [`LocalNetwork`], [`SystemClock`].
//!
//! # What holds
//!
//! * **The log never waits.** It gets the next writes before it is done with the last, and one sync serves all that it has by then. Behind
//!   a few of them, further writes are merged into one.
//! * **Durable before sent.** A message that asserts durability is held until its write is durable, and dropped if what it asserts was
//!   replaced meanwhile. A leader's replication does not wait for its own disk.
//! * **Applied after durable.** An entry is applied once it is committed and durable on this very node; unless
//!   [`NodeConfig::apply_ahead_bytes_max`] lets the state machine run ahead of a slow disk. No snapshot ever does.
//! * **Every request is answered.** A proposal that certainly did not take effect is retried, in its old order, until its deadline. One
//!   whose fate is unknown never is, and ends as [`OutcomeUnknown`](consensus_api::Error::OutcomeUnknown).
//! * **Once in a session.** A command in a client's session is carried out once, and every retry gets the same bytes as its answer. The
//!   answers are replicated, part of snapshots, and forgotten by log time alone.
//! * **First in, first out.** Proposals of one node take effect in the order in which they were handed over.
//! * **A disk for each member.** A cluster is bootstrapped once all initial members know each other's disks. A member's message counts only
//!   if it comes from the disk that the membership records for it.
//! * **One cluster.** A node exchanges data only with nodes that have the same cluster ID, and all replicas start from the same state.
//! * **Bounded.** Requests, entries in memory and entries being applied each have a budget in bytes; see [`NodeConfig`].

mod backup;
mod compat;
mod driver;
#[cfg(test)]
mod fixtures;
mod handle;
mod host;
mod local_network;
mod lock;
mod memory_log;
mod meter;
mod readiness;
mod shared_memory_log;
mod start;
mod system_clock;
mod timer;
mod worker;

pub use backup::{BackupError, BackupInfo};
#[allow(deprecated, reason = "a released name")]
pub use compat::MemoryLogs;
pub use handle::Node;
pub use host::channel::HostChannel;
pub use host::config::HostConfig;
pub use host::{Host, HostStatus};
pub use local_network::{LocalNetwork, LocalTransport};
pub use memory_log::{MemoryLog, MemoryReader};
pub use replica::AdminRequest;
pub use replica::ReadLevel;
#[allow(deprecated, reason = "a released name")]
pub use replica::Start;
#[doc(hidden)]
pub use replica::UNIQUE_SESSION;
#[doc(hidden)]
pub use replica::WritePipeline;
pub use replica::describe;
#[doc(hidden)]
pub use replica::outline_of_engine;
pub use replica::{
    Action, ApplyWork, Chunk, ChunkRead, ChunkWrite, Load, LoadPurpose, OutgoingFrame, Outputs, Replica,
    ReplicaSetup, Tickets,
};
pub use replica::{Applier, PointInTime};
pub use replica::{ApplyOn, NodeConfig, SnapshotSource};
pub use replica::{ClusterVersion, Upgrade};
#[allow(deprecated, reason = "released names")]
pub use replica::{CompactionPolicy, Options};
pub use replica::{Removal, Status, StoreRefusal};
pub use replica::{Reply, SessionAnswer};
pub use shared_memory_log::SharedMemoryLog;
pub use start::builder::{Builder, NoStorage, NoTransport};
pub use start::change_engine::change_engine;
pub use start::choice::Choice;
pub use start::group_builder::GroupBuilder;
pub use start::host_builder::HostBuilder;
pub use start::restore_backup::restore_backup;
pub use start::unsafe_recovery::{NewCluster, UnsafeRecovery};
pub use start::write_backup::write_backup;
pub use system_clock::SystemClock;

#[doc(hidden)]
pub use replica::caught;
