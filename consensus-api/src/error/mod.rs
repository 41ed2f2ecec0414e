//! Errors: [`StartError`] before a node runs, [`Error`] while it runs, [`StorageError`] from its
//! storage, and the [`StopCause`] with which it ends.

mod kind;
mod option;
mod request;
mod start;
mod stop;
mod storage;

use std::fmt;

pub use self::kind::FailureKind;
pub use self::option::OptionError;
pub use self::request::{Error, RESPONSE_UNAVAILABLE, RESPONSE_UNDECODABLE};
pub use self::start::{GroupProblem, StartError};
pub use self::stop::{Incompatibility, StopCause};
pub use self::storage::{CorruptionRemedy, StorageError};
use crate::TransportError;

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
