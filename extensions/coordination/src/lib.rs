//! A replicated store that coordinates services: who leads, who lives, what the configuration is. *Patterns of Distributed Systems*,
//! "Consistent Core".
//!
//! ```
//! use quorate_coordination::{Coordination, Store};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let [a, b, _c] = quorate::local::cluster(Store::default)?; // three nodes in this process
//!     let (a, b) = (Coordination::new(a)?, Coordination::new(b)?);
//!     a.put("settings/limit", "100").await?;
//!     let lock = b.lock("report").await?; // until it is dropped
//!     println!("lock {} is ours", lock.fencing_token());
//!     Ok(())
//! }
//! ```
//!
//! [`Store`] is a state machine of quorate. It runs on any engine, and needs no port of its own. [`Coordination`] is the interface on a node
//! that runs it. `docs/coordination.md` has recipes and limits.
//!
//! * **Revisions.** Each request that changes anything takes the next [`Revision`]. Every earlier state can be read until it is compacted.
//! * **Transactions.** A [`Transaction`] checks conditions and carries out operations, with nothing in between.
//! * **Watches.** A [`Subscription`] follows keys, from any revision on that was not compacted. It misses nothing. An [`Observer`] follows a
//!   value.
//! * **Leases.** A key can end with a [`Lease`] that its owner has to renew. No lease ends early, whatever a clock says.
//! * **Locks and elections.** Each holder has a higher [fencing token](Lock::fencing_token) than the one before.
//!
//! # Without the interface
//!
//! A server of its own proposes [`Command`]s to a node, reads [`Contents`] and follows [`Watches`]. It runs [`keep_time`] beside its nodes.
//! [`Export`] and [`Import`] move keys with their history to and from a store of another kind.
//!
//! # Semantics
//!
//! They are those of etcd, so that its users find what they know: revisions, versions, leases, the order of events, the queues of locks and
//! elections, and which requests are refused. Differences: a lease keeps its time when another member becomes the leader, and a key that is
//! put keeps its predecessor as long as its own history is kept.

mod command;
mod condition;
mod contents;
mod coordination;
mod error;
mod event;
mod history;
mod key_range;
mod key_value;
mod lease;
mod lease_id;
mod lock;
mod mutation;
mod observer;
mod queue;
mod range_query;
mod refusal;
mod revision;
mod store;
mod subscription;
#[cfg(test)]
mod tests;
mod timekeeping;
mod transaction;
mod watch;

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
pub use store::leases::LeaseClock;
pub use store::{LeaseStatus, Store, StoreSnapshot};
pub use subscription::Subscription;
pub use timekeeping::{Ticker, keep_time};
pub use transaction::touches::Touch;
pub use transaction::{Delete, Operation, OperationAnswer, Put, Transaction, TransactionAnswer};
pub use watch::{Changes, Watch, Watches};

/// Tests the examples of this crate's page in the manual.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/coordination.md")]
struct Manual;
