//! The stream of applied commands, which [`changes`](crate::runtime::Node::changes) returns.
//!
//! The position after the last command stays valid when the log is compacted, so an idle stream
//! continues. After very many client retries, an old position can fail with
//! [`ChangeError::Compacted`] although its entry is retained, because a node remembers only the
//! last 16,384 runs of retried commands. In a restored or recovered cluster,
//! [`ChangePosition::START`] counts as compacted.

#[doc(inline)]
pub use quorate_consensus_api::{ChangeCursor, ChangePosition, ParsePositionError};
#[doc(inline)]
pub use quorate_node::{Change, ChangeError, Changes};
