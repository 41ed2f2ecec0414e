//! A running node: its handle, the types in its [`Status`](crate::Status), and the type states of
//! its [`Builder`](crate::Builder).
//!
//! [`Node`] has all methods. The alias [`quorate::Node`](crate::Node) sets its type parameter `D`,
//! the engine that the builder uses if the service names none, to `AutoEngine`, or to `NoEngine` in
//! a build without an engine.

#[doc(inline)]
pub use quorate_consensus_api::{
    ClusterId, ClusterName, Incompatibility, Role, StopCause, StoreId,
};
#[doc(inline)]
pub use quorate_node::{
    Choice as EngineChoice, ClusterVersion, IdempotencyKey, KeyedError, KeyedResponse, LeaderMove,
    MoveReason, NoStorage, NoTransport, Node, PlacementReason, PlacementStatus, Removal,
    SessionAnswer, StoreRefusal, Upgrade,
};
