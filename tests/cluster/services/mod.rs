//! Services with their own database, timers, members, change streams and outboxes.

pub(crate) mod abandoned_reads;
pub(crate) mod change_times;
pub(crate) mod disk;
pub(crate) mod disk_recovery;
pub(crate) mod disk_reserve;
pub(crate) mod events;
pub(crate) mod export_costs;
#[cfg(feature = "raft")]
mod formats;
pub(crate) mod keys;
pub(crate) mod rehearsal;
pub(crate) mod replay;
mod restored_formats;
pub(crate) mod restored_numbers;
pub(crate) mod retention;
pub(crate) mod shutdown;
pub(crate) mod site;
pub(crate) mod slow_apply;
pub(crate) mod undo;
