//! For authors of an engine: the [`Engine`] trait, its events and effects, and the parts that
//! leaders of several engines share.
//!
//! An *engine* is a consensus protocol, such as Raft or Paxos, implemented without I/O.

#[doc(inline)]
pub use quorate_consensus_api::{
    After, Batch, Capabilities, DurableState, Effects, Engine, EngineName, EngineStatus, Entry,
    EntryKind, EntryRange, Event, FlowLimits, Generation, Invariants, LogSummary, Message,
    MessageError, Op, Outcome, Outgoing, PeerProgress, Prng, ProposalId, ReadId, Refusal, Sent,
    Setup, SnapshotMark, Time, Wire, WriteSeq, quorum, wire,
};
#[doc(inline)]
pub use quorate_engine::{
    CatchUp, ElectionTimers, InFlight, LeadershipTransfer, MembershipChange, ReadQueue, ReadRound,
    TrackedLog, TransferRequest, Window,
};

#[cfg(feature = "__engine")]
pub use crate::auto_engine::AutoEngine;

/// The engine of a new log if the service names none: the first enabled of `paxos`, `multi-paxos`
/// and `raft`.
#[cfg(feature = "paxos")]
pub type DefaultEngine = crate::Paxos;

/// The engine of a new log if the service names none: the first enabled of `paxos`, `multi-paxos`
/// and `raft`.
#[cfg(all(feature = "multi-paxos", not(feature = "paxos")))]
pub type DefaultEngine = crate::MultiPaxos;

/// The engine of a new log if the service names none: the first enabled of `paxos`, `multi-paxos`
/// and `raft`.
#[cfg(all(feature = "raft", not(feature = "multi-paxos"), not(feature = "paxos")))]
pub type DefaultEngine = crate::Raft;

/// No engine is enabled, so starting a node without naming an engine does not compile.
#[cfg(not(feature = "__engine"))]
pub type DefaultEngine = NoEngine;

/// Placeholder for the engine in a build that enables none.
#[cfg(not(feature = "__engine"))]
#[derive(Clone, Copy, Debug)]
pub struct NoEngine;
