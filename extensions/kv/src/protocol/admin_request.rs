//! [`AdminRequest`]: a parsed ADMIN command, and a subcommand of `kv admin`.

use quorate_program::node_id;

/// An operator's request. The reply is sent when the operation has completed.
#[derive(Clone, PartialEq, Eq, Debug, clap::Subcommand)]
pub(crate) enum AdminRequest {
    /// Show the members.
    Members,
    /// Show the status of this node, and its view of the other members.
    Status,
    /// Add a learner: a member that receives the log but does not vote.
    Add {
        /// The ID of the member.
        #[arg(value_parser = node_id)]
        id: u64,
        /// The address at which the other members reach it, such as 10.0.0.4:7000.
        #[arg(value_parser = quorate_program::address::advertised)]
        address: String,
    },
    /// Promote a learner to voter, once it has caught up.
    Promote {
        /// The ID of the member.
        #[arg(value_parser = node_id)]
        id: u64,
    },
    /// Remove a member. A leader transfers leadership first.
    Remove {
        /// The ID of the member.
        #[arg(value_parser = node_id)]
        id: u64,
        /// Removes the member even if no majority of the remaining voters responds. Nothing commits
        /// then until enough voters are back.
        #[arg(long)]
        force: bool,
    },
    /// Change the address of a member, before or after its node moves.
    Address {
        /// The ID of the member.
        #[arg(value_parser = node_id)]
        id: u64,
        /// The address at which the other members reach it, such as 10.0.0.5:7000.
        #[arg(value_parser = quorate_program::address::advertised)]
        address: String,
    },
    /// Take a snapshot on the contacted node. The snapshot contains every acknowledged write.
    Snapshot,
    /// Transfer leadership.
    Transfer {
        /// The ID of the new leader. By default the leader chooses.
        #[arg(value_parser = node_id)]
        id: Option<u64>,
    },
}
