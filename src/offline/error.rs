//! [`OfflineError`]: the error of a restore or a recovery on data directories.

use std::fmt;
use std::path::{Path, PathBuf};

use quorate_consensus_api::internal::{Explain, Explanation};
use quorate_consensus_api::{StartError, StorageError};
use quorate_node::BackupError;
use quorate_node::internal::HistoryError;

/// The reason why a restore or a recovery failed. Its `Display` output names the cause and the
/// remedy.
#[derive(Clone)]
#[non_exhaustive]
pub enum OfflineError {
    /// The backup cannot be read or restored.
    Backup(BackupError),
    /// A log cannot be read or written, or the new cluster is invalid.
    Log(StartError),
    /// A history cannot be read or replayed up to the requested end.
    History(HistoryError),
    /// A directory is not suitable.
    Directory {
        /// The directory.
        path: PathBuf,
        /// The rest of a sentence that begins with the path.
        problem: String,
    },
}

impl OfflineError {
    pub(super) fn directory(path: &Path, problem: impl Into<String>) -> Self {
        Self::Directory {
            path: path.to_owned(),
            problem: problem.into(),
        }
    }
}

impl From<BackupError> for OfflineError {
    fn from(error: BackupError) -> Self {
        Self::Backup(error)
    }
}

impl From<HistoryError> for OfflineError {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Backup(error) => Self::Backup(error),
            HistoryError::Log(error) => Self::Log(error),
            error => Self::History(error),
        }
    }
}

impl From<StartError> for OfflineError {
    fn from(error: StartError) -> Self {
        Self::Log(error)
    }
}

impl From<StorageError> for OfflineError {
    fn from(error: StorageError) -> Self {
        Self::Log(error.into())
    }
}

impl Explain for OfflineError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Backup(error) => error.explain(),
            Self::Log(error) => error.explain(),
            Self::History(error) => error.explain(),
            Self::Directory { path, problem } => {
                Explanation::new(format!("{} {problem}", path.display()))
            }
        }
    }
}

impl fmt::Display for OfflineError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.explain(), f)
    }
}

/// A `main` that returns an error prints it with `Debug`.
impl fmt::Debug for OfflineError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for OfflineError {}
