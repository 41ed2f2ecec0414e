//! [`Options`]: the command line.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use clap_complete::Shell;
use program::{address, name};
use quorate::NodeId;
use quorate::admin::AdminClient;
use quorate::client::ClientCredentials;
use serde_json::Value;

use crate::credentials::Credentials;

/// Shows and changes a cluster that runs on quorate, whatever its service.
#[derive(Parser, Debug)]
#[command(name = "quorate", version, max_term_width = 100)]
pub(crate) struct Options {
    /// The client ports of some nodes, separated by commas. A single reachable node is enough
    #[arg(
        short,
        long = "endpoint",
        alias = "endpoints",
        value_parser = |text: &str| Ok::<_, String>(address::connect_or_verbatim(text)),
        value_name = "HOST:PORT",
        env = "QUORATE_ENDPOINTS",
        value_delimiter = ',',
        default_value = "127.0.0.1:6400",
        global = true
    )]
    pub(crate) endpoints: Vec<String>,
    /// The cluster's name, which the nodes' cluster name must then match
    #[arg(
        long,
        value_name = "NAME",
        env = "QUORATE_CLUSTER",
        value_parser = |text: &str| Ok::<_, String>(name::parse(text)),
        default_value = "",
        hide_default_value = true,
        global = true
    )]
    pub(crate) cluster: String,
    /// The group to address, if the hosts run several groups; 0 by default
    #[arg(short, long, value_name = "NUMBER", env = "QUORATE_GROUP", value_parser = clap::value_parser!(u32).range(..i64::from(u32::MAX)), global = true)]
    pub(crate) group: Option<u32>,
    #[command(flatten)]
    pub(crate) credentials: Credentials,
    /// Print JSON, also for errors
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Do not ask for confirmation of a change that may lose data, or after which the next failure would stop the cluster
    #[arg(short, long, global = true)]
    pub(crate) yes: bool,
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Options {
    /// Returns the endpoints. Fails if there is no endpoint.
    pub(crate) fn endpoints(&self) -> Result<Vec<&str>, program::Explanation> {
        let endpoints =
            self.endpoints.iter().map(|endpoint| endpoint.trim()).filter(|endpoint| !endpoint.is_empty());
        let endpoints: Vec<&str> = endpoints.collect();
        if endpoints.is_empty() {
            return Err(program::Explanation::new("no node is given")
                .with_remedy("name some with --endpoint HOST:PORT"));
        }
        Ok(endpoints)
    }

    /// Returns a client for the selected group on `endpoints`.
    pub(crate) fn admin(&self, endpoints: &[&str], credentials: &ClientCredentials) -> AdminClient {
        AdminClient::with_credentials(self.cluster.clone(), endpoints.iter().copied(), credentials.clone())
            .in_group(self.group.unwrap_or(0))
    }

    /// Returns the start of a command line that addresses the same group.
    pub(crate) fn program(&self) -> String {
        self.group.map_or_else(|| "quorate".to_owned(), |group| format!("quorate --group {group}"))
    }

    /// Prefixes `text` with the group, if `--group` was given.
    pub(crate) fn text_in_group(&self, text: &str) -> String {
        self.group.map_or_else(|| text.to_owned(), |group| format!("Group {group}: {text}"))
    }

    /// Adds the field `group` to a JSON object, if `--group` was given.
    pub(crate) fn json_in_group(&self, mut object: Value) -> Value {
        if let (Some(fields), Some(group)) = (object.as_object_mut(), self.group) {
            fields.insert("group".to_owned(), group.into());
        }
        object
    }
}

/// The subcommands.
#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Command {
    /// Show the leader, the state of each member, and any problems with their remedies
    Status {
        /// Exit with 3 if the cluster has a problem, or if an endpoint does not respond
        #[arg(long)]
        check: bool,
    },
    /// Wait until a node can be stopped without interrupting the service, or until the cluster has no problems
    Wait(crate::wait::Settings),
    /// Show the status again every second, until Ctrl-C
    Watch,
    /// List the groups of the hosts, with the leader of each
    Groups,
    /// Show the hosts and the partitions; with a subcommand, split, move, back up or recover partitions
    Partitions(crate::partitions::Settings),
    /// List the members, according to the leader
    Members,
    /// Add a running node that waits to join, and make it a voter once it has caught up
    Add {
        /// The node's ID
        #[arg(value_parser = node_id)]
        id: NodeId,
        /// The node's address for other members
        #[arg(value_name = "HOST:PORT", value_parser = address::advertised)]
        address: String,
        /// Add the node as a learner, without a vote
        #[arg(long)]
        learner: bool,
    },
    /// Make a learner a voter, once it has caught up
    Promote {
        /// The learner's ID
        #[arg(value_parser = node_id)]
        id: NodeId,
    },
    /// Remove a member
    Remove {
        /// The member's ID
        #[arg(value_parser = node_id)]
        id: NodeId,
        /// Remove it even if no majority of the remaining voters responds. Nothing commits until enough of them are back
        #[arg(long)]
        force: bool,
    },
    /// Change the address at which the members reach a node
    Address {
        /// The node's ID
        #[arg(value_parser = node_id)]
        id: NodeId,
        /// The node's new address
        #[arg(value_name = "HOST:PORT", value_parser = address::advertised)]
        address: String,
    },
    /// Transfer leadership
    Transfer {
        /// The new leader's ID; by default the best candidate
        #[arg(value_parser = node_id)]
        id: Option<NodeId>,
    },
    /// Compare the states of all replicas while the cluster serves, and exit with 3 if they differ. Without --group, compare every group
    Compare,
    /// Take a snapshot on the first node that responds
    Snapshot,
    /// Write a backup of the state to a file, while the cluster keeps serving
    Backup {
        /// The backup file. It appears once the backup is complete. - is standard output, or with --check standard input
        file: PathBuf,
        /// Replace the file if it exists
        #[arg(long)]
        overwrite: bool,
        /// Back up the local state of the first node that responds. Works without a leader, and may lack the last writes
        #[arg(long)]
        local: bool,
        /// Write nothing: verify the backup in the file, and show its metadata
        #[arg(long, conflicts_with_all = ["overwrite", "local"])]
        check: bool,
    },
    /// Bootstrap a new cluster from a backup: into a data directory with --into, or else on nodes that wait for a backup
    Restore(crate::restore::Settings),
    /// UNSAFE: bootstrap a new cluster from the data directory of a surviving member, after a majority of the disks is lost
    Recover(crate::recover::Settings),
    /// Measure latency against the rate of writes and linearizable reads. Leaves the service's state unchanged, but loads the cluster
    Bench(crate::bench::Settings),
    /// Examine or repair the log of a stopped node, in its directory on this machine
    #[command(subcommand)]
    Log(storage_file::tool::Action),
    /// Print completions for a shell
    Completions {
        /// The shell
        shell: Shell,
    },
}

pub(crate) fn node_id(text: &str) -> Result<NodeId, String> {
    match text.trim().parse() {
        Ok(0) | Err(_) => Err("a node's ID is a number from 1 on".to_owned()),
        Ok(id) => Ok(NodeId(id)),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn clap_definition_is_consistent() {
        Options::command().debug_assert();
    }

    #[test]
    fn status_remedies_parse_as_commands() {
        let address = ["quorate", "address", "3", "10.0.0.3:7000"];
        let parsed = Options::try_parse_from(address).unwrap().command;
        assert_eq!(parsed, Command::Address { id: NodeId(3), address: "10.0.0.3:7000".to_owned() });
        let parsed = Options::try_parse_from(["quorate", "remove", "3"]).unwrap().command;
        assert_eq!(parsed, Command::Remove { id: NodeId(3), force: false });
        let refused = Options::try_parse_from(["quorate", "remove", "node-3"]).unwrap_err().to_string();
        assert!(refused.contains("a node's ID is a number from 1 on"), "{refused}");
    }
}
