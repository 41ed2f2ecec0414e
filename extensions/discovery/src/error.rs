//! [`DiscoveryError`]: the error type of this crate.

use std::path::Path;
use std::{fmt, io};

use quorate_consensus_api::{AddressError, OptionError, TransportError};
use thiserror::Error;

/// An error that prevents discovery from running. The message names the cause and the remedy.
#[derive(Clone, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct DiscoveryError(pub(crate) String);

impl DiscoveryError {
    pub(crate) fn of_file(path: &Path, error: &io::Error) -> Self {
        Self(format!(
            "{}: {error}; check the directory, its permissions and the free space",
            path.display()
        ))
    }
}

/// Delegates to `Display`, because `main` prints a returned error with `Debug`.
impl fmt::Debug for DiscoveryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<AddressError> for DiscoveryError {
    fn from(error: AddressError) -> Self {
        Self(error.to_string())
    }
}

impl From<OptionError> for DiscoveryError {
    fn from(error: OptionError) -> Self {
        Self(error.to_string())
    }
}

impl From<TransportError> for DiscoveryError {
    fn from(error: TransportError) -> Self {
        Self(error.to_string())
    }
}
