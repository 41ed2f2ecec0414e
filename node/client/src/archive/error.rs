//! [`ArchiverError`]: the reason why an archiver cannot run.

use std::fmt;

use quorate_consensus_api::OptionError;
use quorate_consensus_api::internal::{Explain, Explanation};

/// The reason why an [`Archiver`](crate::Archiver) cannot run. Its `Display` output names the cause
/// and the remedy.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ArchiverError {
    /// An option is invalid.
    Options(OptionError),
    /// The directory cannot be read, written or locked.
    Directory(String),
    /// All members refuse the archiver, for example because it may not administer.
    Refused(String),
    /// The members have another history than the archive, for example after a restore.
    OtherHistory(String),
}

impl Explain for ArchiverError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Options(error) => Explanation::new(error),
            Self::Directory(problem) | Self::Refused(problem) => Explanation::new(problem),
            Self::OtherHistory(cause) => Explanation::new(cause).with_remedy(
                "check the endpoints. After a restore or a recovery, archive into a new directory",
            ),
        }
    }
}

impl From<OptionError> for ArchiverError {
    fn from(error: OptionError) -> Self {
        Self::Options(error)
    }
}

impl fmt::Display for ArchiverError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.explain(), f)
    }
}

/// A `main` that returns an error prints it with `Debug`.
impl fmt::Debug for ArchiverError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for ArchiverError {}
