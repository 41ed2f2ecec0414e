//! Deprecated names of earlier releases.

#![allow(deprecated, reason = "this module defines the deprecated items")]

use crate::{Builder, Options, SharedMemoryLog};

#[doc(hidden)]
#[deprecated(note = "use `SharedMemoryLog`")]
pub type MemoryLogs = SharedMemoryLog;

impl<S, D, E, L, T> Builder<S, D, E, L, T> {
    #[doc(hidden)]
    #[deprecated(note = "use `config`")]
    #[must_use]
    pub fn options(self, options: Options) -> Self {
        self.config(options.into())
    }

    #[doc(hidden)]
    #[deprecated(note = "use `verify_snapshots`")]
    #[must_use]
    pub fn proofread_snapshots(self) -> Self {
        self.verify_snapshots()
    }
}
