//! Errors: [`StartError`] before a node runs, [`Error`] while it runs, [`StorageError`] from its storage.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;

use crate::{GroupId, Index, NodeId, SessionId, TransportError};

/// The error returned when a node fails to start. Nothing was written, except that a new storage may have been created.
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The cluster's name is empty or too long.
    #[error("the cluster name {name:?} is not 1 to 64 bytes long; choose a name within that")]
    ClusterName {
        /// The rejected name.
        name: String,
    },
    /// The list of members is invalid.
    #[error("node {node} cannot start: {problem}")]
    Members {
        /// The node that failed to start.
        node: NodeId,
        /// The problem with the list, and the remedy.
        problem: &'static str,
    },
    /// An option is invalid, or conflicts with another option.
    #[error("the option {field} {problem}")]
    Options {
        /// The name of the option.
        field: &'static str,
        /// The problem and the remedy.
        problem: &'static str,
    },
    /// The storage could not be opened.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The transport could not be started.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The log or the snapshot is incompatible with the engine or the state machine.
    #[error("the log of node {node} cannot be used: {problem}")]
    Log {
        /// The node that failed to start.
        node: NodeId,
        /// The description of the incompatibility.
        problem: String,
    },
    /// A host cannot start a group.
    #[error("group {group} {problem}")]
    Group {
        /// The group that failed to start.
        group: GroupId,
        /// The problem and the remedy.
        problem: String,
    },
    /// The node was started outside of a tokio runtime.
    #[error(
        "a node must be started within a tokio runtime: call `start` from an async function, or enter one first"
    )]
    NoRuntime,
}

/// Implements `Debug` as `Display`. A `main` that returns an error prints it with `Debug`, which should show the cause and the remedy.
macro_rules! debug_as_display {
    ($($error:ty),*) => {$(
        impl fmt::Debug for $error {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    )*};
}

debug_as_display!(StartError, Error, StorageError, TransportError);

impl StartError {
    /// Creates the error for a missing snapshot: the log of `node` requires a snapshot at index `marked`, but the newest is at `newest`.
    pub fn snapshot_missing(node: NodeId, marked: Index, newest: Index) -> Self {
        let problem = format!(
            "it continues a snapshot of entry {marked}, but the newest there is of {newest}; restore the snapshot file, or remove this node and add it again with an empty directory"
        );
        Self::Log { node, problem }
    }

    /// Adds `group` to the message of a [`Log`](Self::Log) error, unless the group is [`GroupId::ZERO`]. Other errors are unchanged.
    #[must_use]
    pub fn in_group(self, group: GroupId) -> Self {
        match self {
            Self::Log { node, problem } if group != GroupId::ZERO => {
                Self::Log { node, problem: format!("in group {group}, {problem}") }
            }
            other => other,
        }
    }
}

/// The error of a request to a node.
///
/// Only after [`OutcomeUnknown`](Self::OutcomeUnknown) may the failed attempt have taken effect; see
/// [`may_have_happened`](Self::may_have_happened). The node keeps running after every error except [`Stopped`](Self::Stopped).
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Error {
    /// No leader was reached before the deadline, or this node was removed from the cluster. **The request had no effect.** Retry the
    /// request, at another member if this node was removed.
    #[error("{}; it did not happen, {}", why_no_leader(*waited, *removed), if removed.is_some() { "ask a member" } else { "try again" })]
    NoLeader {
        /// The time that the node spent trying.
        waited: Duration,
        /// The log index as of which this node knows that it was removed, if it was removed.
        removed: Option<Index>,
    },
    /// Too many requests are in flight. **The request had no effect.** Retry the request later.
    #[error(
        "the node is busy: {bytes_max} bytes of requests are in flight; it did not happen, try again later"
    )]
    Busy {
        /// The node's budget for requests in flight, in bytes.
        bytes_max: usize,
    },
    /// The request exceeds a size limit. **The request had no effect,** and a retry fails too.
    #[error("the request takes {bytes} bytes, over the limit of {bytes_max}; it did not happen")]
    TooLarge {
        /// The size of the request, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        bytes_max: usize,
    },
    /// The node or its engine rejected the request. **The request had no effect.**
    #[error("{reason}; it did not happen")]
    Refused {
        /// The reason for the rejection.
        reason: String,
    },
    /// **The request may have taken effect, or may still take effect.** Read the state before you retry, or make the command idempotent.
    /// If [`was_applied`](Self::was_applied) returns `true`, the command was applied and only its response is lost.
    #[error("{}", unknown_outcome(reason))]
    OutcomeUnknown {
        /// The reason why the outcome is unknown.
        reason: &'static str,
    },
    /// The session is unknown, because it expired, was closed or was evicted. **This attempt had no effect,** but an earlier attempt of the
    /// same command may have been applied. Open a new session for the next commands.
    #[error("session {session} is unknown or has expired; this attempt did not happen, open a new session")]
    SessionExpired {
        /// The unknown session.
        session: SessionId,
    },
    /// The disk has no free space for new entries. **The request had no effect.** The node accepts requests again once space is freed.
    #[error("the disk is full; it did not happen, make room and try again")]
    StorageFull,
    /// The node has stopped, or a client reached no member; [`is_unreachable`](Self::is_unreachable) distinguishes the cases. **The request
    /// had no effect.** Restart the node, or check the client's addresses.
    #[error("{}", why_stopped(cause, self.is_unreachable()))]
    Stopped {
        /// The reason why the node stopped, or why no member was reached.
        cause: Arc<str>,
    },
    /// This node's state machine did not reach the committed entries before the deadline, because it applies slowly or the node is catching
    /// up. **The request had no effect.** Retry the request, preferably at another member.
    #[error(
        "this node's state machine did not catch up with the log within {} ms, because it applies slowly or the node is behind; it did not happen, try again or ask another member",
        waited.as_millis()
    )]
    Lagging {
        /// The time that the request waited.
        waited: Duration,
    },
}

/// Returns the message of an [`Error::Stopped`]. A program also prints that message when its node ends, and the cause may then be a
/// committed command. So the message of a stopped node does not say that something did not happen.
fn why_stopped(cause: &str, is_unreachable: bool) -> String {
    if is_unreachable {
        format!("{cause}; it did not happen")
    } else {
        format!("the node has stopped: {cause}; the requests that it refuses have no effect")
    }
}

/// The prefix of the cause of an [`Error::Stopped`] when no member was reached.
const UNREACHABLE: &str = "no member answers at ";

/// The prefix of the cause of an [`Error::Stopped`] when a connection was opened, but its handshake failed.
const HANDSHAKE: &str = "the handshake with ";

/// The prefix of the reason of an [`Error::OutcomeUnknown`] when only the response is lost.
const APPLIED: &str = "the command was applied, but ";

fn unknown_outcome(reason: &str) -> String {
    if reason.starts_with(APPLIED) {
        return reason.to_owned();
    }
    format!("the outcome is unknown: {reason}; it may have happened")
}

fn why_no_leader(waited: Duration, removed: Option<Index>) -> String {
    match removed {
        Some(at) => format!("this node was removed from the cluster (as of entry {at})"),
        None => format!("no leader could be reached within {} ms", waited.as_millis()),
    }
}

impl Error {
    /// Returns whether the request may have taken effect.
    pub const fn may_have_happened(&self) -> bool {
        matches!(self, Self::OutcomeUnknown { .. })
    }

    /// Returns whether the command was certainly applied, and only its response is lost. Do not repeat such a command.
    pub fn was_applied(&self) -> bool {
        matches!(self, Self::OutcomeUnknown { reason } if reason.starts_with(APPLIED))
    }

    /// Creates the error for a request that was not sent because no member was reachable at `address`. For authors of clients.
    #[must_use]
    pub fn unreachable(address: &str, problem: &str) -> Self {
        Self::Stopped { cause: format!("{UNREACHABLE}{address}: {problem}").into() }
    }

    /// Creates the error for a request that was not sent because the handshake with `address` failed, for example because of a wrong secret.
    /// The error counts as [unreachable](Self::is_unreachable). For authors of clients.
    #[must_use]
    pub fn handshake_failed(address: &str, problem: &str) -> Self {
        Self::Stopped { cause: format!("{HANDSHAKE}{address} failed: {problem}").into() }
    }

    /// Returns whether this error is [unreachable](Self::is_unreachable) although a process accepted the connection.
    pub fn is_handshake_failure(&self) -> bool {
        matches!(self, Self::Stopped { cause } if cause.starts_with(HANDSHAKE))
    }

    /// Returns whether this is a [`Stopped`](Self::Stopped) error because no member was reachable, and not because a node has stopped.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::Stopped { cause } if cause.starts_with(UNREACHABLE))
            || self.is_handshake_failure()
    }
}

/// The error of a log storage or a snapshot storage.
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The operating system reported an error.
    #[error("{what} {}: {source}", path.display())]
    Io {
        /// The operation that failed, such as `cannot sync`.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
    /// Acknowledged data is corrupt. The storage was not modified.
    #[error("{} is damaged at byte {offset}: {problem}", file.display())]
    Corrupt {
        /// The corrupt file.
        file: PathBuf,
        /// The offset of the corruption in the file, in bytes.
        offset: u64,
        /// The problem, the entries concerned, and the remedy.
        problem: String,
    },
    /// The log belongs to another cluster, node or engine.
    #[error("{} belongs to {field} {found}, not {expected}; {remedy}", path.display())]
    Foreign {
        /// The directory or file.
        path: PathBuf,
        /// The kind of owner that differs: `cluster`, `node` or `engine`.
        field: &'static str,
        /// The owner recorded in the log.
        found: String,
        /// The expected owner.
        expected: String,
        /// The action that the operator should take.
        remedy: &'static str,
    },
    /// The format is newer than this program, or no longer supported.
    #[error("{} has format version {found}; {}", path.display(), version_remedy(*found, *oldest, *supported))]
    Version {
        /// The file with the unsupported format.
        path: PathBuf,
        /// The format version of the file.
        found: u32,
        /// The oldest version that this program reads.
        oldest: u32,
        /// The newest version that this program reads.
        supported: u32,
    },
    /// Another process has the directory open.
    #[error("{} is in use by another process; stop that one, or choose another directory", path.display())]
    Locked {
        /// The locked directory.
        path: PathBuf,
    },
    /// The disk is full. Acknowledged data is safe.
    #[error("no space is left on the disk that holds {}", path.display())]
    Full {
        /// The directory on the full disk.
        path: PathBuf,
    },
    /// An earlier write or sync failed, so the storage can no longer guarantee durability.
    #[error("an earlier write failed, so this storage accepts no more; restart the node")]
    Poisoned,
    /// The storage does not support the operation.
    #[error("{what}")]
    Unsupported {
        /// The description of the unsupported operation.
        what: &'static str,
    },
}

/// Returns the remedy for a file with the unsupported format version `found`.
fn version_remedy(found: u32, oldest: u32, supported: u32) -> String {
    if found < oldest {
        return format!("this program reads version {oldest} and later, use the version that wrote the file");
    }
    format!("this program reads up to {supported}, use a newer one")
}

impl StorageError {
    /// Returns a closure for `map_err` that adds the operation `what` and `path` to an I/O error. A full disk becomes [`Full`](Self::Full).
    pub fn io(what: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full { path },
            _ => Self::Io { what, path, source: Arc::new(source) },
        }
    }
}
