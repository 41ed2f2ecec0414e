//! [`Command`]: what changes the store, and its answers.

use serde::{Deserialize, Serialize};

use crate::lease_id::LeaseId;
use crate::refusal::Refusal;
use crate::revision::Revision;
use crate::transaction::{Transaction, TransactionAnswer};

/// What changes the store. Commands stay in logs: new ones are added at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// Reads and changes keys.
    Transaction(Transaction),
    /// Ends the history: reads and watches of revisions before this one are refused from now on.
    Compact(Revision),
    /// Grants a lease.
    Grant {
        /// Its number; without one the store chooses.
        lease: Option<LeaseId>,
        /// How long it lasts after the last renewal.
        ttl_seconds: u64,
    },
    /// Ends a lease, and deletes its keys.
    Revoke(LeaseId),
    /// Renews leases.
    Renew(Vec<LeaseId>),
    /// Lets log time pass, so that leases end while nothing else happens. Log time jumps if wall clocks disagree by seconds while members
    /// start, and a lease may then end early: prefer [`Elapsed`](Self::Elapsed).
    Tick,
    /// Lets time pass that a member has measured with its monotonic clock. From the first one on, leases count no other time, and none ends
    /// early. A [`Ticker`](crate::Ticker) makes these.
    Elapsed {
        /// What [`Store::lease_clock`](crate::Store::lease_clock) showed on that member.
        since_ms: u64,
        /// How long the member has waited since. It counts for a second at most, and for less while the end of a lease is near.
        waited_ms: u64,
    },
}

impl Command {
    /// Makes leases count measured time only, and lets none pass.
    pub const MEASURE: Self = Self::Elapsed { since_ms: 0, waited_ms: 0 };
}

/// The answer to a [`Command`], or why it changed nothing.
pub type Answer = Result<Done, Refusal>;

/// What a command did.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Done {
    /// Of [`Command::Transaction`].
    Transaction(TransactionAnswer),
    /// Of [`Command::Compact`], [`Command::Revoke`], [`Command::Tick`] and [`Command::Elapsed`]: the store's revision.
    Revision(Revision),
    /// Of [`Command::Grant`].
    Granted {
        /// The store's revision.
        revision: Revision,
        /// The number of the lease.
        lease: LeaseId,
        /// How long it lasts after the last renewal: what was asked for, or the least there is.
        ttl_seconds: u64,
    },
    /// Of [`Command::Renew`].
    Renewed {
        /// The store's revision.
        revision: Revision,
        /// How long each lease lasts now; 0 if it has ended.
        ttls_seconds: Vec<u64>,
    },
}
