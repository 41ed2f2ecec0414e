//! Items that only quorate's own crates use. They may change in any release.

#[cfg(feature = "client")]
pub use client::EntryReader;
pub use node::internal::{CommandFinder, ForcibleRefusal, LoggedCommand, approximate, byte_size};

pub use crate::compiled::COMPILED_ENGINES;
#[cfg(all(feature = "__engine", feature = "file"))]
pub use crate::offline::front_end::{
    NamedBackup, acceptance_flags, check_initial_member, check_survivor_cluster, nothing_done,
};
#[cfg(all(feature = "__engine", feature = "file"))]
pub use crate::offline::replay::StoredEntries;
#[cfg(all(feature = "__engine", feature = "file"))]
pub use crate::offline::replay_commands::{list_commands, open_entries, rehearse, select_replay};

pub use node::internal::program_name;

/// Sets the name of the program in each crate that has remedies.
pub fn set_program_name(name: &str) {
    node::internal::set_program_name(name);
    #[cfg(feature = "file")]
    storage_file::internal::set_program_name(name);
}
