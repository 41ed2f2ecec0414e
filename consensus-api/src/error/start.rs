//! [`StartError`]: why a node or a group does not start.

use std::borrow::Cow;

use thiserror::Error;

use crate::explanation::{Explain, Explanation};
use crate::{GroupId, Incompatibility, Index, NodeId, StopCause, StorageError, TransportError};

/// The error returned when a node fails to start. Nothing was written, except that a new storage
/// may have been created.
#[derive(Clone, Error)]
#[error("{}", self.explain())]
#[non_exhaustive]
pub enum StartError {
    /// The cluster's name is empty or too long.
    ClusterName {
        /// The rejected name.
        name: String,
    },
    /// The list of members is invalid.
    Members {
        /// The node that failed to start.
        node: NodeId,
        /// The problem with the list, and the remedy.
        problem: &'static str,
    },
    /// An option is invalid, or conflicts with another option.
    Options {
        /// The name of the option.
        field: &'static str,
        /// The problem and the remedy.
        problem: Cow<'static, str>,
    },
    /// The storage could not be opened.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The transport could not be started.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The log or the snapshot is incompatible with the engine or the state machine.
    Log {
        /// The node that failed to start.
        node: NodeId,
        /// The description of the incompatibility.
        problem: String,
    },
    /// The node's snapshot needs another program.
    Incompatible {
        /// The node that failed to start.
        node: NodeId,
        /// The replica's group, which is [`GroupId::ZERO`] outside of a host.
        group: GroupId,
        /// The difference between the program and the data.
        cause: Incompatibility,
    },
    /// A host cannot start a group.
    Group {
        /// The group that failed to start.
        group: GroupId,
        /// The problem and the remedy.
        problem: GroupProblem,
    },
    /// The node was started outside of a tokio runtime.
    NoRuntime,
}

impl Explain for StartError {
    fn explain(&self) -> Explanation {
        match self {
            Self::ClusterName { name } => Explanation::new(format!(
                "the cluster name {name:?} is not 1 to 64 bytes long"
            ))
            .with_remedy("choose a name within that"),
            Self::Members { node, problem } => {
                Explanation::new(format!("node {node} cannot start: {problem}"))
            }
            Self::Options { field, problem } => {
                Explanation::new(format!("the option {field} {problem}"))
            }
            Self::Storage(error) => error.explain(),
            Self::Transport(error) => Explanation::new(error),
            Self::Log { node, problem } => {
                Explanation::new(format!("the log of node {node} cannot be used: {problem}"))
            }
            Self::Incompatible {
                node,
                group: GroupId::ZERO,
                cause,
            } => Explanation::new(format!("node {node} cannot start: {cause}")),
            Self::Incompatible { node, group, cause } => Explanation::new(format!(
                "node {node} cannot start in group {group}: {cause}"
            )),
            Self::Group { group, problem } => Explanation::new(format!("group {group} {problem}")),
            Self::NoRuntime => Explanation::new(
                "a node must be started within a tokio runtime: call `start` from an async function, or enter one first",
            ),
        }
    }
}

impl StartError {
    /// Creates the error for a missing snapshot: the log of `node` requires a snapshot at index
    /// `marked`, but the newest is at `newest`.
    pub fn snapshot_missing(node: NodeId, marked: Index, newest: Index) -> Self {
        let problem = format!(
            "it continues a snapshot of entry {marked}, but the newest there is of {newest}; restore the snapshot file, or remove this node and add it again with an empty directory"
        );
        Self::Log { node, problem }
    }

    /// Adds `group` to the message of a [`Log`](Self::Log) or
    /// [`Incompatible`](Self::Incompatible) error, unless the group is [`GroupId::ZERO`]. Other
    /// errors are unchanged.
    #[must_use]
    pub fn in_group(self, group: GroupId) -> Self {
        match self {
            Self::Log { node, problem } if group != GroupId::ZERO => Self::Log {
                node,
                problem: format!("in group {group}, {problem}"),
            },
            Self::Incompatible { node, cause, .. } => Self::Incompatible { node, group, cause },
            other => other,
        }
    }
}

/// Why a host cannot start a group. The message continues a sentence that begins with the group.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[non_exhaustive]
pub enum GroupProblem {
    /// The host has stopped.
    #[error("cannot start, because its host has stopped: {0}")]
    HostStopped(StopCause),
    /// The host has as many groups as it can have.
    #[error(
        "would be one more than the {groups_max} groups that a host can have; start it on another host"
    )]
    TooManyGroups {
        /// The maximum number of groups of a host.
        groups_max: usize,
    },
    /// Another replica or channel of the host has the group's number.
    #[error("is in use on this host; await its `shutdown` first, or choose another number")]
    InUse,
    /// The number of a channel is 0, which only a replica may have.
    #[error("cannot be a channel; choose another number")]
    ReservedNumber,
    /// The thread that starts the group has failed.
    #[error("cannot start: {0}")]
    Failed(String),
}
