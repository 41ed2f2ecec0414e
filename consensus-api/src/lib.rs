//! The vocabulary of quorate: the types and traits that a replicated state machine is made of. No runtime, no I/O.
//!
//! # Overview
//!
//! A cluster of nodes agrees on a **log**: the same [entries](Entry) in the same order on every node. Each node applies its log to a
//! [`StateMachine`], so all replicas go through the same states. An entry is *committed* once a quorum of nodes holds it durably. A
//! committed entry is never lost and never changes.
//!
//! A node is assembled from five parts. Each is a trait in a file of its own, with numbered promises:
//!
//! | part | what it does | what you would implement it for |
//! |---|---|---|
//! | [`StateMachine`] | applies commands, takes snapshots | your service: **this one is yours** |
//! | [`Engine`] | decides what is committed | another consensus protocol |
//! | [`LogStorage`] (the easy form: [`SimpleLog`]) | keeps the log durably | your own disk format or database |
//! | [`Transport`] | carries frames between nodes | your own network |
//! | [`Clock`] | tells the time | simulation |
//!
//! ```text
//!  propose, read ──► ┌──────── node ────────┐ ──► apply ──► StateMachine
//!                    │                      │
//!  frames ◄────────► │  Engine::step(event) │ ──► Batch ──► LogStorage
//!  (Transport)       │      ──► effects     │ ◄── durable up to seq
//!                    └──────────────────────┘
//! ```
//!
//! The parts never see each other. The engine is pure: the `node` crate hands it [events](Event) and carries out the [effects](Effects)
//! that it returns. The type of an effect says what it must wait for ([`After`]), so a vote cannot leave before it is on disk.
//!
//! # What is promised to a user
//!
//! * A command whose client got an answer is committed. It survives any crash that leaves the disks of a quorum.
//! * A command is applied at most once per proposal, at the same position on every node.
//! * A linearizable read on any node sees every write that was answered before the read began.
//! * Every request ends: with an answer, with an [`Error`] that says *it did not happen*, or with [`Error::OutcomeUnknown`].
//! * A node that cannot keep these promises stops and reports the cause.
//!
//! # Where things are
//!
//! * Names and positions: [`NodeId`], [`ClusterName`], [`Identity`], [`Address`]; [`Index`], [`Generation`] (term or ballot),
//!   [`ApplyContext`].
//! * The log: [`Entry`], its byte form [`record`], [`ProposalId`], [`Payload`], [`SessionOp`].
//! * Members: [`Membership`], [`quorum`].
//! * What leaders do alike: [`ReadQueue`] answers reads without a write, [`Window`] limits what is in flight to a peer,
//!   [`MembershipChange`] goes from a request to its answer, with [`CatchUp`] for new voters, [`Handover`] from a [`TransferRequest`] to
//!   the next leader.
//! * What engines know of their log: [`TrackedLog`].
//! * Random timeouts: [`ElectionTimers`], [`Prng`]. The byte form of messages: [`Wire`].
//! * Writes: [`Batch`], [`Op`], [`LogSummary`], [`SnapshotStorage`].
//! * Many groups in one process: [`GroupId`], [`GroupStorage`].
//! * Errors: [`StartError`], [`Error`], [`StorageError`]; an [`OptionError`] before anything starts.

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
/// The former name of [`Prng`].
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
/// The former name of [`UnhashedTime`].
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
