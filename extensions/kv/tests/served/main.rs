//! kv as its users meet it: real processes, real sockets, the Redis protocol.
//!
//! These tests run on the engine that `QUORATE_ENGINE` names.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

mod backups;
mod clients;
mod console;
mod crashes;
mod credentials;
mod differential;
mod discovery;
#[cfg(feature = "tls")]
mod encryption;
mod exactly_once;
mod files;
mod habits;
mod kills;
mod left_behind;
mod load;
mod lost_quorum;
mod named_engines;
mod partitions;
mod passwords;
mod processes;
mod read_levels;
mod refusals;
mod replacement;
mod status_page;
mod stopped;
mod three_nodes;
mod transactions;
mod wires;
