//! Items that only quorate's own crates use. They may change in any release.

#[cfg(feature = "client")]
pub use quorate_client::internal::*;
pub use quorate_consensus_api::internal::Canonical;
pub use quorate_node::internal::{
    CommandCheck, CommandFinder, HostInternals, INTERNAL_COMMAND, LoggedCommand, NodeInternals,
    RecoveryInternals, ServiceSignature, UpgradeInternals, WallTimes, approximate, byte_size,
    caught, is_internal_command, named_nodes,
};
pub use quorate_text::{program_name, set_program_name, shell_word};

pub use crate::by_feature::{Features, SelectEngine};
pub use crate::compiled::COMPILED_ENGINES;
#[cfg(all(feature = "__engine", feature = "file"))]
pub use crate::offline::{
    destination::Destination,
    front_end::{
        acceptance_flags, check_cluster_name, check_directory_cluster, check_initial_member,
        check_new_name, check_survivor_cluster, commands_of_others, member_list, nothing_done,
        path_word,
    },
    group_destination::GroupDestination,
    replay::StoredEntries,
    replay_commands::{list_commands, open_entries, rehearse, select_replay},
    source::RestoreSource,
};
#[cfg(feature = "file")]
pub use quorate_storage_file::internal::{LOG_LOCATION, RestoreMark};
