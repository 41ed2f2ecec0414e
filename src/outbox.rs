//! Side effects of commands: implement [`Outbox`], and run
//! [`deliver_outbox`](crate::runtime::Node::deliver_outbox) on every member.
//!
//! With a leaderless engine, the next voter takes over after `election_timeout_max` without
//! progress. A receiver that needs longer for one event makes the voters displace each other, so it
//! gets more repeated events.
//!
//! In a database, keep the events in a table. Their numbers must never repeat, even after the table
//! was empty, so use `AUTOINCREMENT` in SQLite.
//!
//! After a restore, the events from the backup keep their idempotency keys, new events get new
//! keys, and the fencing tokens are higher than all earlier tokens.

#[doc(inline)]
pub use quorate_consensus_api::{Outbox, declare_outbox};
#[doc(inline)]
pub use quorate_node::{Delivery, OutboxQueue};
