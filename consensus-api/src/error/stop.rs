//! [`StopCause`]: why a node or a host has stopped.

use std::sync::Arc;

use thiserror::Error;

use crate::Failure;

/// Why a node or a host has stopped.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum StopCause {
    /// Its owner has shut it down.
    #[error("it was shut down")]
    ShutDown,
    /// Its task was dropped before it could report a cause, as when a process exits.
    #[error("its runtime is gone")]
    RuntimeGone,
    /// It was started with the wrong program or the wrong state. A remote client sees this cause as
    /// [`Failed`](Self::Failed).
    #[error(transparent)]
    Incompatible(Arc<Incompatibility>),
    /// One of its parts has failed with this message.
    #[error("{0}")]
    Failed(Arc<str>),
}

impl From<String> for StopCause {
    fn from(message: String) -> Self {
        Self::Failed(message.into())
    }
}

impl From<&str> for StopCause {
    fn from(message: &str) -> Self {
        Self::Failed(message.into())
    }
}

impl From<Failure> for StopCause {
    fn from(Failure(message): Failure) -> Self {
        message.into()
    }
}

impl From<Incompatibility> for StopCause {
    fn from(incompatibility: Incompatibility) -> Self {
        Self::Incompatible(Arc::new(incompatibility))
    }
}

/// The way in which a node's program or initial state differs from what its cluster needs.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum Incompatibility {
    /// A state machine in memory has received the snapshot of a state on disk.
    #[error(
        "the snapshot holds a database; start this member with the program that implements `DiskStateMachine`"
    )]
    NeedsDiskState,
    /// The node was given an initial state, but its cluster began with an empty state.
    #[error(
        "this node was given a state, and its cluster began with an empty state; start it with an \
         empty state machine, and restore a backup by bootstrapping a new cluster with it"
    )]
    UnexpectedInitialState,
    /// The node was not given the initial state with which its cluster began.
    #[error(
        "this node was given another state than its cluster began with, and the cluster has no \
         snapshot that could replace it; start it with the state that the initial members were given"
    )]
    OtherInitialState,
    /// The node's state machine is older than the version on which the members have agreed.
    #[error(
        "all members have agreed on version {agreed} of the state machine, as {recorded_in} says, \
         and this node runs version {own}; start it with version {agreed} or a later one"
    )]
    OldStateMachine {
        /// The agreed version.
        agreed: u32,
        /// The version of this node.
        own: u32,
        /// The place that records the agreement, such as `entry 7`.
        recorded_in: String,
    },
    /// The node's program would read the cluster's data as another type than it was written from.
    #[error(
        "this program has changed `{type_name}`, the type of its {role}: {edit}. The cluster's data \
         has the earlier type, as {recorded_in} says; {remedy} (docs/upgrading.md)"
    )]
    ChangedType {
        /// What the type describes: `commands`, `responses`, `state`, `queries` or `answers`.
        role: &'static str,
        /// The name of the Rust type.
        type_name: &'static str,
        /// The change, with the name of the field or the variant.
        edit: Box<str>,
        /// The place that records the earlier type, such as `entry 7`.
        recorded_in: Box<str>,
        /// The way to make the change safely.
        remedy: &'static str,
    },
    /// The node's version of quorate lacks behaviour on which the members have agreed.
    #[error(
        "all members have agreed, as {recorded_in} says, on level {agreed} of quorate, and this \
         node's build has level {own}; start it with a build as new as theirs"
    )]
    OldQuorate {
        /// The agreed level.
        agreed: u32,
        /// The level of this node.
        own: u32,
        /// The place that records the agreement, such as `entry 7`.
        recorded_in: String,
    },
}

impl From<Incompatibility> for Failure {
    fn from(incompatibility: Incompatibility) -> Self {
        Self(incompatibility.to_string())
    }
}
