//! Items that only quorate's own crates use. They may change in any release.

#[cfg(feature = "client")]
pub use quorate_client::internal::*;
pub use quorate_node::internal::{
    CommandFinder, HostInternals, INTERNAL_COMMAND, LoggedCommand, NodeInternals,
    OpenBackupInternals, RecoveryInternals, ServiceSignature, approximate, byte_size, caught,
};
pub use quorate_text::{program_name, set_program_name};

pub use crate::by_feature::{Features, SelectEngine};
pub use crate::compiled::COMPILED_ENGINES;
#[cfg(all(feature = "__engine", feature = "file"))]
pub use crate::offline::front_end::{
    NamedBackup, acceptance_flags, check_directory_cluster, check_initial_member, check_new_name,
    check_survivor_cluster, nothing_done,
};
#[cfg(all(feature = "__engine", feature = "file"))]
pub use crate::offline::replay::StoredEntries;
#[cfg(all(feature = "__engine", feature = "file"))]
pub use crate::offline::replay_commands::{list_commands, open_entries, rehearse, select_replay};
