//! Tests of the storage on a simulated disk that loses unsynced data, and on real file systems
//! where simulation is not enough.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod blocking;
#[cfg(target_os = "linux")]
mod btrfs;
mod crashes;
mod damage;
mod durability;
mod fat;
#[allow(unreachable_pub, reason = "shared with other tests")]
#[path = "../../../tests/base/src/files.rs"]
mod files;
mod full_disk;
mod fuzz;
mod golden;
mod groups;
mod harness;
mod io_errors;
mod layout;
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
#[allow(dead_code, unreachable_pub, reason = "shared with other crates")]
#[path = "../../../tests/base/src/small_disk.rs"]
mod small_disk;
mod smb;
mod snapshot_room;
mod snapshots;
mod submit_and_wait;
mod validation;
#[allow(dead_code, unreachable_pub, reason = "shared with other tests")]
#[path = "../../../tests/base/src/wait.rs"]
mod wait;
