//! The core types and traits of quorate, a framework for replicated state machines. This crate has
//! no runtime and does no I/O.
//!
//! Services depend on the `quorate` crate, which re-exports everything here. Depend on this crate
//! directly to write a consensus engine, a log storage or a transport.
//!
//! # Overview
//!
//! The nodes of a cluster agree on a **log**: the same [entries](Entry) in the same order on every
//! node. Each node applies the log to its own copy of a [`StateMachine`], so all replicas go
//! through the same states. An entry is *committed* once a quorum of nodes has stored it durably. A
//! committed entry is never lost and never changes.
//!
//! A node is assembled from five traits. Each trait documents its contract as numbered promises,
//! which the conformance tests cite.
//!
//! | trait | responsibility | implement it for |
//! |---|---|---|
//! | [`StateMachine`] | applies commands and takes snapshots | **your service**; most users implement only this trait |
//! | [`Engine`] | decides which entries are committed | another consensus protocol |
//! | [`LogStorage`], or the simpler [`SimpleLog`] | stores the log durably | your own disk format or database |
//! | [`Transport`] | sends frames between nodes | your own network |
//! | [`Clock`] | provides time and timers | simulation |
//!
//! ```text
//!  propose, read ──► ┌──────── node ────────┐ ──► apply ──► StateMachine
//!                    │                      │
//!  frames ◄────────► │  Engine::step(event) │ ──► Batch ──► LogStorage
//!  (Transport)       │      ──► effects     │ ◄── durable up to seq
//!                    └──────────────────────┘
//! ```
//!
//! The implementations never call each other. An engine is a pure (sans-I/O) state machine: the
//! node passes [events](Event) to the engine and executes the resulting [effects](Effects). Each
//! outgoing message names the write that it must wait for ([`After`]), so a vote cannot be sent
//! before it is on disk.
//!
//! # Guarantees
//!
//! * A command whose client received a response is committed. The command survives any crash that
//!   leaves the disks of a quorum intact.
//! * A command is applied at most once per proposal, at the same log position on every node.
//! * A linearizable read on any node sees every write that was acknowledged before the read began.
//! * Every request ends with a response, with an [`Error`] that guarantees that the request had no
//!   effect, or with [`Error::OutcomeUnknown`].
//! * A node that cannot keep these guarantees stops and reports the cause.
//!
//! # Terminology
//!
//! | term | meaning |
//! |---|---|
//! | [generation](Generation) | a Raft term together with its leader, or a Paxos ballot |
//! | [membership](Membership) | the cluster configuration: voters and learners |
//! | [store](StoreId) | the disk of a node, identified by a random ID |
//! | [incarnation](Incarnation) | a single run of a node's process |
//! | [log time](LogTime) | the wall-clock timestamp of an entry, equal on all replicas |
//! | [lane](Lane) | the priority class of a message |
//! | [group](GroupId), host | a consensus group with its own log; a process that runs replicas of many groups (multi-Raft) |
//!
//! # Index
//!
//! | subject | items |
//! |---|---|
//! | state machines | [`StateMachine`], [`ApplyContext`], [`Queryable`], [`Member`], [`Snapshot`], [`snapshot_with_serde!`], [`Payload`], [`Raw`] |
//! | errors | [`Error`], [`StartError`], [`StorageError`], [`OptionError`] |
//! | IDs and positions | [`NodeId`], [`ClusterName`], [`Identity`], [`Index`], [`Generation`] |
//! | members | [`Membership`], [`quorum`] |
//! | the log | [`Entry`], its encoding in [`record`], [`ProposalId`], [`SessionOp`], [`Batch`], [`Op`], [`LogSummary`] |
//! | storage | [`LogStorage`], [`SimpleLog`], [`SnapshotStorage`], [`GroupStorage`] |
//! | networking | [`Transport`], [`Frame`], [`Lane`], [`Address`] |
//! | health checks | [`health`] |
//! | engines | [`Engine`], [`Event`], [`Effects`], [`Message`], [`Wire`], [`Invariants`], [`Prng`] |
//!
//! The crate `quorate-engine` has the parts from which an engine with a leader can be built.
//!
//! # Features
//!
//! * `json` adds `Json<T>`, which encodes commands, responses and snapshots as JSON.
//! * `protobuf` adds `Protobuf<T>`, which encodes `prost` messages.

// This crate is pure: `clippy.toml` lists what it must not use.
#![deny(
    clippy::disallowed_macros,
    clippy::disallowed_methods,
    clippy::disallowed_types
)]

mod encoding;
mod engine;
mod error;
mod explanation;
pub mod health;
#[doc(hidden)]
pub mod internal;
mod log;
mod membership;
mod outbox_macro;
mod primitives;
pub mod quorum;
pub mod record;
mod snapshot_macro;
mod state_machine;
mod storage;
mod transport;

#[cfg(feature = "json")]
pub use encoding::json::Json;
pub use encoding::payload::{Payload, PayloadError, Raw};
#[cfg(feature = "protobuf")]
pub use encoding::protobuf::Protobuf;
pub use encoding::serde_payload::SerdePayload;
pub use encoding::serde_snapshot::{SerdeForm, SerdeSnapshot};
pub use engine::durable_state::DurableState;
pub use engine::event::{After, Effects, EntryRange, Event, Outcome, Outgoing, ReadId, Sent};
pub use engine::invariants::Invariants;
pub use engine::wire::Wire;
pub use engine::{
    Capabilities, Engine, EngineStatus, FlowLimits, Message, MessageError, PeerProgress, Refusal,
    Role, Setup, Timing,
};
pub use error::{
    CorruptionRemedy, Error, GroupProblem, Incompatibility, OptionError, StartError, StopCause,
    StorageError,
};
pub use log::batch::{Batch, HARD_STATE_BYTES_MAX, Op, SnapshotMark, WriteSeq};
pub use log::change_position::{ChangeCursor, ChangePosition, ParsePositionError};
pub use log::entry::{Commands, Entry, EntryKind, ProposalId};
pub use log::session::{SessionId, SessionOp};
pub use log::summary::{LogSummary, Run};
pub use membership::{Membership, MembershipError};
pub use primitives::copy_id::CopyId;
pub use primitives::identity::{
    ClusterId, ClusterName, EngineName, GroupId, Identity, Incarnation, NodeId, StoreId,
};
pub use primitives::position::{ApplyContext, Generation, Index};
pub use primitives::prng::Prng;
pub use primitives::time::{Clock, LogTime, Time, Timer, UnhashedTime, WallInterval};
pub use quorate_serde_check::{DecodeBudget, DecodeLimit, TypeSchema};
pub use record::RecordError;
pub use state_machine::member::Member;
pub use state_machine::outbox::Outbox;
pub use state_machine::queryable::Queryable;
pub use state_machine::{Failure, Snapshot, StateMachine};
pub use storage::group_storage::{GroupStorage, LogRemoval, RecoveredGroups};
pub use storage::log_storage::{DiskSpace, LogReader, LogStorage, Recovered};
pub use storage::lost_tail::{LostTail, Note};
pub use storage::repair::Repair;
pub use storage::simple_log::{Simple, SimpleLog, SimpleReader};
pub use storage::snapshot_storage::{
    IncomingSnapshot, NoSnapshots, SNAPSHOT_CHUNK_BYTES_MAX, SnapshotReader, SnapshotStorage,
    SnapshotWriter,
};
pub use storage::stop_record::StopRecord;
pub use transport::address::{Address, AddressError};
pub use transport::{
    ConnectionState, Frame, Lane, PROTOCOL_VERSION, PeerConnection, PeerRefusal, PeerRefusalKind,
    SendError, Transport, TransportError, TransportEvent,
};
