//! Inbound connections: their sources, the loop that accepts them, and the log of refusals.

mod accept_loop;
mod bind;
mod connection_tasks;
mod incoming;
mod listener;
mod refusal_log;
mod rule;
#[cfg(feature = "tls")]
mod shared_authority;
mod task;

pub use accept_loop::{AcceptLoop, ConnectionLimit};
pub use bind::{ReservedPort, bind_udp, listen};
pub use connection_tasks::{Admission, ConnectionTasks, Evicted};
pub use incoming::{Incoming, IncomingSender};
pub use listener::PortListener;
pub use refusal_log::RefusalLog;
pub use rule::{Exposure, Port, PortRule, is_loopback};
#[cfg(feature = "tls")]
pub use shared_authority::members_authority_signs_clients;
pub use task::PortTask;
