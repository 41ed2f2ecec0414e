//! End-to-end tests of kv: real processes, real sockets and the Redis protocol.
//!
//! These tests run on the engine that `QUORATE_ENGINE` names.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

mod admin;
mod backups;
mod client_behaviour;
mod clients;
mod console;
#[cfg(target_os = "linux")]
mod containers;
mod crashes;
mod credentials;
#[cfg(target_os = "linux")]
mod default_ports;
mod differential;
mod discovery;
mod disk_health;
#[cfg(feature = "tls")]
mod encryption;
mod exactly_once;
mod files;
mod health;
mod logs;
#[cfg(target_os = "linux")]
mod memory_limit;
mod monitoring;
mod named_engines;
#[cfg(target_os = "linux")]
mod network_faults;
mod passwords;
mod processes;
mod read_levels;
mod recovery;
mod refusals;
mod rejoining;
mod repairs;
mod replay;
mod rotation;
mod selected;
mod status_page;
mod stopped;
mod three_nodes;
mod transactions;
mod values;
