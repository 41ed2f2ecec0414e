//! The items that only the crates of this project use. They may change in any release.

#[cfg(all(feature = "__engine", feature = "file"))]
pub use crate::offline::front_end::{
    NamedBackup, acceptance_flags, check_initial_member, check_survivor_cluster, nothing_done,
};

pub use node::internal::ForcibleRefusal;
