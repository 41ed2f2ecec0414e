//! The traits for storing logs and snapshots.

pub(crate) mod group_storage;
pub(crate) mod log_storage;
pub(crate) mod lost_tail;
pub(crate) mod repair;
pub(crate) mod simple_log;
pub(crate) mod snapshot_storage;
pub(crate) mod stop_record;
