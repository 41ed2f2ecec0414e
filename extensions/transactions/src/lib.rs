//! Serializable transactions over the partitions of one table of keys and values.
//!
//! ```
//! use quorate_transactions::{Error, Table};
//!
//! async fn order(table: &Table) -> Result<bool, Error> {
//!     table.transact(async |t| {
//!         let left: u32 = t.get("stock/9").await?.unwrap_or(0); // in one partition
//!         if left > 0 {
//!             t.put("stock/9", left - 1)?;
//!             t.put("order/77", 9_u32)?; // in another
//!         }
//!         Ok(left > 0)
//!     }).await
//! }
//! ```
//!
//! `docs/transactions.md` is the manual. Start with [`Table`]; the clocks in [`time`] can be used
//! without it.
//!
//! # How it works
//!
//! Each partition is a [`Tablet`]: multi-version values, locks, commit decisions and a hybrid
//! clock. All of this state changes only through the partition's log, so it survives a leader
//! change, a replica move and a split. The partition of a transaction's first key is its *primary*;
//! the others are *secondaries*.
//!
//! ```text
//!  the closure   reads from the nearest replicas, and buffers its writes
//!  Prepare       to each secondary: validate the reads, lock the keys, and return a timestamp
//!  Commit        to the primary: validate the reads, apply the writes and record the decision, in one entry
//!                ── the caller gets its response ──
//!  Finish        to each secondary: write at the commit timestamp, and unlock; piggybacked on the next command
//!  Settle        to the primary: the decision may now expire; piggybacked too
//! ```
//!
//! # Invariants
//!
//! * **The first decision in the primary's log is final.** A request that has waited `lock_timeout`
//!   for a lock asks the primary to abort the holder, and gets the commit instead if that came
//!   first.
//! * **A commit record is kept until every partition has applied the commit**, however long a
//!   partition is down.
//! * **Every timestamp up to a tablet's clock is closed.** Only existing locks can still write at
//!   or before it. Any replica whose clock has passed a timestamp can therefore serve reads at that
//!   timestamp.
//! * **A duplicate or late command has no effect.** Ended attempts are recorded. Once a record
//!   expires, names of that age are rejected.
//! * **No transaction waits for a lock while it holds a lock.** There are no deadlocks.
//! * **A queue only rejects requests.** Transactions take turns on a contended key, but each is
//!   validated as if there were no queue.
//! * **No single clock is trusted.** A timestamp that is too far ahead of log time is rejected,
//!   unless another partition has accepted it.
//!
//! # Terms
//!
//! Each other term is defined on its type, or in `docs/concepts.md`.
//!
//! | term | meaning |
//! |---|---|
//! | run | one execution of a transaction's closure |
//! | intent | a prepared write |
//! | closed timestamp | a timestamp at or before which a partition accepts no new write |
//! | outcome | the record of the decision about a transaction |
//! | settled commit | a commit that all its partitions have applied |
//! | sweep | a host's periodic round of lock resolution and garbage collection |
//! | alarm | a record that forbids growth of the data while a host is full |
//! | clock-bound wait | the optional delay of a response until its timestamp is certainly in the past |

mod access_set;
mod backup;
mod bulk_load;
mod config;
mod coordinator;
mod error;
mod hold;
mod lock_report;
mod name;
mod protocol;
mod range;
mod remote;
mod route;
mod scan;
mod table;
mod tablet;
#[cfg(test)]
mod tests;
pub mod time;
mod transaction;
mod turn_protocol;
mod view;

quorate_mutation::mutation_module!();

pub use access_set::TRANSACTION_KEYS_MAX;
pub use bulk_load::BulkLoad;
pub use config::TableConfig;
pub use error::Error;
pub use hold::HistoryHold;
pub use lock_report::{LockDecision, LockInfo, LockList, LockPlan, PlannedLock};
pub use name::{ParseNameError, TransactionName};
pub use protocol::{KEY_BYTES_MAX, TRANSACTION_BYTES_MAX, TabletStatus};
pub use scan::{Entry, Scan};
pub use table::Table;
pub use tablet::Tablet;
pub use time::HybridTime;
pub use transaction::Transaction;
pub use view::View;

/// Tests the example of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// Tests the examples of this crate's page in the manual.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/transactions.md")]
struct Manual;

/// Tests the examples of the page about operating partitions.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/partitions-operations.md")]
struct Operations;
