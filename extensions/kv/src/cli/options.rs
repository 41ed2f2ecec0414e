//! [`Options`]: the command line.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{ArgGroup, ArgMatches, Args, CommandFactory, FromArgMatches, Parser};
use quorate::offline::Until;
use quorate_program::credentials;
use quorate_program::replay::{RehearseOptions, ReplayOptions};
use quorate_program::{Explanation, duration, node_id};
use quorate_service::{CommonOptions, Configs, MemberOptions, Peer, settings};

use crate::cli::credentials::Credentials;
use crate::cli::restore::Restore;
use crate::member::options::{StoreOptions, cluster_flag, engine_flag};
use crate::protocol::admin_request::AdminRequest;
use crate::server::passwords;
use crate::units::{connect_address, listen_address, name};

/// The prefix of the environment variables of `kv serve`.
const SETTINGS_PREFIX: &str = "kv";

/// A replicated key-value store for clients of the Redis protocol. Without a subcommand, run three
/// nodes on this machine, with clients at the ports 6401 to 6403.
#[derive(Clone, Debug, Parser)]
#[command(
    name = "kv",
    version,
    args_conflicts_with_subcommands = true,
    args_override_self = true,
    max_term_width = 100,
    mut_arg("cluster", cluster_flag),
    mut_arg("engine", engine_flag)
)]
pub(crate) struct Options {
    #[command(subcommand)]
    pub subcommand: Option<Subcommand>,
    /// The parent of the nodes' data directories.
    #[arg(long, default_value = "kv-data", value_name = "DIR")]
    pub data: PathBuf,
    /// The Redis port of the first node. The other nodes use the next two ports.
    #[arg(long, default_value_t = 6401, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65533))]
    pub port: u16,
    /// The port of the first node for `quorate-kv client` and for `quorate`. The other nodes use
    /// the next two ports. Off by default.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65533))]
    pub client_port: Option<u16>,
    /// The port of the first node's status page. The other nodes use the next two ports. Off by
    /// default.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65533))]
    pub http_port: Option<u16>,
    #[command(flatten)]
    pub common: CommonOptions,
    #[command(flatten)]
    pub store: StoreOptions,
    /// Warnings about ignored variables, to be logged at startup.
    #[arg(skip)]
    pub warnings: Vec<String>,
}

impl Options {
    /// Parses `words` and the environment. `--version` prints `program` as the name.
    pub(crate) fn read(
        program: &str,
        words: impl IntoIterator<Item = impl Into<OsString>>,
    ) -> Result<Self, clap::Error> {
        let serve = |command: clap::Command| {
            settings::configurable(command.args(Configs::default().flags()), SETTINGS_PREFIX)
        };
        let command = Self::command().display_name(program.to_owned());
        let command = command.mut_subcommand("serve", serve);
        let serve = command
            .find_subcommand("serve")
            .cloned()
            .unwrap_or_default();
        let words: Vec<OsString> = words.into_iter().map(Into::into).collect();
        let matches = settings::parse(command, SETTINGS_PREFIX, &words)?;
        let mut options = Self::from_arg_matches(&matches)?;
        if options.store_options().is_some() {
            passwords::refuse_in_arguments(&words)
                .map_err(|message| clap::Error::raw(ErrorKind::ArgumentConflict, message + "\n"))?;
        }
        // Without a subcommand, the program runs three members.
        let (name, given) = matches.subcommand().unwrap_or(("", &matches));
        if matches!(name, "" | "serve" | "node" | "join") {
            if name != "serve" {
                settings::refuse_unread(&serve, SETTINGS_PREFIX, given)?;
            }
            options.warnings = settings::warnings(&serve, SETTINGS_PREFIX);
        }
        if let Some(Subcommand::Serve(node)) = &mut options.subcommand {
            node.settings = matches.subcommand_matches("serve").cloned();
        }
        Ok(options)
    }

    /// Returns the options of the members that this command runs, if it runs any.
    pub(crate) const fn store_options(&self) -> Option<&StoreOptions> {
        match &self.subcommand {
            None => Some(&self.store),
            Some(Subcommand::Serve(node) | Subcommand::Node(node) | Subcommand::Join(node)) => {
                Some(&node.store)
            }
            Some(_) => None,
        }
    }
}

#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum Subcommand {
    /// Run a node, with settings from flags, environment variables and a file. The same command
    /// line starts, joins and restarts the node.
    Serve(NodeOptions),
    /// Run the node of an initial member. The initial members bootstrap the cluster together.
    Node(NodeOptions),
    /// Run a new node for a running cluster. The node waits until it is added with `quorate-kv
    /// admin add`.
    Join(NodeOptions),
    #[command(about = credentials::ABOUT, long_about = None)]
    Credentials(Credentials),
    /// Show or change the members and the leader, through a running node.
    Admin(AdminOptions),
    /// Execute commands exactly once, even if nodes fail: the given command, or else each line of
    /// standard input in order. The nodes need --client-listen.
    Client(ClientOptions),
    /// Recover from the permanent loss of a majority of the disks. Show what a stopped node holds
    /// and what may be lost. Once the loss is accepted, bootstrap a new cluster from that node.
    UnsafelyRecover(Recovery),
    /// Bootstrap a new cluster from a backup.
    Restore(Restore),
    /// List past commands with their positions and times, for example to find the position for
    /// `quorate restore --until`.
    Replay(ReplayOptions<Until>),
    /// Rehearse the upgrade to this program on past commands, offline.
    Rehearse(RehearseOptions<Until>),
}

/// The options of `kv unsafely-recover`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Recovery {
    /// The ID of the surviving node.
    #[arg(long, value_parser = node_id)]
    pub id: u64,
    /// The data directory of the surviving node. It is not modified.
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// The name of the lost cluster.
    #[arg(long, default_value = "kv", value_name = "NAME")]
    pub cluster: String,
    /// The name of the new cluster, which must differ from the old name.
    #[arg(long, value_name = "NAME", value_parser = name, requires_all = ["into", "accept_loss_of"])]
    pub new_cluster: Option<String>,
    /// The data directory of the new node. It is created, and must be empty.
    #[arg(long, value_name = "DIR", requires = "new_cluster")]
    pub into: Option<PathBuf>,
    /// Accepts the possible loss of data, for the disk with this store ID only. Without this
    /// option, the possible loss is only shown.
    #[arg(long, value_name = "STORE", value_parser = name, requires = "new_cluster")]
    pub accept_loss_of: Option<String>,
    /// The ID of the new node. By default the ID of the surviving node.
    #[arg(long, value_name = "ID", value_parser = node_id)]
    pub initial_member: Option<u64>,
    /// All initial members of the new cluster, such as 1,2,3. Run this command for each of them,
    /// from the same surviving node. By default the cluster starts with a single member, and the
    /// others are added later.
    #[arg(long, value_name = "IDS", value_delimiter = ',', value_parser = node_id)]
    pub initial_members: Vec<u64>,
}

/// The options of `kv client`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ClientOptions {
    /// The nodes and their --client-listen addresses, such as 1=10.0.0.1:7401,2=10.0.0.2:7401. The
    /// list may include stopped nodes.
    #[arg(long, value_name = "ID=ADDR", value_delimiter = ',', required = true)]
    pub servers: Vec<Peer>,
    /// The cluster's name.
    #[arg(long, default_value = "kv", value_name = "NAME", value_parser = name)]
    pub cluster: String,
    /// A file with the secret, if the nodes require a secret.
    #[arg(long, value_name = "FILE", env = "QUORATE_SECRET_FILE")]
    pub secret_file: Option<PathBuf>,
    /// Connects with TLS, and trusts the CA certificate in this file.
    #[arg(long, value_name = "FILE", env = "QUORATE_TLS_CA")]
    pub tls_ca: Option<PathBuf>,
    /// The timeout of a command, including retries on other nodes.
    #[arg(long, default_value = "30", value_name = "SECONDS", value_parser = deadline)]
    pub deadline: Duration,
    /// The command: its name and its arguments, such as INCR visits.
    #[arg(
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "WORD"
    )]
    pub words: Vec<String>,
}

/// The options of `kv admin`.
#[derive(Clone, Debug, Args)]
pub(crate) struct AdminOptions {
    /// The address at which any node serves Redis clients. A port alone means this machine.
    #[arg(long, default_value = "127.0.0.1:6401", value_name = "ADDR", value_parser = connect_address)]
    pub endpoint: String,
    /// A file with the password of the user `admin`, if the node requires a password. By default
    /// the password is taken from REDISCLI_AUTH.
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Connects with TLS to the node's --tls-listen address, and trusts the CA certificate in this
    /// file.
    #[arg(long, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    #[command(subcommand)]
    pub admin_request: AdminRequest,
}

/// The options of `kv serve`, `kv node` and `kv join`.
#[derive(Clone, Debug, Args)]
#[command(
    group = ArgGroup::new("encrypted").args(["tls_listen", "client_listen", "https"]).multiple(true),
    mut_arg("client_tls_cert", |flag| flag.requires("encrypted")),
    mut_arg("cluster", cluster_flag),
    mut_arg("engine", engine_flag)
)]
pub(crate) struct NodeOptions {
    /// The address for Redis clients, such as 0.0.0.0:6379.
    #[arg(long, value_name = "ADDR", value_parser = listen_address)]
    pub listen: String,
    /// The address for Redis clients with TLS, such as 0.0.0.0:6380. --listen stays unencrypted,
    /// and may then be a loopback address.
    #[arg(long, value_name = "ADDR", value_parser = listen_address, requires = "client_tls_cert")]
    pub tls_listen: Option<String>,
    #[command(flatten)]
    pub member: MemberOptions,
    #[command(flatten)]
    pub store: StoreOptions,
    /// All flags of `kv serve`, which include those of the library.
    #[arg(skip)]
    pub settings: Option<ArgMatches>,
}

impl NodeOptions {
    /// Checks that `--peer` lists this member, as it must for an initial member.
    pub(crate) fn check_listed(&self) -> Result<(), Explanation> {
        match self.member.id {
            Some(id) if !self.member.is_listed() => Err(Explanation::new(format!(
                "node {id}: --peer does not name this member, {id}"
            ))
            .with_remedy(
                "list an initial member in its own --peer, and a member that was added later starts with \
                 `quorate-kv join`",
            )),
            _ => Ok(()),
        }
    }
}

fn deadline(text: &str) -> Result<Duration, String> {
    let range = Duration::from_millis(1)..=Duration::from_hours(24);
    let deadline = duration::seconds(text)?;
    if !range.contains(&deadline) {
        return Err("write a time from 1ms to 1d".to_owned());
    }
    Ok(deadline)
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, ValueEnum};
    use quorate::transport::Peers;
    use quorate_service::internal::unique_peers;

    use super::*;
    use crate::member::options::EngineChoice;

    fn node(id: u64, peers: &[&str]) -> Result<NodeOptions, String> {
        let id = id.to_string();
        let mut words = vec![
            "kv",
            "node",
            "--id",
            &id,
            "--data",
            "d",
            "--listen",
            "c:1",
            "--peer-listen",
            "p:1",
        ];
        words.extend(peers.iter().flat_map(|peer| ["--peer", *peer]));
        match Options::read("kv", words)
            .map_err(|error| error.to_string())?
            .subcommand
        {
            Some(Subcommand::Node(node)) => Ok(node),
            other => panic!("parsed as {other:?}"),
        }
    }

    #[test]
    fn peers_in_any_form_parse_to_same_list() {
        let all = Peers::from([(1, "a:7000"), (2, "b:7000"), (3, "c:7000")]);
        let forms: [&[&str]; 6] = [
            &["1=a:7000", "2=b:7000", "3=c:7000"],
            &["1=a:7000,2=b:7000,3=c:7000"],
            &["1=a:7000, 2=b:7000 , 3 = c:7000"],
            &["1=a:7000 2=b:7000 3=c:7000"],
            &["1=http://a:7000,2=tcp://b:7000/,3=c:7000,\r"],
            &["3=c:7000,1=a:7000", "2=b:7000"],
        ];
        for form in forms {
            let node = node(1, form).expect("each entry is valid");
            assert_eq!(
                unique_peers(&node.member.peers, "--peer"),
                Ok(all.clone()),
                "{form:?}"
            );
        }
    }

    #[test]
    fn options_with_units_and_bare_ports_parse() {
        let words = "kv node --id 1 --data d --listen :6401 --peer-listen 7000 --peer 1=a:7000 --value-bytes-max 1MB \
                     --election-timeout-ms 2s --engine";
        let engine = EngineChoice::value_variants()[0]
            .to_possible_value()
            .expect("the engine has a name");
        let engine = engine.get_name().to_uppercase();
        let parsed = Options::try_parse_from(words.split_whitespace().chain([engine.as_str()]));
        let Some(Subcommand::Node(node)) = parsed.expect("the arguments are valid").subcommand
        else {
            panic!("a node")
        };
        assert_eq!(
            (node.listen.as_str(), node.member.peer_listen.as_deref()),
            (":6401", Some(":7000"))
        );
        assert_eq!(
            (
                node.store.limits.value_bytes_max,
                node.store.election_timeout_ms
            ),
            (1 << 20, 2000)
        );
    }

    #[test]
    fn help_of_engine_flag_names_default() {
        let expected = format!("or {} for a new log", EngineChoice::default().name());
        let root = Options::command();
        let members = ["node", "join"].map(|name| root.find_subcommand(name).unwrap());
        for command in members.into_iter().chain([&root]) {
            let mut flags = command.get_arguments();
            let flag = flags.find(|flag| flag.get_id() == "engine").unwrap();
            assert!(flag.get_help().unwrap().to_string().ends_with(&expected));
        }
    }

    #[test]
    fn version_flag_alone_prints_name_and_version() {
        let printed =
            Options::try_parse_from(["kv", "--version"]).expect_err("--version ends parsing");
        assert_eq!(printed.exit_code(), 0);
        assert!(
            printed
                .to_string()
                .ends_with(concat!("kv ", env!("CARGO_PKG_VERSION"), "\n")),
            "{printed}"
        );
    }

    #[test]
    fn peers_malformed_fail_with_expected_form() {
        for wrong in [
            "1=a:7000;2=b:7000",
            "1=a:7000 b:7000",
            ",",
            "1=",
            "=a:7000",
            "a:7000",
            "one=a:7000",
        ] {
            let message = node(1, &[wrong]).expect_err(wrong);
            assert!(message.contains("such as 1"), "{wrong}: {message}");
        }
        let twice = node(1, &["1=a:7000,2=b:7000,2=c:7000"]).expect("each entry is valid");
        let twice = unique_peers(&twice.member.peers, "--peer");
        assert!(twice.is_err_and(|error| {
            error
                .cause
                .contains("names member 2 twice, at b:7000 and at c:7000")
        }));
        let others = node(4, &["1=a:7000,2=b:7000"]).expect("each entry is valid");
        assert!(
            others
                .check_listed()
                .is_err_and(|error| error.cause.contains("does not name this member, 4"))
        );
    }
}
