//! [`AdminRequest`]: a parsed ADMIN command, and a subcommand of `kv admin`.

use program::node_id;

/// An operator's request. The reply is sent when the operation has completed.
#[derive(Clone, PartialEq, Eq, Debug, clap::Subcommand)]
pub(crate) enum AdminRequest {
    /// Shows the members.
    Members,
    /// Shows the status of this member, and its view of the other members.
    Status,
    /// Adds a learner: a member that receives the log but does not vote.
    Add {
        /// The ID of the member.
        #[arg(value_parser = node_id)]
        id: u64,
        /// The address at which the other members reach it, such as 10.0.0.4:7000.
        #[arg(value_parser = program::address::advertised)]
        address: String,
    },
    /// Promotes a learner to voter, once it has caught up.
    Promote {
        /// The ID of the member.
        #[arg(value_parser = node_id)]
        id: u64,
    },
    /// Removes a member. A leader transfers leadership first.
    Remove {
        /// The ID of the member.
        #[arg(value_parser = node_id)]
        id: u64,
        /// Removes the member even if no majority of the remaining voters responds. Nothing commits
        /// then until enough voters are back.
        #[arg(long)]
        force: bool,
    },
    /// Changes the address of a member, before or after the member moves.
    Address {
        /// The ID of the member.
        #[arg(value_parser = node_id)]
        id: u64,
        /// The address at which the other members reach it, such as 10.0.0.5:7000.
        #[arg(value_parser = program::address::advertised)]
        address: String,
    },
    /// Takes a snapshot on the contacted member. The snapshot contains every acknowledged write.
    Snapshot,
    /// Transfers leadership.
    Transfer {
        /// The ID of the new leader. By default the leader chooses.
        #[arg(value_parser = node_id)]
        id: Option<u64>,
    },
}
