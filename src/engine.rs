//! For authors of an engine: what it is asked, and what it asks for.

#[doc(inline)]
pub use consensus_api::{
    After, Batch, Capabilities, CatchUp, DurableState, Effects, Engine, EngineName, EngineStatus, Entry,
    EntryKind, EntryRange, Event, FlowLimits, Generation, LogSummary, MembershipChange, Message,
    MessageError, Op, Outcome, Outgoing, PeerProgress, Prng, ProposalId, ReadId, ReadQueue, ReadRound,
    Refusal, Sent, Setup, SnapshotMark, Time, TrackedLog, TransferRequest, WriteSeq, quorum,
};
