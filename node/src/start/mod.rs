//! The ways to start a node or a host: from a builder, from a backup, from a survivor of a lost
//! quorum, or from another engine's log.

pub(crate) mod assembly;
pub(crate) mod builder;
pub(crate) mod change_engine;
pub(crate) mod choice;
pub(crate) mod conversion;
mod damaged_snapshot;
mod deferred_replay;
pub(crate) mod engine_kind;
pub(crate) mod group_builder;
pub(crate) mod host_builder;
mod initial_state;
pub(crate) mod launch;
mod log_history;
mod machine;
mod merged_history;
mod reconcile;
mod replay;
pub(crate) mod restore_backup;
pub(crate) mod restore_history;
pub(crate) mod unsafe_recovery;
pub(crate) mod write_backup;
