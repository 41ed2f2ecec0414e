//! The server side: listeners that accept, authenticate and serve clients on a node or a host.

mod accept;
pub(crate) mod access;
pub(crate) mod admin;
mod archive;
pub(crate) mod budget;
pub(crate) mod config;
mod connection;
pub(crate) mod extension;
pub(crate) mod handshake;
pub(crate) mod listener;
mod managed_groups;
mod old_clients;
mod pipelining;
mod recent_health;
pub(crate) mod restore_listener;
mod running;
mod service;
#[cfg(feature = "tls")]
pub(crate) mod tls;
pub(crate) mod waiting_listener;
