//! A replicated key-value store for service coordination: leader election, service registration and
//! configuration. *Patterns of Distributed Systems*, "Consistent Core".
//!
//! ```
//! use quorate::Raft;
//! use quorate::local::cluster_on;
//! use quorate_coordination::{Coordination, Store};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let [a, b, _c] = cluster_on::<Raft, _, 3>(Store::default)?; // three nodes in this process
//!     let (a, b) = (Coordination::new(a)?, Coordination::new(b)?);
//!     a.put("settings/limit", "100").await?;
//!     let lock = b.lock("report").await?; // until it is dropped
//!     println!("lock {} is ours", lock.fencing_token());
//!     Ok(())
//! }
//! ```
//!
//! [`Store`] is a quorate state machine. It runs on any engine and needs no port of its own.
//! [`Coordination`] is the client API on a node that runs the store. `docs/coordination.md` has
//! recipes and limits.
//!
//! * **Revisions.** Each request that changes a key creates the next [`Revision`]. Earlier
//!   revisions stay readable until they are compacted.
//! * **Transactions.** A [`Transaction`] evaluates conditions and executes operations atomically.
//! * **Watches.** A [`Subscription`] delivers every change of a key range, from any revision that
//!   is not compacted. An [`Observer`] delivers the latest value of a key.
//! * **Leases.** A key can be attached to a [`Lease`], which its owner must renew. No lease expires
//!   early, even if wall clocks are wrong.
//! * **Locks and elections.** Each holder has a higher [fencing token](Lock::fencing_token) than
//!   the previous holder.
//!
//! # Using the store without `Coordination`
//!
//! A custom server proposes [`Command`]s to a node, reads [`Contents`] and uses [`Watches`]. It
//! must run [`keep_time`] alongside its nodes. [`Export`] and [`Import`] move keys and their
//! history to and from other kinds of store.
//!
//! # Semantics
//!
//! The store follows etcd's semantics for revisions, versions, leases, event order, the queues of
//! locks and elections, and rejected requests. There are two differences. A lease keeps its
//! remaining TTL across a leader change. The previous value of a put stays available for as long as
//! the put itself is in the history.

mod command;
mod condition;
mod contents;
mod coordination;
mod error;
mod event;
mod event_list;
mod history;
#[doc(hidden)]
pub mod internal;
mod key_range;
mod key_value;
mod lease;
mod lease_id;
mod lock;
mod observer;
mod queue;
mod queue_head;
mod range_query;
mod refusal;
mod revision;
mod size;
mod store;
mod subscription;
#[cfg(test)]
mod tests;
mod timekeeping;
mod transaction;
mod watch;

quorate_mutation::mutation_module!();

pub use command::{Answer, Command, Done};
pub use condition::{Condition, Property, Relation};
pub use contents::Contents;
pub use coordination::Coordination;
pub use error::Error;
pub use event::Event;
pub use key_range::KeyRange;
pub use key_value::KeyValue;
pub use lease::Lease;
pub use lease_id::LeaseId;
pub use lock::{Leadership, Lock};
pub use observer::Observer;
pub use range_query::{Detail, Direction, OrderBy, RangeAnswer, RangeQuery, Selection};
pub use refusal::Refusal;
pub use revision::Revision;
pub use store::export::Export;
pub use store::import::Import;
pub use store::lease_timer::LeaseTimer;
pub use store::leases::LeaseClock;
pub use store::{LeaseStatus, Store, StoreSnapshot};
pub use subscription::Subscription;
pub use timekeeping::{Ticker, keep_time};
pub use transaction::touches::Touch;
pub use transaction::{Delete, Operation, OperationAnswer, Put, Transaction, TransactionAnswer};
pub use watch::{Changes, Watch, Watches};

/// Runs the examples in `docs/coordination.md` as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/coordination.md")]
struct Manual;
