//! The replicated state machine: [`store::Store`], its commands and its snapshots.

pub(crate) mod command;
mod expiry;
pub(crate) mod glob;
pub(crate) mod integer;
pub(crate) mod keyspace;
mod listing;
mod snapshot;
pub(crate) mod store;
#[cfg(test)]
mod tests;
