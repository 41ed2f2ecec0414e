//! [`Revision`]: the logical clock of the store.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The sequence number of a change to the store. A new store is at revision 1, and each request
/// that changes a key increments the revision. All changes of a request share a revision.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize,
)]
pub struct Revision(pub u64);

impl Revision {
    /// The revision before [`FIRST`](Self::FIRST).
    pub const ZERO: Self = Self(0);
    /// The revision of a new store.
    pub const FIRST: Self = Self(1);

    /// Returns the next revision.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// Returns the previous revision, saturating at 0.
    #[must_use]
    pub const fn prev(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
