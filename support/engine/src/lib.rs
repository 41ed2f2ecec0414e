//! The parts from which a consensus engine with a leader can be built. `quorate::engine` re-exports
//! them for the authors of engines.
//!
//! | part | purpose |
//! |---|---|
//! | [`ElectionTimers`] | randomized election timeouts |
//! | [`HeartbeatTimer`] | the times of a leader's heartbeats |
//! | [`TrackedLog`] | the log's summary and durable index |
//! | [`Window`] | flow control for the entries in flight to a peer |
//! | [`ReadQueue`] | read index and lease reads |
//! | [`MembershipChange`], [`CatchUp`] | membership changes, in which new voters first catch up as learners |
//! | [`LeadershipTransfer`], [`TransferRequest`] | leadership transfer |
//!
//! The parts are pure, as an engine is: the engine passes in the time, and the parts add to its
//! effects. Raft and Multi-Paxos use all of them, so both engines behave alike where their protocols
//! do not differ.

// This crate is pure: `clippy.toml` lists what it must not use.
#![deny(
    clippy::disallowed_macros,
    clippy::disallowed_methods,
    clippy::disallowed_types
)]

mod catch_up;
mod election_timers;
mod heartbeat_timer;
mod leadership_transfer;
mod membership_change;
mod read_queue;
mod tracked_log;
mod transfer_request;
mod window;

pub use catch_up::CatchUp;
pub use election_timers::ElectionTimers;
pub use heartbeat_timer::HeartbeatTimer;
pub use leadership_transfer::LeadershipTransfer;
pub use membership_change::MembershipChange;
pub use read_queue::{ReadQueue, ReadRound};
pub use tracked_log::TrackedLog;
pub use transfer_request::TransferRequest;
pub use window::{InFlight, Window};
