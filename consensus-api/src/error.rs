//! Errors: [`StartError`] before a node runs, [`Error`] while it runs, [`StorageError`] from its storage.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;

use crate::{GroupId, Index, NodeId, SessionId, TransportError};

/// A node did not start. Nothing was written, unless the storage is new.
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The cluster's name is empty or too long.
    #[error("the cluster name {name:?} is not 1 to 64 bytes long; choose a name within that")]
    ClusterName {
        /// The name given.
        name: String,
    },
    /// The list of members does not fit.
    #[error("node {node} cannot start: {problem}")]
    Members {
        /// The node that was to start.
        node: NodeId,
        /// What is wrong with the list, and the remedy.
        problem: &'static str,
    },
    /// An option does not fit the others.
    #[error("the option {field} {problem}")]
    Options {
        /// Its name.
        field: &'static str,
        /// What is wrong, and the remedy.
        problem: &'static str,
    },
    /// The storage refused.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The transport refused.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The log or the snapshot does not fit the engine or the state machine.
    #[error("the log of node {node} cannot be used: {problem}")]
    Log {
        /// The node that was to start.
        node: NodeId,
        /// What does not fit.
        problem: String,
    },
    /// A host cannot start this group.
    #[error("group {group} {problem}")]
    Group {
        /// The group.
        group: GroupId,
        /// What is wrong, and the remedy.
        problem: String,
    },
    /// There is no tokio runtime.
    #[error(
        "a node must be started within a tokio runtime: call `start` from an async function, or enter one first"
    )]
    NoRuntime,
}

/// A `main` that returns an error prints it with `Debug`, so `Debug` shows the same cause and remedy as `Display`.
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
    /// The log of `node` continues a snapshot of entry `marked`, but the newest snapshot found ends with entry `newest`.
    pub fn snapshot_missing(node: NodeId, marked: Index, newest: Index) -> Self {
        let problem = format!(
            "it continues a snapshot of entry {marked}, but the newest there is of {newest}; restore the snapshot file, or remove this node and add it again with an empty folder"
        );
        Self::Log { node, problem }
    }

    /// Names the group whose log an error is about. Group 0 goes without saying.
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

/// A request failed, or its outcome is unknown. Each variant says which, and whether the node keeps running.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Error {
    /// No leader was reached in time, or this node was removed from the cluster and so has none. **It did not happen.** The node keeps
    /// running. Retry; if the node was removed, at another member.
    #[error("{}; it did not happen, {}", why_no_leader(*waited, *removed), if removed.is_some() { "ask a member" } else { "try again" })]
    NoLeader {
        /// How long the node tried.
        waited: Duration,
        /// The entry as of which this node knows that it was removed.
        removed: Option<Index>,
    },
    /// Too many requests are under way. **It did not happen.** The node keeps running; retry later.
    #[error(
        "the node is busy: {bytes_max} bytes of requests are under way; it did not happen, try again later"
    )]
    Busy {
        /// The node's budget.
        bytes_max: usize,
    },
    /// The request exceeds a limit. **It did not happen,** and never will in this size. The node keeps running.
    #[error("the request takes {bytes} bytes, over the limit of {bytes_max}; it did not happen")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// This node or engine cannot carry out such a request. **It did not happen.** The node keeps running.
    #[error("{reason}; it did not happen")]
    Refused {
        /// Why.
        reason: String,
    },
    /// **It may have happened, or may still happen.** The node keeps running. Read before you retry, or make the command idempotent.
    /// If [`was_applied`](Self::was_applied), the command did happen and only its response is lost.
    #[error("{}", unknown_outcome(reason))]
    OutcomeUnknown {
        /// Why the outcome cannot be known.
        reason: &'static str,
    },
    /// The session is unknown: it was idle for too long, was closed, or was evicted. **This attempt did not happen;** an earlier attempt
    /// of the same command may have. The node keeps running; open a new session for the next commands.
    #[error("session {session} is unknown or has expired; this attempt did not happen, open a new session")]
    SessionExpired {
        /// The session.
        session: SessionId,
    },
    /// The disk has no room for new entries. **It did not happen.** The node keeps running, and accepts requests again once there is
    /// room.
    #[error("the disk is full; it did not happen, make room and try again")]
    StorageFull,
    /// The node has stopped, or a client reached no member ([`is_unreachable`](Self::is_unreachable) tells which). **It did not happen.**
    /// Restart the node, or check the client's addresses.
    #[error("{}{cause}; it did not happen", if self.is_unreachable() { "" } else { "the node has stopped: " })]
    Stopped {
        /// Why it stopped, or why no member was reached.
        cause: Arc<str>,
    },
}

/// How the cause of an [`Error::Stopped`] begins when no member was reached.
const UNREACHABLE: &str = "no member answers at ";

/// How the reason of an [`Error::OutcomeUnknown`] begins when only the response is lost.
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
    /// Whether the request may have been carried out.
    pub const fn may_have_happened(&self) -> bool {
        matches!(self, Self::OutcomeUnknown { .. })
    }

    /// Whether the command was certainly applied, and only its response is lost. Do not repeat such a command.
    pub fn was_applied(&self) -> bool {
        matches!(self, Self::OutcomeUnknown { reason } if reason.starts_with(APPLIED))
    }

    /// No member was reached at that address, so the request was not sent. For authors of clients.
    #[must_use]
    pub fn unreachable(address: &str, problem: &str) -> Self {
        Self::Stopped { cause: format!("{UNREACHABLE}{address}: {problem}").into() }
    }

    /// Whether no member was reached, as opposed to a node that has stopped.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::Stopped { cause } if cause.starts_with(UNREACHABLE))
    }
}

/// A storage failed or refused.
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The operating system reported an error.
    #[error("{what} {}: {source}", path.display())]
    Io {
        /// The operation that failed, such as `cannot sync`.
        what: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
    /// Acknowledged data is damaged. Nothing was changed.
    #[error("{} is damaged at byte {offset}: {problem}", file.display())]
    Corrupt {
        /// The file.
        file: PathBuf,
        /// Where in it.
        offset: u64,
        /// The problem, the entries concerned, and the remedy.
        problem: String,
    },
    /// The log belongs to another cluster, node or engine.
    #[error("{} belongs to {field} {found}, not {expected}; {remedy}", path.display())]
    Foreign {
        /// The folder or file.
        path: PathBuf,
        /// `cluster`, `node` or `engine`.
        field: &'static str,
        /// The owner recorded in the log.
        found: String,
        /// The owner expected.
        expected: String,
        /// The remedy.
        remedy: &'static str,
    },
    /// The format is newer than this program, or no longer supported.
    #[error("{} has format version {found}; {}", path.display(), which_program(*found, *oldest, *supported))]
    Version {
        /// The file.
        path: PathBuf,
        /// Its version.
        found: u32,
        /// The lowest version understood.
        oldest: u32,
        /// The highest version understood.
        supported: u32,
    },
    /// Another process has the folder open.
    #[error("{} is in use by another process; stop that one, or choose another folder", path.display())]
    Locked {
        /// The folder.
        path: PathBuf,
    },
    /// The disk is full. Acknowledged data is safe.
    #[error("no space is left on the disk that holds {}", path.display())]
    Full {
        /// The folder.
        path: PathBuf,
    },
    /// An earlier write or sync failed, so the storage can no longer promise durability.
    #[error("an earlier write failed, so this storage accepts no more; restart the node")]
    Poisoned,
    /// The storage cannot do that.
    #[error("{what}")]
    Unsupported {
        /// What it cannot do.
        what: &'static str,
    },
}

fn which_program(found: u32, oldest: u32, supported: u32) -> String {
    if found < oldest {
        return format!("this program reads version {oldest} and later, use the one that wrote it");
    }
    format!("this program reads up to {supported}, use a newer one")
}

impl StorageError {
    /// For `map_err`: wraps an I/O error with the failed operation and the file.
    pub fn io(what: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full { path },
            _ => Self::Io { what, path, source: Arc::new(source) },
        }
    }
}
