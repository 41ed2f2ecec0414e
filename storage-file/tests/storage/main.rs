//! Tests of the storage on a simulated disk that loses unsynced data, and on real file systems where simulation is not enough.

#![allow(clippy::unwrap_used, reason = "what helps a test may fail it")]

mod alone;
mod continued;
mod crashes;
mod damage;
mod durability;
mod endings;
mod faults;
mod full;
mod fuzz;
mod golden;
mod groups;
mod harness;
mod layout;
mod matrix;
mod modes;
mod received;
mod refusals;
mod removal;
mod restarts;
mod reuse;
mod review;
mod room;
mod shares;
mod snapshots;
mod validation;
#[cfg(target_os = "linux")]
mod volumes;
mod waiting;
