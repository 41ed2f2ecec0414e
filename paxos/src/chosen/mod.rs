//! Handling of chosen slots that Multi-Paxos and leaderless Paxos share.

pub(crate) mod invariants;
mod learner;
mod pending_send;

pub(crate) use learner::Learner;
pub(crate) use pending_send::{PendingSend, PendingSends, Purpose};
