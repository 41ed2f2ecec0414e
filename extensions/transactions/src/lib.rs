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
//! `docs/transactions.md` is the manual. Start with [`Table`]; the clocks in [`time`] can be used without it.
//!
//! # How it works
//!
//! Each partition is a [`Tablet`]: versions of values by time, locks, decisions, and a hybrid clock. All of it changes by entries of the
//! partition's log alone, so a new leader, a moved replica and the halves of a split know all that there is to know.
//!
//! ```text
//!  the closure   reads from the nearest replicas, and keeps its writes
//!  Prepare       to each partition but the home: is all that was read unchanged? then lock, and name a time
//!  Commit        to the home, the partition of the first key: the same check, its writes, and the decision, in one entry
//!                ── the caller has its answer ──
//!  Finish        to the others: write at the commit's time, and unlock; rides with the next command
//!  Settle        to the home: the decision may expire; rides, too
//! ```
//!
//! # What holds
//!
//! * **The first decision in the home's log stands.** Whoever has watched a lock for long enough has the home abort its transaction, and
//!   learns of a commit if that came first.
//! * **A commit is remembered until every partition has written it**, however long one is away.
//! * **What a tablet's clock has shown is closed.** No write at or before it will come, but from locks that are there. So any replica
//!   that is past a moment can answer for it.
//! * **A command that comes twice or late does nothing.** Attempts that have ended are remembered, and when they are forgotten, so old a
//!   name is refused.
//! * **Nobody waits for a lock while holding one.** There are no deadlocks.
//! * **No single clock is trusted.** A time that is too far ahead of a log's time is refused, unless another partition has accepted it.

mod config;
mod coordinator;
mod error;
mod mutation;
mod name;
mod protocol;
mod route;
mod small_bytes;
mod table;
mod tablet;
#[cfg(test)]
mod tests;
pub mod time;
mod transaction;
mod view;

pub use config::TableConfig;
pub use error::Error;
pub use name::TransactionName;
pub use protocol::TRANSACTION_BYTES_MAX;
pub use table::Table;
pub use tablet::Tablet;
pub use time::HybridTime;
pub use transaction::{KEY_BYTES_MAX, TRANSACTION_KEYS_MAX, Transaction};
pub use view::View;

/// Tests the examples of this crate's page in the manual.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/transactions.md")]
struct Manual;
