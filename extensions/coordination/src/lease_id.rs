//! [`LeaseId`]: the identifier of a lease.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The identifier of a lease. Never 0. The IDs that the store chooses are positive.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct LeaseId(pub i64);

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // etcd's clients build the key of a lock from this text, and Go prints a sign.
        let sign = if self.0 < 0 { "-" } else { "" };
        write!(f, "{sign}{:x}", self.0.unsigned_abs())
    }
}
