//! [`Command`]: the replicated commands of the store, and their responses.

use serde::{Deserialize, Serialize};

use crate::lease_id::LeaseId;
use crate::refusal::Refusal;
use crate::revision::Revision;
use crate::transaction::{Transaction, TransactionAnswer};

/// A command that changes the store. Commands are stored in logs, so new variants go at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// Reads and changes keys.
    Transaction(Transaction),
    /// Compacts the history: reads and watches of revisions below the given revision are rejected
    /// afterwards.
    Compact(Revision),
    /// Grants a lease.
    Grant {
        /// The lease ID, which may be negative but not 0. If `None`, the store chooses an ID.
        lease: Option<LeaseId>,
        /// The requested TTL, in seconds, counted from the last renewal.
        ttl_seconds: u64,
    },
    /// Revokes a lease and deletes its keys.
    Revoke(LeaseId),
    /// Renews leases (etcd's keep-alive).
    Renew(Vec<LeaseId>),
    /// Advances log time, so that leases expire on an idle cluster. Log time jumps if members start
    /// while their wall clocks differ by seconds, and a lease may then expire early. Prefer
    /// [`Elapsed`](Self::Elapsed).
    Tick,
    /// Advances the lease clock by a duration that a member measured on its monotonic clock. After
    /// the first such command, leases ignore log time and never expire early. A
    /// [`Ticker`](crate::Ticker) creates these commands.
    Elapsed {
        /// The member's reading of [`Store::lease_clock`](crate::Store::lease_clock) when its wait
        /// began, in milliseconds.
        since_ms: u64,
        /// The duration of the wait, in milliseconds. Capped at 1 s, and lower while a lease is
        /// about to expire.
        waited_ms: u64,
    },
    /// Ends leases whose TTL has passed, and deletes their keys. A
    /// [`LeaseTimer`](crate::LeaseTimer) creates these commands.
    Expire {
        /// The lease clock when the member found the leases expired, in milliseconds. A lease that
        /// was renewed since then does not end.
        read_at_ms: u64,
        /// The expired leases.
        leases: Vec<LeaseId>,
    },
}

impl Command {
    /// A command that switches leases from log time to monotonic time, without advancing the lease
    /// clock.
    pub const MEASURE: Self = Self::Elapsed {
        since_ms: 0,
        waited_ms: 0,
    };
}

/// The response to a [`Command`]: its result, or the reason for its rejection.
pub type Answer = Result<Done, Refusal>;

/// The result of a successful [`Command`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Done {
    /// The result of [`Command::Transaction`].
    Transaction(TransactionAnswer),
    /// The store's revision after [`Command::Compact`], [`Command::Revoke`], [`Command::Tick`],
    /// [`Command::Elapsed`] or [`Command::Expire`].
    Revision(Revision),
    /// The result of [`Command::Grant`].
    Granted {
        /// The store's revision.
        revision: Revision,
        /// The ID of the new lease.
        lease: LeaseId,
        /// The granted TTL, in seconds: the requested TTL, raised to the minimum of 2 s.
        ttl_seconds: u64,
    },
    /// The result of [`Command::Renew`].
    Renewed {
        /// The store's revision.
        revision: Revision,
        /// The TTL of each lease, in seconds, in the order of the request. Zero for a lease that
        /// has expired.
        ttls_seconds: Vec<u64>,
    },
}
