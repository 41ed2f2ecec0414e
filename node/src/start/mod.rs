//! Configures and starts a node, a host, or the replica of a group.

pub(crate) mod assembly;
pub(crate) mod builder;
pub(crate) mod choice;
mod damaged_snapshot;
pub(crate) mod group_builder;
pub(crate) mod host_builder;
mod initial_state;
pub(crate) mod launch;
mod reconcile;
mod schema;
