//! [`ReadError`]: why a log cannot be read, with the facts on which the recovery modes decide.

use std::path::PathBuf;

use quorate_consensus_api::CorruptionRemedy;
use quorate_consensus_api::internal::Explain;
use quorate_consensus_api::{StorageError, StoreId};

/// The error for a group that a log does not hold.
pub(crate) const NO_GROUP: StorageError = StorageError::Unsupported {
    what: "this group has no log in this directory; `verify` lists the groups that have a log",
};

/// The error of a function that reads and verifies a part of the log. It becomes a
/// [`StorageError`] when it leaves this crate.
#[derive(Debug)]
pub(crate) enum ReadError {
    /// Acknowledged data is missing, or cannot be decoded.
    Damaged(DamagedLog),
    /// Any other error, such as a failed system call. No recovery mode applies to it.
    Other(StorageError),
}

/// The place at which the acknowledged data of a log cannot be read, and the reason.
#[derive(Debug)]
pub(crate) struct DamagedLog {
    pub(crate) file: PathBuf,
    /// The position in `file`, in bytes.
    pub(crate) offset: u64,
    pub(crate) kind: DamageKind,
    /// What is wrong, for the operator.
    pub(crate) fault: String,
    /// Whether the message of the error assures the operator that no file was changed.
    pub(crate) says_unchanged: bool,
    /// The store of the log, if it is known. The operator needs it to truncate the log.
    pub(crate) store: Option<StoreId>,
}

/// Whether any program can still read the data that this program cannot read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DamageKind {
    /// The data is permanently lost, so the log may be quarantined.
    Lost,
    /// The data is as it was written, and another version may read it. If all nodes of a cluster
    /// quarantined such a log, no node could replicate it again.
    Undecodable,
}

impl DamagedLog {
    /// Describes data that is permanently lost.
    pub(crate) fn lost(file: PathBuf, offset: u64, fault: impl Into<String>) -> Self {
        Self {
            file,
            offset,
            kind: DamageKind::Lost,
            fault: fault.into(),
            says_unchanged: false,
            store: None,
        }
    }

    /// Returns the place and the fault without a remedy, for a message that reports a repair.
    pub(crate) fn description(&self) -> String {
        self.error_with(self.fault.clone(), None).explain().cause
    }

    /// Returns the error with which a node refuses the log.
    pub(crate) fn to_error(&self) -> StorageError {
        let assurance = if self.says_unchanged {
            ". Nothing was changed"
        } else {
            ""
        };
        let fault = format!("{}{assurance}", self.fault);
        let remedy = Some(CorruptionRemedy::Quarantine { store: self.store });
        self.error_with(fault, remedy)
    }

    /// Returns the error of a log that no truncation makes intact. `obstacle` is the damage that
    /// would remain.
    pub(crate) fn to_truncation_error(&self, obstacle: Option<&Self>) -> StorageError {
        let reason = match obstacle {
            Some(obstacle) => format!("afterwards {}", obstacle.description()),
            None => "no intact log precedes the damage".to_owned(),
        };
        let problem = format!(
            "{}. The log cannot be truncated, because {reason}. Nothing was changed; use the directory \
             of another member, or restore a backup",
            self.fault
        );
        self.error_with(problem, None)
    }

    fn error_with(&self, problem: String, remedy: Option<CorruptionRemedy>) -> StorageError {
        StorageError::Corrupt {
            file: self.file.clone(),
            offset: self.offset,
            problem,
            remedy: remedy.map(Box::new),
        }
    }
}

impl ReadError {
    /// Records the store of a damaged log. Leaves any other error unchanged.
    pub(crate) fn in_store(self, store: Option<StoreId>) -> Self {
        match self {
            Self::Damaged(damage) => Self::Damaged(DamagedLog {
                store: store.or(damage.store),
                ..damage
            }),
            other @ Self::Other(_) => other,
        }
    }
}

impl From<DamagedLog> for ReadError {
    fn from(damage: DamagedLog) -> Self {
        Self::Damaged(damage)
    }
}

impl From<StorageError> for ReadError {
    fn from(error: StorageError) -> Self {
        Self::Other(error)
    }
}

impl From<ReadError> for StorageError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Damaged(damage) => damage.to_error(),
            ReadError::Other(error) => error,
        }
    }
}
