//! Tests of the storage on a simulated disk that loses unsynced data, and on real file systems
//! where simulation is not enough.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod bases;
mod blocking;
#[cfg(target_os = "linux")]
mod btrfs;
mod crashes;
mod damage;
mod durability;
mod fat;
mod full_disk;
mod fuzz;
mod golden;
mod groups;
mod harness;
mod io_errors;
mod layout;
mod lost_tail;
mod matrix;
mod ownership;
mod panics;
mod permissions;
mod processes;
mod received_snapshots;
mod recycled_space;
mod regressions;
mod removal;
mod restarts;
mod reuse;
mod scrub;
mod smb;
mod snapshot_room;
mod snapshots;
mod submit_and_wait;
mod validation;
