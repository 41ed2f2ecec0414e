//! Remote clients of partitions, over the client port.
//!
//! Any host routes any request, so a client is correct with any map and with any reachable host.
//! The client's map, its addresses and its leader hints only save the hop between hosts.

pub(crate) mod builder;
pub(crate) mod client;
mod clock;
pub(crate) mod config;
pub(crate) mod connection;
mod directory;
mod dispatcher;
pub(crate) mod host_channel;
pub(crate) mod policy;
pub(crate) mod protocol;
mod sequences;
pub(crate) mod service;
mod serving;
