//! What had another name in 0.1.0.

/// The former name of [`LeaderInfo`](crate::LeaderInfo).
#[deprecated(note = "it is called `LeaderInfo`")]
pub type Tidings = crate::LeaderInfo;

/// The former name of [`QuorumConfig`](crate::QuorumConfig).
#[deprecated(note = "it is called `QuorumConfig`")]
pub type Sizes = crate::QuorumConfig;
