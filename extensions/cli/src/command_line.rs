//! [`CommandLine`]: the shared options, and the list of commands. Each command defines its own
//! options beside its code.

use std::path::PathBuf;

use clap::{Arg, CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use quorate_program::credentials::{self, CredentialsOptions};

use crate::change::Change;
use crate::help::with_command_headings;
use crate::options::Options;
use crate::{archive, change_engine, recover, restore, upgrade, wait};

/// The heading of the flags of [`Options`] in the help.
pub(crate) const SHARED_HEADING: &str = "Shared options";

const EXAMPLES: &str = "Examples:
  quorate --endpoint 10.0.0.1:6400 --secret-file admin.secret status
  quorate add 4 10.0.0.4:7000
  quorate backup orders.backup
  quorate log verify /var/lib/orders";

/// Show and change a cluster that runs on quorate, whatever its service.
#[derive(Parser, Debug)]
#[command(name = "quorate", version, max_term_width = 100)]
pub struct CommandLine {
    #[command(flatten)]
    pub(crate) options: Options,
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl CommandLine {
    /// Returns the definition of the program `quorate`. The help of a command omits the shared
    /// flags that the command does not use. They still parse, because scripts pass them to every
    /// command.
    pub(crate) fn definition() -> clap::Command {
        let root = Self::command().mut_args(|flag| flag.help_heading(SHARED_HEADING));
        let shared: Vec<Arg> = root.get_arguments().cloned().collect();
        let root = with_command_headings(root.after_help(EXAMPLES));
        root.mut_subcommands(|command| {
            let name = command.get_name().to_owned();
            let unused = shared.iter().filter(|flag| !uses(&name, flag));
            // A subcommand's own flag takes the place of a global flag with the same ID.
            command.args(unused.map(|flag| flag.clone().hide(true)))
        })
    }
}

/// Returns whether the subcommand `name` uses `flag`, which is a flag of [`Options`].
pub(crate) fn uses(name: &str, flag: &Arg) -> bool {
    let id = flag.get_id().as_str();
    match name {
        "completions" => false,
        "credentials" => matches!(id, "cluster" | "json"),
        "log" => id == "json",
        "recover" | "change-engine" => matches!(id, "cluster" | "group" | "json" | "yes"),
        "partitions" => id != "group",
        _ => true,
    }
}

/// The subcommands.
#[derive(Subcommand, Clone, PartialEq, Eq, Debug)]
pub(crate) enum Command {
    /// Show the leader, the state of each node, and any problems with their remedies
    Status {
        /// Exit with 3 if the cluster has a problem, or if an endpoint does not respond
        #[arg(long)]
        check: bool,
    },
    /// Wait until a node can be stopped without interrupting the service, or until the cluster has
    /// no problems
    Wait(wait::Settings),
    /// Show the status again every second, until Ctrl-C
    Watch,
    /// List the groups of the hosts, with the leader of each
    #[cfg(feature = "partitions")]
    Groups,
    /// Show the hosts and the partitions; with a subcommand, split, move, back up or recover
    /// partitions
    #[cfg(feature = "partitions")]
    Partitions(crate::partitions::Settings),
    /// List the members, according to the leader
    Members,
    #[command(flatten)]
    Change(Change),
    /// Compare the states of all replicas while the cluster serves, and exit with 3 if they differ.
    /// Without --group, compare every group
    Compare(crate::compare::Settings),
    /// Show the progress of an upgrade; with `finalize`, let the new version take effect. Without
    /// --group, address every group
    Upgrade(upgrade::Settings),
    /// Take a snapshot on the first node that responds
    Snapshot,
    /// Write a backup of the state to a file, while the cluster keeps serving
    Backup {
        /// The backup file. It appears once the backup is complete. - is standard output, or with
        /// --check standard input
        file: PathBuf,
        /// Replace the file if it exists
        #[arg(long)]
        overwrite: bool,
        /// Back up the local state of the first node that responds. Works without a leader, and may
        /// lack the last writes
        #[arg(long)]
        local: bool,
        /// Write nothing: verify the backup in the file, and show its metadata
        #[arg(long, conflicts_with_all = ["overwrite", "local"])]
        check: bool,
    },
    /// Keep a continuous archive in a directory, from which any position or time can be restored
    Archive(archive::Settings),
    /// Bootstrap a new cluster from a backup: into a data directory with --into, or else on nodes
    /// that wait for a backup
    Restore(restore::Settings),
    /// UNSAFE: bootstrap a new cluster from the data directory of a surviving node, after a
    /// majority of the disks is lost, or with the state before a command
    Recover(recover::Settings),
    /// Change the engine of a stopped cluster, and keep its name, its members and all writes. Run
    /// it on each node
    ChangeEngine(change_engine::Settings),
    /// Measure latency against the rate of writes and linearizable reads. Leave the service's state
    /// unchanged, but load the cluster
    #[cfg(feature = "standalone")]
    Bench(crate::bench::Settings),
    /// Examine or repair the log of a stopped node, in its directory on this machine
    #[command(subcommand)]
    Log(quorate_storage_file::tool::Action),
    #[command(about = credentials::ABOUT)]
    Credentials(CredentialsOptions),
    /// Print completions for a shell
    Completions {
        /// The shell
        shell: Shell,
    },
}

#[cfg(test)]
mod tests {
    use quorate::NodeId;

    use super::*;

    #[test]
    fn clap_definition_is_consistent() {
        CommandLine::definition().debug_assert();
    }

    #[test]
    fn unused_shared_flag_is_hidden_and_still_parses() {
        for (command, unused) in [
            ("recover dir", "--endpoint"),
            ("log verify dir", "--secret-file"),
            #[cfg(feature = "partitions")]
            ("partitions", "--group"),
        ] {
            let parse = |rest: &str| {
                let line = format!("quorate {command} {rest}");
                CommandLine::definition().try_get_matches_from(line.split(' '))
            };
            let help = parse("--help").unwrap_err().to_string();
            assert!(help.contains("--json") && !help.contains(unused), "{help}");
            assert!(parse(&format!("{unused} 7")).is_ok(), "{command}");
        }
    }

    #[test]
    fn status_remedies_parse_as_commands() {
        let address = ["quorate", "address", "3", "10.0.0.3:7000"];
        let parsed = CommandLine::try_parse_from(address).unwrap().command;
        assert_eq!(
            parsed,
            Command::Change(Change::Address {
                id: NodeId(3),
                address: "10.0.0.3:7000".to_owned()
            })
        );
        let parsed = CommandLine::try_parse_from(["quorate", "remove", "3"])
            .unwrap()
            .command;
        assert_eq!(
            parsed,
            Command::Change(Change::Remove {
                id: NodeId(3),
                force: false
            })
        );
        let refused = CommandLine::try_parse_from(["quorate", "remove", "node-3"])
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains("a member is named by its number"),
            "{refused}"
        );
    }
}
