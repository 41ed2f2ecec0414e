//! Side effects of commands: implement [`Outbox`], and run
//! [`deliver_outbox`](crate::runtime::Node::deliver_outbox) on every member.

#[doc(inline)]
pub use node::{Delivery, Outbox, OutboxQueue};
