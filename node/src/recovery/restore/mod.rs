//! Writes the first log of a new cluster: from a backup, from a survivor of a lost quorum, or from
//! another engine's log.

pub(crate) mod change_engine;
pub(crate) mod conversion;
pub(crate) mod deferred_replay;
pub(crate) mod engine_kind;
mod log_history;
mod merged_history;
pub(crate) mod new_log;
mod replay;
pub(crate) mod restore_backup;
pub(crate) mod restore_history;
mod snapshot_copy;
pub(crate) mod unsafe_recovery;
