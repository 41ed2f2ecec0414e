//! [`TransactionName`]: the idempotency key of a transaction.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::time::HybridTime;

/// The idempotency key of a transaction. At most one transaction commits under a name, however often and on whichever hosts it is run.
///
/// A name comes from [`Table::name`](crate::Table::name) or [`Error::OutcomeUnknown`](crate::Error::OutcomeUnknown), and is valid for
/// [`outcome_retention`](crate::TableConfig::outcome_retention). It is a serde type, so a client can store it, and send it to another host.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TransactionName {
    /// Creation timestamp. The first field, so that names sort by age.
    #[serde(rename = "born")]
    pub(crate) created_at: HybridTime,
    pub(crate) nonce: u64,
    /// The primary key: its partition decides the outcome. A key rather than a group, because partitions split.
    #[serde(rename = "home")]
    pub(crate) primary: Bytes,
}

impl fmt::Display for TransactionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:016x}@{}", self.created_at, self.nonce, self.primary.escape_ascii())
    }
}

impl fmt::Debug for TransactionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// One attempt to commit a transaction. Locks and aborts belong to an attempt, so that a later attempt can still commit.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Attempt {
    pub(crate) name: TransactionName,
    /// Random, because 2 hosts may run the same name concurrently.
    pub(crate) number: u64,
}
