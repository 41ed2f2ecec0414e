//! The stream of applied commands, which [`changes`](crate::runtime::Node::changes) returns.

#[doc(inline)]
pub use consensus_api::{ChangeCursor, ChangePosition, ParsePositionError};
#[doc(inline)]
pub use node::{Change, ChangeError, Changes};
