//! Errors: [`StartError`] before a node runs, [`Error`] while it runs, [`StorageError`] from its
//! storage.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;

use crate::explanation::{Explain, Explanation};
use crate::legacy::{Corruption, LostResponse, Unavailability};
use crate::{GroupId, Index, NodeId, SessionId, TransportError};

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
        problem: &'static str,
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
    /// A host cannot start a group.
    Group {
        /// The group that failed to start.
        group: GroupId,
        /// The problem and the remedy.
        problem: String,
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
            Self::Group { group, problem } => Explanation::new(format!("group {group} {problem}")),
            Self::NoRuntime => Explanation::new(
                "a node must be started within a tokio runtime: call `start` from an async function, or enter one first",
            ),
        }
    }
}

/// Implements `Debug` as `Display`. A `main` that returns an error prints it with `Debug`, which
/// should show the cause and the remedy.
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
    /// Creates the error for a missing snapshot: the log of `node` requires a snapshot at index
    /// `marked`, but the newest is at `newest`.
    pub fn snapshot_missing(node: NodeId, marked: Index, newest: Index) -> Self {
        let problem = format!(
            "it continues a snapshot of entry {marked}, but the newest there is of {newest}; restore the snapshot file, or remove this node and add it again with an empty directory"
        );
        Self::Log { node, problem }
    }

    /// Adds `group` to the message of a [`Log`](Self::Log) error, unless the group is
    /// [`GroupId::ZERO`]. Other errors are unchanged.
    #[must_use]
    pub fn in_group(self, group: GroupId) -> Self {
        match self {
            Self::Log { node, problem } if group != GroupId::ZERO => Self::Log {
                node,
                problem: format!("in group {group}, {problem}"),
            },
            other => other,
        }
    }
}

/// The error of a request to a node.
///
/// Only after [`OutcomeUnknown`](Self::OutcomeUnknown) may the failed attempt have taken effect;
/// see [`may_have_happened`](Self::may_have_happened). The node keeps running after every error
/// except [`Stopped`](Self::Stopped).
#[derive(Clone, PartialEq, Eq, Error)]
#[error("{}", self.explain())]
#[non_exhaustive]
pub enum Error {
    /// No leader was reached before the deadline, or this node was removed from the cluster. **The
    /// request had no effect.** Retry the request, at another member if this node was removed.
    NoLeader {
        /// The time that the node spent trying.
        waited: Duration,
        /// The log index as of which this node knows that it was removed, if it was removed.
        removed: Option<Index>,
    },
    /// Too many requests are in flight. **The request had no effect.** Retry the request later.
    Busy {
        /// The node's budget for requests in flight, in bytes.
        bytes_max: usize,
    },
    /// The request exceeds a size limit. **The request had no effect,** and a retry fails too.
    TooLarge {
        /// The size of the request, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        bytes_max: usize,
    },
    /// The node or its engine rejected the request. **The request had no effect.**
    Refused {
        /// The reason for the rejection.
        reason: String,
    },
    /// **The request may have taken effect, or may still take effect.** Read the state before you
    /// retry, or make the command idempotent. If [`was_applied`](Self::was_applied) returns `true`,
    /// the command was applied and only its response is lost.
    OutcomeUnknown {
        /// The reason why the outcome is unknown.
        reason: &'static str,
    },
    /// The session is unknown, because it expired, was closed or was evicted. **This attempt had no
    /// effect,** but an earlier attempt of the same command may have been applied. Open a new
    /// session for the next commands.
    SessionExpired {
        /// The unknown session.
        session: SessionId,
    },
    /// The disk has no free space for new entries. **The request had no effect.** The node accepts
    /// requests again once space is freed.
    StorageFull,
    /// The node has stopped, or a client reached no member;
    /// [`is_unreachable`](Self::is_unreachable) distinguishes the cases. **The request had no
    /// effect.** Restart the node, or check the client's addresses.
    Stopped {
        /// The reason why the node stopped, or why no member was reached.
        cause: Arc<str>,
    },
    /// This node's state machine did not reach the committed entries before the deadline, because
    /// it applies slowly or the node is catching up. Without a leader, a request may also have
    /// waited for a large entry in transit. During a long restore of a snapshot, the request fails
    /// at once. **The request had no effect.** Retry the request, preferably at another member.
    Lagging {
        /// The time that the request waited.
        waited: Duration,
    },
}

impl Explain for Error {
    fn explain(&self) -> Explanation {
        let no_effect = |cause: &str| Explanation::new(cause).with_no_effect();
        match self {
            Self::NoLeader {
                waited,
                removed: None,
            } => no_effect(&format!(
                "no leader could be reached within {} ms",
                waited.as_millis()
            ))
            .with_remedy("try again"),
            Self::NoLeader {
                removed: Some(at), ..
            } => no_effect(&format!(
                "this node was removed from the cluster (as of entry {at})"
            ))
            .with_remedy("ask a member"),
            Self::Busy { bytes_max } => no_effect(&format!(
                "the node is busy: {bytes_max} bytes of requests are in flight"
            ))
            .with_remedy("try again later"),
            Self::TooLarge { bytes, bytes_max } => no_effect(&format!(
                "the request takes {bytes} bytes, over the limit of {bytes_max}"
            )),
            Self::Refused { reason } => no_effect(reason),
            Self::OutcomeUnknown { reason } if self.was_applied() => Explanation::new(reason),
            Self::OutcomeUnknown { reason } => {
                Explanation::new(format!("the outcome is unknown: {reason}"))
                    .with_outcome("it may have happened")
            }
            Self::SessionExpired { session } => {
                Explanation::new(format!("session {session} is unknown or has expired"))
                    .with_outcome("this attempt did not happen")
                    .with_remedy("open a new session")
            }
            Self::StorageFull => {
                no_effect("the disk is full").with_remedy("make room and try again")
            }
            Self::Stopped { cause } if self.is_unreachable() => no_effect(cause),
            // A program also prints this message when its node ends, and the cause may then be a
            // committed command. So the message does not say that something did not happen.
            Self::Stopped { cause } => Explanation::new(format!("the node has stopped: {cause}"))
                .with_outcome("the requests that it refuses have no effect"),
            Self::Lagging { waited } if waited.is_zero() => {
                no_effect("this node's state machine is behind the log")
                    .with_remedy("try again or ask another member")
            }
            Self::Lagging { waited } => {
                let cause = format!(
                    "this node's state machine did not catch up with the log within {} ms, because it \
                     applies slowly, the node is behind, or a large entry is in transit",
                    waited.as_millis()
                );
                no_effect(&cause).with_remedy("try again or ask another member")
            }
        }
    }
}

impl Error {
    /// Returns whether the request may have taken effect.
    pub const fn may_have_happened(&self) -> bool {
        matches!(self, Self::OutcomeUnknown { .. })
    }

    /// Returns whether the command was certainly applied, and only its response is lost. Do not
    /// repeat such a command.
    pub fn was_applied(&self) -> bool {
        matches!(self, Self::OutcomeUnknown { reason } if LostResponse::from_text(reason).is_some())
    }

    /// Creates the error for a request that was not sent because no member was reachable at
    /// `address`. For authors of clients.
    #[must_use]
    pub fn unreachable(address: &str, problem: &str) -> Self {
        Self::Stopped {
            cause: Unavailability::Unreachable { address, problem }
                .to_text()
                .into(),
        }
    }

    /// Creates the error for a request that was not sent because the handshake with `address`
    /// failed, for example because of a wrong secret. The error counts as
    /// [unreachable](Self::is_unreachable). For authors of clients.
    #[must_use]
    pub fn handshake_failed(address: &str, problem: &str) -> Self {
        Self::Stopped {
            cause: Unavailability::HandshakeFailed { address, problem }
                .to_text()
                .into(),
        }
    }

    /// Returns whether this error is [unreachable](Self::is_unreachable) although a process
    /// accepted the connection.
    pub fn is_handshake_failure(&self) -> bool {
        matches!(
            self.unavailability(),
            Some(Unavailability::HandshakeFailed { .. })
        )
    }

    /// Returns whether this is a [`Stopped`](Self::Stopped) error because no member was reachable,
    /// and not because a node has stopped.
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self.unavailability(),
            Some(Unavailability::Unreachable { .. } | Unavailability::HandshakeFailed { .. })
        )
    }

    /// Returns the cause of a [`Stopped`](Self::Stopped) error, and `None` for any other error.
    fn unavailability(&self) -> Option<Unavailability<'_>> {
        match self {
            Self::Stopped { cause } => Some(Unavailability::from_text(cause)),
            _ => None,
        }
    }
}

/// The error of a log storage or a snapshot storage.
#[derive(Clone, Error)]
#[error("{}", self.explain())]
#[non_exhaustive]
pub enum StorageError {
    /// The operating system reported an error.
    Io {
        /// The operation that failed, such as `cannot sync`.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: Arc<io::Error>,
    },
    /// Acknowledged data is corrupt. The storage was not modified.
    Corrupt {
        /// The corrupt file.
        file: PathBuf,
        /// The offset of the corruption in the file, in bytes.
        offset: u64,
        /// The problem, the entries concerned, and the remedy.
        problem: String,
    },
    /// The log belongs to another cluster, node or engine.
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
    Locked {
        /// The locked directory.
        path: PathBuf,
    },
    /// The disk is full. Acknowledged data is safe.
    Full {
        /// The directory on the full disk.
        path: PathBuf,
    },
    /// An earlier write or sync failed, so the storage can no longer guarantee durability.
    Poisoned,
    /// The storage does not support the operation.
    Unsupported {
        /// The description of the unsupported operation.
        what: &'static str,
    },
}

impl Explain for StorageError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Io { what, path, source } => {
                Explanation::new(format!("{what} {}: {source}", path.display()))
            }
            Self::Corrupt {
                file,
                offset,
                problem,
            } => {
                let Corruption { fault, remedy } = Corruption::from_text(problem);
                let damage = Explanation::new(format!(
                    "{} is damaged at byte {offset}: {fault}",
                    file.display()
                ));
                match remedy {
                    Some(remedy) => damage.with_remedy(remedy),
                    None => damage,
                }
            }
            // These fields identify the place of the files, and not an owner.
            Self::Foreign {
                path,
                field: field @ ("file number" | "volume"),
                found,
                expected,
                remedy,
            } => Explanation::new(format!(
                "{} was copied or moved, or its file system has changed: its {field} was {found}, and is now {expected}",
                path.display()
            ))
            .with_remedy(remedy),
            Self::Foreign {
                path,
                field,
                found,
                expected,
                remedy,
            } => Explanation::new(format!(
                "{} belongs to {field} {found}, not {expected}",
                path.display()
            ))
            .with_remedy(remedy),
            Self::Version {
                path,
                found,
                oldest,
                supported,
            } => Explanation::new(format!("{} has format version {found}", path.display()))
                .with_remedy(version_remedy(*found, *oldest, *supported)),
            Self::Locked { path } => {
                Explanation::new(format!("{} is in use by another process", path.display()))
                    .with_remedy("stop that one, or choose another directory")
            }
            Self::Full { path } => Explanation::new(format!(
                "no space is left on the disk that holds {}",
                path.display()
            )),
            Self::Poisoned => {
                Explanation::new("an earlier write failed, so this storage accepts no more")
                    .with_remedy("restart the node")
            }
            Self::Unsupported { what } => Explanation::new(what),
        }
    }
}

/// Returns the remedy for a file with the unsupported format version `found`.
fn version_remedy(found: u32, oldest: u32, supported: u32) -> String {
    if found < oldest {
        return format!(
            "this program reads version {oldest} and later, use the version that wrote the file"
        );
    }
    format!("this program reads up to {supported}, use a newer one")
}

impl StorageError {
    /// Returns a closure for `map_err` that adds the operation `what` and `path` to an I/O error. A
    /// full disk becomes [`Full`](Self::Full).
    pub fn io(what: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full { path },
            _ => Self::Io {
                what,
                path,
                source: Arc::new(source),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_errors_have_released_messages() {
        let waited = Duration::from_millis(5);
        let session = SessionId {
            index: Index(7),
            offset: 3,
        };
        let applied = "the command was applied, but its response is lost";
        for (error, message) in [
            (
                Error::NoLeader {
                    waited,
                    removed: None,
                },
                "no leader could be reached within 5 ms; it did not happen, try again",
            ),
            (
                Error::NoLeader {
                    waited,
                    removed: Some(Index(9)),
                },
                "this node was removed from the cluster (as of entry 9); it did not happen, ask a member",
            ),
            (
                Error::Busy { bytes_max: 6 },
                "the node is busy: 6 bytes of requests are in flight; it did not happen, try again later",
            ),
            (
                Error::TooLarge {
                    bytes: 2,
                    bytes_max: 1,
                },
                "the request takes 2 bytes, over the limit of 1; it did not happen",
            ),
            (
                Error::Refused {
                    reason: "why".to_owned(),
                },
                "why; it did not happen",
            ),
            (
                Error::OutcomeUnknown { reason: "why" },
                "the outcome is unknown: why; it may have happened",
            ),
            (Error::OutcomeUnknown { reason: applied }, applied),
            (
                Error::SessionExpired { session },
                "session 7.3 is unknown or has expired; this attempt did not happen, open a new session",
            ),
            (
                Error::StorageFull,
                "the disk is full; it did not happen, make room and try again",
            ),
            (
                Error::Stopped {
                    cause: "why".into(),
                },
                "the node has stopped: why; the requests that it refuses have no effect",
            ),
            (
                Error::unreachable("a:1", "why"),
                "no member answers at a:1: why; it did not happen",
            ),
            (
                Error::handshake_failed("a:1", "why"),
                "the handshake with a:1 failed: why; it did not happen",
            ),
        ] {
            assert_eq!(error.to_string(), message);
        }
    }
}
