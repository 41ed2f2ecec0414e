//! [`Error`]: a failed operation on a file or a directory.

use std::path::{Path, PathBuf};
use std::{fmt, io};

/// A failed operation on a file or a directory. It converts into an [`io::Error`] with the same
/// message, and with the kind of its cause.
#[derive(Debug)]
#[non_exhaustive]
pub struct Error {
    /// The operation, as the words before the path in a message, such as `cannot sync`.
    pub operation: &'static str,
    /// The file or directory on which the operation failed.
    pub path: PathBuf,
    /// The error of the operating system.
    pub cause: io::Error,
}

impl Error {
    pub(crate) fn new(operation: &'static str, path: &Path, cause: io::Error) -> Self {
        Self {
            operation,
            path: path.to_owned(),
            cause,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {}: {}",
            self.operation,
            self.path.display(),
            self.cause
        )
    }
}

impl std::error::Error for Error {}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::new(error.cause.kind(), error)
    }
}
