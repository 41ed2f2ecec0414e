//! [`Options`]: the command line.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use clap_complete::Shell;
use quorate::NodeId;
use serde_json::Value;

use crate::credentials::Credentials;

/// Shows and changes a cluster that runs on quorate, whatever its service.
#[derive(Parser, Debug)]
#[command(name = "quorate", version, max_term_width = 100)]
pub(crate) struct Options {
    /// The clients' ports of some nodes, separated by commas. One that answers is enough to change the cluster; give all of them to see
    /// the status of each
    #[arg(
        short,
        long = "endpoint",
        value_name = "HOST:PORT",
        env = "QUORATE_ENDPOINTS",
        value_delimiter = ',',
        default_value = "127.0.0.1:6400",
        global = true
    )]
    pub(crate) endpoints: Vec<String>,
    /// The cluster's name, which is then compared with that of the nodes
    #[arg(
        long,
        value_name = "NAME",
        env = "QUORATE_CLUSTER",
        default_value = "",
        hide_default_value = true,
        global = true
    )]
    pub(crate) cluster: String,
    /// The group that is meant, where hosts run several; 0 if not given
    #[arg(short, long, value_name = "NUMBER", env = "QUORATE_GROUP", value_parser = clap::value_parser!(u32).range(..i64::from(u32::MAX)), global = true)]
    pub(crate) group: Option<u32>,
    #[command(flatten)]
    pub(crate) credentials: Credentials,
    /// Print JSON, also for errors
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Do not ask before a change after which the next failure would stop the cluster
    #[arg(short, long, global = true)]
    pub(crate) yes: bool,
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Options {
    /// How a command for the same group begins.
    pub(crate) fn program(&self) -> String {
        self.group.map_or_else(|| "quorate".to_owned(), |group| format!("quorate --group {group}"))
    }

    /// A result as text, with the group if one was named.
    pub(crate) fn text_in_group(&self, text: &str) -> String {
        self.group.map_or_else(|| text.to_owned(), |group| format!("Group {group}: {text}"))
    }

    /// The same for a JSON object.
    pub(crate) fn json_in_group(&self, mut object: Value) -> Value {
        if let (Some(fields), Some(group)) = (object.as_object_mut(), self.group) {
            fields.insert("group".to_owned(), group.into());
        }
        object
    }
}

/// What to do.
#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Command {
    /// Show who leads, who is behind, what is wrong, and what mends it
    Status,
    /// Show the status again every second, until Ctrl-C
    Watch,
    /// List the groups of the hosts, with the leader of each
    Groups,
    /// List the members, as the leader knows them
    Members,
    /// Add a node that runs and waits to be added, with a vote once it has caught up
    Add {
        /// Its ID
        #[arg(value_parser = node_id)]
        id: NodeId,
        /// The address at which the members reach it
        #[arg(value_name = "HOST:PORT")]
        address: String,
        /// Give it no vote
        #[arg(long)]
        learner: bool,
    },
    /// Give a learner a vote, once it has caught up
    Promote {
        /// Its ID
        #[arg(value_parser = node_id)]
        id: NodeId,
    },
    /// Remove a member
    Remove {
        /// Its ID
        #[arg(value_parser = node_id)]
        id: NodeId,
        /// Even if no majority of the remaining voters answers. Nothing can be decided until enough of them are back
        #[arg(long)]
        force: bool,
    },
    /// Change the address at which the members reach a node
    Address {
        /// Its ID
        #[arg(value_parser = node_id)]
        id: NodeId,
        /// Its new address
        #[arg(value_name = "HOST:PORT")]
        address: String,
    },
    /// Hand over the leadership
    Transfer {
        /// To this node; if not given, to the one that is best placed
        #[arg(value_parser = node_id)]
        id: Option<NodeId>,
    },
    /// Take a snapshot on the first node that answers
    Snapshot,
    /// Write a backup of the state into a file, while the cluster works
    Backup {
        /// The file. It is there once the backup is whole
        file: PathBuf,
        /// Replace the file if there is one
        #[arg(long)]
        overwrite: bool,
        /// Take what the first node that answers has, without asking the others: also works without a leader, and may lack the last writes
        #[arg(long)]
        local: bool,
        /// Write nothing: say whether the backup in the file is whole, and what it holds
        #[arg(long, conflicts_with_all = ["overwrite", "local"])]
        check: bool,
    },
    /// Begin a new cluster with a backup. Its nodes must wait for it: start the service as its manual says for a restore
    Restore {
        /// The file with the backup
        file: PathBuf,
    },
    /// Examine the log of a stopped node, in its folder on this machine
    #[command(subcommand)]
    Log(storage_file::tool::Command),
    /// Print completions for a shell
    Completions {
        /// The shell
        shell: Shell,
    },
}

fn node_id(text: &str) -> Result<NodeId, String> {
    match text.parse() {
        Ok(0) | Err(_) => Err("a node's ID is a number from 1 on".to_owned()),
        Ok(id) => Ok(NodeId(id)),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Options::command().debug_assert();
    }

    #[test]
    fn the_remedies_of_the_status_are_commands() {
        let address = ["quorate", "address", "3", "10.0.0.3:7000"];
        let parsed = Options::try_parse_from(address).unwrap().command;
        assert_eq!(parsed, Command::Address { id: NodeId(3), address: "10.0.0.3:7000".to_owned() });
        let parsed = Options::try_parse_from(["quorate", "remove", "3"]).unwrap().command;
        assert_eq!(parsed, Command::Remove { id: NodeId(3), force: false });
        let refused = Options::try_parse_from(["quorate", "remove", "node-3"]).unwrap_err().to_string();
        assert!(refused.contains("a node's ID is a number from 1 on"), "{refused}");
    }
}
