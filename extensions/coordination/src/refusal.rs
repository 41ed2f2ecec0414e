//! [`Refusal`]: the reasons for which the store rejects a request.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::lease_id::LeaseId;
use crate::revision::Revision;

/// The reason for which the store rejected a request. The request changed nothing, and every
/// replica returns the same reason.
#[derive(Clone, PartialEq, Eq, Debug, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// The requested revision was compacted.
    #[error("revision {asked} was compacted: the oldest revision left is {compacted}")]
    Compacted {
        /// The requested revision.
        asked: Revision,
        /// The oldest revision that can be read.
        compacted: Revision,
    },
    /// The store has not reached the requested revision.
    #[error("revision {asked} does not exist yet: the newest revision is {newest}")]
    Future {
        /// The requested revision.
        asked: Revision,
        /// The store's current revision.
        newest: Revision,
    },
    /// The lease does not exist or has ended.
    #[error("lease {0} does not exist or has ended")]
    NoLease(LeaseId),
    /// A lease with this ID already exists.
    #[error("lease {0} exists already")]
    LeaseExists(LeaseId),
    /// The requested TTL exceeds the maximum.
    #[error("a lease lasts at most {max_seconds} seconds")]
    LeaseTooLong {
        /// The maximum TTL, in seconds.
        max_seconds: u64,
    },
    /// A put keeps the value or the lease of a key that does not exist.
    #[error("the key does not exist, so a put cannot keep its value or lease")]
    NoKey,
    /// A request names an empty key.
    #[error("a key has at least one byte")]
    EmptyKey,
    /// A transaction puts a key twice, or both puts and deletes a key.
    #[error("a transaction puts a key twice, or puts and deletes it")]
    ChangedTwice,
    /// A transaction exceeds the read limits, which exist because every replica executes it. Other
    /// reads are unlimited. Deletes count only until all members have agreed on version 1 of the
    /// store.
    #[error(
        "a transaction examines at most {keys_max} keys and returns at most {bytes_max} bytes; read large ranges with separate \
         requests; for a delete of this size, finish the upgrade of all members"
    )]
    ReadsTooMuch {
        /// The maximum number of keys scanned.
        keys_max: u64,
        /// The maximum number of bytes returned.
        bytes_max: u64,
    },
    /// A transaction has too many conditions or operations.
    #[error("a transaction has at most {max} conditions, and {max} operations for each outcome")]
    TooLong {
        /// The maximum number of conditions, and of operations per branch.
        max: usize,
    },
    /// The command would add data to a full store. Only a state machine that limits
    /// [`Store::size_bytes`](crate::Store::size_bytes) returns this refusal.
    #[error(
        "the store has reached its quota: compact the history, delete keys, or raise the quota"
    )]
    NoSpace,
}
