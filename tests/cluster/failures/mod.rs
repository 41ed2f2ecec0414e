//! Panics, disk faults and restarts of single nodes.

pub(crate) mod conflicts;
pub(crate) mod failover;
pub(crate) mod faults;
pub(crate) mod full_disk;
pub(crate) mod last_write;
pub(crate) mod restarts;
pub(crate) mod rollbacks;
pub(crate) mod termination;
