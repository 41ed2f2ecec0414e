//! How a node starts: from its parts, from a backup, from what is left of a lost cluster, or on another engine's log.

pub(crate) mod assembly;
pub(crate) mod builder;
pub(crate) mod change_engine;
pub(crate) mod choice;
mod first_state;
pub(crate) mod group_builder;
pub(crate) mod host_builder;
pub(crate) mod restore_backup;
pub(crate) mod unsafe_recovery;
pub(crate) mod write_backup;
