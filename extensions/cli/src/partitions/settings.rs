//! [`Settings`]: the command line of `partitions`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use quorate::NodeId;
use quorate::host::GroupId;
use quorate_program::address;

use crate::options::node_id;

/// The options of `partitions`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(crate) struct Settings {
    #[command(subcommand)]
    pub(super) action: Option<Action>,
    #[command(flatten)]
    pub(super) filter: Filter,
    /// Read keys as hexadecimal digits. By default a key is text, in which \xNN is any byte
    #[arg(long, global = true)]
    pub(super) hex: bool,
}

/// The options that select the rows of the table.
#[derive(Args, Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Filter {
    /// Show all rows. By default the text has 50 rows, and JSON has all rows
    #[arg(long)]
    pub(super) all: bool,
    /// Show only partitions with a problem
    #[arg(long)]
    pub(super) problems: bool,
    /// Show only partitions with a replica on this host
    #[arg(long, value_name = "ID", value_parser = node_id)]
    pub(super) host: Option<NodeId>,
    /// Show only the partition of this key
    #[arg(long)]
    pub(super) key: Option<String>,
    /// The order of the rows. By default problems come first, and then the order is by key
    #[arg(long, value_name = "ORDER")]
    pub(super) sort: Option<Order>,
    /// Exit with 3 if a partition or a host has a problem
    #[arg(long)]
    pub(super) check: bool,
}

/// An order of the partitions.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Order {
    /// By range or slot
    Key,
    /// The largest first
    Size,
    /// The most requests per second first
    Load,
}

/// The subcommands of `partitions`.
#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
pub(super) enum Action {
    /// Split a range, so that a new partition starts at a key
    Split {
        /// The lowest key of the new partition
        key: String,
    },
    /// Move a replica to another host
    Move {
        /// The partition's group, or `map` for a vote on the map
        #[arg(id = "moved", value_name = "GROUP", value_parser = group_id)]
        group: GroupId,
        /// The host that has the replica
        #[arg(value_parser = node_id)]
        from: NodeId,
        /// The host that gets the replica
        #[arg(value_parser = node_id)]
        to: NodeId,
    },
    /// Transfer the leadership of a partition
    Transfer {
        /// The partition's group, or `map`
        #[arg(id = "transferred", value_name = "GROUP", value_parser = group_id)]
        group: GroupId,
        /// The new leader
        #[arg(id = "leader", value_name = "HOST", value_parser = node_id)]
        host: NodeId,
    },
    /// Add a running host that waits to join, or stop draining a host
    AddHost {
        /// The host's ID
        #[arg(value_parser = node_id)]
        id: NodeId,
        /// The host's address for other hosts
        #[arg(value_name = "HOST:PORT", value_parser = address::advertised)]
        address: String,
    },
    /// Mark a host, so that the next plan moves all its replicas away
    Drain {
        /// The host's ID
        #[arg(value_parser = node_id)]
        id: NodeId,
    },
    /// Remove a drained host
    RemoveHost {
        /// The host's ID
        #[arg(value_parser = node_id)]
        id: NodeId,
    },
    /// Replace a dead host by a running host with a new ID, which waits to join
    ReplaceHost {
        /// The dead host's ID
        #[arg(value_parser = node_id)]
        old: NodeId,
        /// The new host's ID
        #[arg(value_parser = node_id)]
        new: NodeId,
        /// The new host's address for other hosts. It may be the dead host's address
        #[arg(value_name = "HOST:PORT", value_parser = address::advertised)]
        address: String,
    },
    /// Show the replication factor, or change it while the partitions serve
    Copies {
        /// The new number of replicas of each partition. A lower number asks for confirmation
        count: Option<usize>,
    },
    /// Show the moves that empty the draining hosts and balance the other hosts
    Plan {
        /// Execute the moves, and wait until they are complete
        #[arg(long)]
        run: bool,
    },
    /// Wait until no split or move is in progress
    Wait {
        /// Fail after this time
        #[arg(long, value_name = "SECONDS", default_value = "600", value_parser = quorate_program::duration::seconds)]
        timeout: Duration,
    },
    /// Write a backup of all partitions to a file, while they keep serving
    Backup {
        /// The backup file. It appears once the backup is complete. - is standard output, or with
        /// --check standard input
        file: PathBuf,
        /// Replace the file if it exists
        #[arg(long)]
        overwrite: bool,
        /// Write nothing: verify the backup in the file, and show its metadata
        #[arg(long, conflicts_with = "overwrite")]
        check: bool,
    },
    /// Restore a backup onto a running cluster without data. Repeat the command after an
    /// interruption
    Restore {
        /// The file with the backup, or - for standard input
        file: PathBuf,
        /// Drop the data of an interrupted restore of this backup, so that the cluster is empty
        /// again
        #[arg(long)]
        abort: bool,
    },
    /// List the oldest locks of a table
    Locks {
        /// UNSAFE if a transaction's primary partition is lost: show how the stuck locks would be
        /// resolved, and ask for confirmation
        #[arg(long)]
        resolve: bool,
    },
    /// UNSAFE: rebuild the map and the partitions that have lost a majority of their disks. Show
    /// what may be lost, and ask for confirmation
    Recover {
        /// The hosts that are permanently lost, separated by commas. Leave out hosts that run again
        /// with an empty disk
        #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = node_id)]
        lost: Vec<NodeId>,
    },
}

fn group_id(text: &str) -> Result<GroupId, String> {
    match text.trim() {
        "map" => Ok(GroupId::ZERO),
        number => number.parse().map(GroupId).map_err(|_| {
            "a group is a number that `quorate partitions` shows, or `map`".to_owned()
        }),
    }
}
