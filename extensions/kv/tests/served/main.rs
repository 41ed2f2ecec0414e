//! End-to-end tests of kv: real processes, real sockets and the Redis protocol.
//!
//! These tests run on the engine that `QUORATE_ENGINE` names.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

mod backups;
mod client_behaviour;
mod clients;
mod console;
mod crashes;
mod credentials;
mod differential;
mod discovery;
mod disk_health;
#[cfg(feature = "tls")]
mod encryption;
mod exactly_once;
mod files;
mod load;
mod logs;
mod lost_quorum;
mod monitoring;
mod named_engines;
mod passwords;
mod processes;
mod read_levels;
mod refusals;
mod repairs;
mod replacement;
mod rotation;
mod selected;
mod status_page;
mod stopped;
mod three_nodes;
mod transactions;
mod values;
#[cfg(all(feature = "tls", target_os = "linux"))]
mod walk;
