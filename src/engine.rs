//! For authors of an engine: the [`Engine`] trait, its events and effects, and the parts that
//! leaders of several engines share.
//!
//! An *engine* is a consensus protocol, such as Raft or Paxos, implemented without I/O.

#[doc(inline)]
pub use quorate_consensus_api::{
    After, Batch, Capabilities, CatchUp, DurableState, Effects, ElectionTimers, Engine, EngineName,
    EngineStatus, Entry, EntryKind, EntryRange, Event, FlowLimits, Generation, InFlight,
    Invariants, LeadershipTransfer, LogSummary, MembershipChange, Message, MessageError, Op,
    Outcome, Outgoing, PeerProgress, Prng, ProposalId, ReadId, ReadQueue, ReadRound, Refusal, Sent,
    Setup, SnapshotMark, Time, TrackedLog, TransferRequest, Window, Wire, WriteSeq, quorum, wire,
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
