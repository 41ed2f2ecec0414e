//! The core types and traits of quorate, a framework for replicated state machines. This crate has no runtime and does no I/O.
//!
//! Services depend on the `quorate` crate, which re-exports everything here. Depend on this crate directly to write a consensus engine, a
//! log storage or a transport.
//!
//! # Overview
//!
//! The nodes of a cluster agree on a **log**: the same [entries](Entry) in the same order on every node. Each node applies the log to its
//! own copy of a [`StateMachine`], so all replicas go through the same states. An entry is *committed* once a quorum of nodes has stored
//! it durably. A committed entry is never lost and never changes.
//!
//! A node is assembled from 5 traits. Each trait documents its contract as numbered promises, which the conformance tests cite.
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
//! The implementations never call each other. An engine is a pure (sans-I/O) state machine: the node passes [events](Event) to the engine
//! and executes the resulting [effects](Effects). Each outgoing message names the write that it must wait for ([`After`]), so a vote cannot
//! be sent before it is on disk.
//!
//! # Guarantees
//!
//! * A command whose client received a response is committed. The command survives any crash that leaves the disks of a quorum intact.
//! * A command is applied at most once per proposal, at the same log position on every node.
//! * A linearizable read on any node sees every write that was acknowledged before the read began.
//! * Every request ends with a response, with an [`Error`] that guarantees that the request had no effect, or with
//!   [`Error::OutcomeUnknown`].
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
//! | state machines | [`StateMachine`], [`ApplyContext`], [`Queryable`], [`Snapshot`], [`snapshot_with_serde!`], [`Payload`], [`Raw`] |
//! | errors | [`Error`], [`StartError`], [`StorageError`], [`OptionError`] |
//! | IDs and positions | [`NodeId`], [`ClusterName`], [`Identity`], [`Index`], [`Generation`] |
//! | members | [`Membership`], [`quorum`] |
//! | the log | [`Entry`], its encoding in [`record`], [`ProposalId`], [`SessionOp`], [`Batch`], [`Op`], [`LogSummary`] |
//! | storage | [`LogStorage`], [`SimpleLog`], [`SnapshotStorage`], [`GroupStorage`] |
//! | networking | [`Transport`], [`Frame`], [`Lane`], [`Address`] |
//! | engines | [`Engine`], [`Event`], [`Effects`], [`Message`], [`Wire`], [`Invariants`] |
//!
//! Engines with a leader can be built from these parts:
//!
//! | part | purpose |
//! |---|---|
//! | [`ElectionTimers`], [`Prng`] | randomized election timeouts |
//! | [`TrackedLog`] | the log's summary and durable index |
//! | [`Window`] | flow control for the entries in flight to a peer |
//! | [`ReadQueue`] | read index and lease reads |
//! | [`MembershipChange`], [`CatchUp`] | membership changes, in which new voters first catch up as learners |
//! | [`Handover`], [`TransferRequest`] | leadership transfer |
//!
//! # Features
//!
//! * `json` adds `Json<T>`, which encodes commands, responses and snapshots as JSON.
//! * `protobuf` adds `Protobuf<T>`, which encodes `prost` messages.

// This crate is pure: `clippy.toml` lists what it must not use.
#![deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types)]

mod address;
mod canonical;
mod catch_up;
mod compat;
mod durable_state;
mod election_timers;
mod encoding;
mod engine;
mod entry;
mod error;
mod event;
mod form;
mod group_storage;
mod handover;
mod identity;
#[cfg(feature = "json")]
mod json;
mod laws;
mod log_storage;
mod log_summary;
mod membership;
mod membership_change;
#[doc(hidden)]
pub mod mutation;
mod options;
mod payload;
mod position;
mod prng;
#[cfg(feature = "protobuf")]
mod protobuf;
mod queryable;
pub mod quorum;
mod read_queue;
pub mod record;
mod serde_snapshot;
mod session;
mod shown;
mod simple_log;
mod snapshot_storage;
mod state_machine;
mod time;
mod tracked_log;
mod transfer_request;
mod transport;
mod window;
mod wire;
mod write;

pub use address::{Address, AddressError};
pub use catch_up::CatchUp;
#[allow(deprecated, reason = "former names")]
pub use compat::{Applied, Arrival, Delivery, Laws, Newcomers, Outline, Reach, Room, Standing, Succession};
pub use durable_state::DurableState;
pub use election_timers::ElectionTimers;
pub use engine::{
    Capabilities, Engine, EngineStatus, FlowLimits, Message, MessageError, PeerProgress, Refusal, Role,
    Setup, Timing,
};
pub use entry::{Commands, Entry, EntryKind, ProposalId};
pub use error::{Error, StartError, StorageError};
pub use event::{After, Effects, EntryRange, Event, Outcome, Outgoing, ReadId, Sent};
#[doc(hidden)]
pub use form::{PayloadSchema, Reads};
pub use group_storage::{GroupStorage, LogRemoval, RecoveredGroups};
pub use handover::Handover;
pub use identity::{ClusterId, ClusterName, EngineName, GroupId, Identity, Incarnation, NodeId, StoreId};
#[cfg(feature = "json")]
pub use json::Json;
pub use laws::Invariants;
pub use log_storage::{DiskSpace, LogReader, LogStorage, Recovered};
pub use log_summary::{LogSummary, Run};
pub use membership::{Membership, MembershipError};
pub use membership_change::MembershipChange;
pub use options::OptionError;
#[doc(hidden)]
pub use options::{Amount, check_amount};
pub use payload::{Payload, PayloadError, Raw};
pub use position::{ApplyContext, Generation, Index};
#[doc(hidden)]
pub use prng::Prng as Dice;
pub use prng::Prng;
#[cfg(feature = "protobuf")]
pub use protobuf::Protobuf;
pub use queryable::Queryable;
pub use read_queue::{ReadQueue, ReadRound};
pub use record::RecordError;
#[doc(hidden)]
pub use serde_snapshot::StateFormat;
pub use serde_snapshot::{SerdeForm, SerdeSnapshot};
pub use session::{SessionId, SessionOp};
pub use simple_log::{Simple, SimpleLog, SimpleReader};
pub use snapshot_storage::{
    IncomingSnapshot, NoSnapshots, SNAPSHOT_CHUNK_BYTES_MAX, SnapshotReader, SnapshotStorage, SnapshotWriter,
};
pub use state_machine::{Failure, Snapshot, StateMachine};
#[doc(hidden)]
pub use time::UnhashedTime as Moment;
pub use time::{Clock, LogTime, Time, Timer, UnhashedTime, WallInterval};
pub use tracked_log::TrackedLog;
pub use transfer_request::TransferRequest;
pub use transport::{
    ConnectionState, Frame, Lane, PROTOCOL_VERSION, PeerConnection, PeerRefusal, PeerRefusalKind, SendError,
    Transport, TransportError, TransportEvent,
};
pub use window::{InFlight, Window};
pub use wire::Wire;
pub use write::{Batch, HARD_STATE_BYTES_MAX, Op, SnapshotMark, WriteSeq};
