//! Inbound connections: their sources, the loop that accepts them, and the log of refusals.

mod accept_loop;
mod connection_tasks;
mod incoming;
mod listener;
mod refusal_log;
mod task;

pub use accept_loop::{AcceptLoop, ConnectionLimit};
pub use connection_tasks::{Admission, ConnectionTasks, Evicted};
pub use incoming::{Incoming, IncomingSender};
pub use listener::PortListener;
pub use refusal_log::RefusalLog;
pub use task::PortTask;
