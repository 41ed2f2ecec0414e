//! Handling of chosen slots that Multi-Paxos and leaderless Paxos share.

pub(crate) mod laws;
mod learner;
mod supply;

pub(crate) use learner::Learner;
pub(crate) use supply::{Purpose, Supplies, Supply};
