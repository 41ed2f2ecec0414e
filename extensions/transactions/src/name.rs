//! [`TransactionName`]: by which a client asks for a transaction again.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::small_bytes::SmallBytes;
use crate::time::HybridTime;

/// The name of a transaction. At most one transaction commits under it, however often and on whichever hosts it is run.
///
/// It comes from [`Table::name`](crate::Table::name) or with [`Error::OutcomeUnknown`](crate::Error::OutcomeUnknown), and is good for
/// [`outcome_retention`](crate::TableConfig::outcome_retention). It is a serde type, so a client can keep it, and send it to another host.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TransactionName {
    /// First, so that names sort by age.
    pub(crate) born: HybridTime,
    pub(crate) nonce: u64,
    /// The partition that holds this key decides. A key and not a group, because partitions split.
    pub(crate) home: SmallBytes,
}

impl fmt::Display for TransactionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:016x}@{}", self.born, self.nonce, self.home.escape_ascii())
    }
}

impl fmt::Debug for TransactionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// One try to commit a transaction. Locks and aborts belong to an attempt, so that the next one can still commit.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Attempt {
    pub(crate) name: TransactionName,
    /// Drawn at random: two hosts may run the same name at once.
    pub(crate) number: u64,
}
