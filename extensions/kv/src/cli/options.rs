//! [`Options`]: the command line.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{ArgGroup, Args, Parser};
use quorate::{FileLogOptions, Peers, RecoveryMode};

use crate::admin::AdminRequest;
use crate::credentials::Credentials;
use crate::discovery::DiscoveryOptions;
use crate::http::Http;
use crate::limits::Limits;
use crate::member::EngineChoice;
use crate::passwords::PasswordOptions;
use crate::restore::Restore;
use crate::sessions::ClientSecrets;
use crate::units::{calling, listening, milliseconds, seconds};

/// A replicated key-value store that speaks the Redis protocol. Without a subcommand: three nodes on this machine, for
/// clients at the ports 6401 to 6403.
#[derive(Clone, Debug, Parser)]
#[command(display_name = env!("CARGO_BIN_NAME"), version)]
#[command(name = "kv", args_conflicts_with_subcommands = true, args_override_self = true)]
pub struct Options {
    #[command(subcommand)]
    pub subcommand: Option<Subcommand>,
    /// The folder that holds the nodes' folders.
    #[arg(long, default_value = "kv-data", value_name = "DIR")]
    pub data: PathBuf,
    /// Where clients of the first node connect; those of the others at the two ports after it.
    #[arg(long, default_value_t = 6401, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65533))]
    pub port: u16,
    /// Where `kv client` finds the first node; the others at the two ports after it. Without it, nowhere.
    #[arg(long, alias = "sessions-port", value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65533))]
    pub client_port: Option<u16>,
    /// Where browsers find the status page of the first node; those of the others at the two ports after it. Without it, nowhere.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65533))]
    pub http_port: Option<u16>,
    #[command(flatten)]
    pub common: Common,
}

#[derive(Clone, Debug, clap::Subcommand)]
pub enum Subcommand {
    /// Runs one member of a cluster, which its members found together.
    Node(NodeOptions),
    /// Runs a new member of a cluster that runs already. It waits until `kv admin add` says so on another member.
    Join(NodeOptions),
    /// Sends a request to a running member: shows or changes the members and the leader.
    Admin(AdminOptions),
    /// Carries commands out exactly once, whatever happens to the members meanwhile: the command that is given, or else each
    /// line of the standard input, one after the other. Members need --client-listen for it.
    Client(ClientOptions),
    /// For a cluster that has lost a majority of its disks for good: shows what a stopped member holds and what may be lost, and bootstraps
    /// another cluster from it once that is accepted.
    UnsafelyRecover(Recovery),
    /// Begins a new cluster with a backup.
    Restore(Restore),
}

/// A survivor of a lost quorum, and the new cluster.
#[derive(Clone, Debug, Args)]
pub struct Recovery {
    /// The survivor's number.
    #[arg(long, value_parser = member_id)]
    pub id: u64,
    /// The folder of its log. It is not changed.
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// The name of the cluster that is lost.
    #[arg(long, default_value = "kv", value_name = "NAME")]
    pub cluster: String,
    /// The name of the new cluster, which must differ from the old one.
    #[arg(long, value_name = "NAME", requires_all = ["into", "accept_loss_of"])]
    pub new_cluster: Option<String>,
    /// The folder for its first log. It is created, and must be empty.
    #[arg(long, value_name = "DIR", requires = "new_cluster")]
    pub into: Option<PathBuf>,
    /// Accepts what may be lost, for this disk and no other. Without it that is only shown.
    #[arg(long, value_name = "STORE", requires = "new_cluster")]
    pub accept_loss_of: Option<String>,
    /// The initial member whose log this is in the new cluster. By default the survivor's number.
    #[arg(long, alias = "founder", value_name = "ID")]
    pub initial_member: Option<u64>,
    /// All initial members of the new cluster, such as 1,2,3, each with a log that this command began from the same survivor. By default
    /// there is one, and the others are added while it runs.
    #[arg(long, alias = "founders", value_name = "IDS", value_delimiter = ',', value_parser = member_id)]
    pub initial_members: Vec<u64>,
}

/// The member to ask, and the request.
#[derive(Clone, Debug, Args)]
pub struct ClientOptions {
    /// The members, and where each takes sessions: what its --client-listen says, such as 1=10.0.0.1:7401,2=10.0.0.2:7401. Members
    /// that do not run do no harm.
    #[arg(long, value_name = "ID=ADDR", value_delimiter = ',', required = true)]
    pub servers: Vec<Peer>,
    /// The cluster's name.
    #[arg(long, default_value = "kv", value_name = "NAME")]
    pub cluster: String,
    /// The file with the secret, if the members ask for one. By default what QUORATE_SECRET_FILE names.
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// Connects with TLS. The file has the certificate of the authority that signed those of the members. By default what QUORATE_TLS_CA
    /// names.
    #[arg(long, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// A command is tried for so long, on one member after the other.
    #[arg(long, default_value_t = 30, value_name = "SECONDS", value_parser = deadline)]
    pub deadline: u64,
    /// The command: its name and its arguments, such as INCR visits.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "WORD")]
    pub words: Vec<String>,
}

/// An operator's request, and the member to ask.
#[derive(Clone, Debug, Args)]
pub struct AdminOptions {
    /// Where a member serves its clients; any will do. A port alone is one on this machine.
    #[arg(long, alias = "client", default_value = "127.0.0.1:6401", value_name = "ADDR", value_parser = calling)]
    pub endpoint: String,
    /// The file with the password of the user `admin`, if the member asks for one. By default the password is what REDISCLI_AUTH
    /// contains.
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Connects with TLS, to what the member's --tls-listen says. The file has the certificate of the authority that signed the member's.
    #[arg(long, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    #[command(subcommand)]
    pub admin_request: AdminRequest,
}

/// One member.
#[derive(Clone, Debug, Args)]
#[command(group = ArgGroup::new("encrypted").args(["tls_listen", "client_listen", "https"]).multiple(true))]
pub struct NodeOptions {
    /// The member's own number.
    #[arg(long, value_parser = member_id, required_unless_present = "seeds")]
    pub id: Option<u64>,
    /// The folder of its log.
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// Where Redis' clients connect, such as 0.0.0.0:6379.
    #[arg(long, alias = "client", value_name = "ADDR", value_parser = listening)]
    pub listen: String,
    /// Where Redis' clients connect with TLS, such as 0.0.0.0:6380. --listen stays without, and may then be for this machine only.
    #[arg(long, value_name = "ADDR", value_parser = listening, requires = "client_tls_cert")]
    pub tls_listen: Option<String>,
    /// Where `kv client` connects, such as 0.0.0.0:7401. Without it, nowhere.
    #[arg(long, alias = "sessions", value_name = "ADDR", value_parser = listening)]
    pub client_listen: Option<String>,
    /// Where the other members connect, such as 0.0.0.0:7000.
    #[arg(long, value_name = "ADDR", value_parser = listening)]
    pub peer_listen: String,
    /// The members and where each is reached from here, such as 1=10.0.0.1:7000,2=10.0.0.2:7000; or --peer once for each. An initial member
    /// names itself, too.
    #[arg(long = "peer", value_name = "ID=ADDR", value_delimiter = ',', required_unless_present = "seeds")]
    pub peers: Vec<Peer>,
    #[command(flatten)]
    pub discovery: DiscoveryOptions,
    #[command(flatten)]
    pub http: Http,
    #[command(flatten)]
    pub credentials: Credentials,
    #[command(flatten)]
    pub common: Common,
}

/// What one member and a whole cluster have in common.
#[derive(Clone, Debug, Args)]
pub struct Common {
    /// The engine, of those compiled in. Without it, the default of the features enabled.
    #[arg(long, value_enum, ignore_case = true)]
    pub engine: Option<EngineChoice>,
    /// Lets a leader answer queries at the read level LEASE without asking the others, if the clocks of any two members drift apart by at
    /// most so many parts in a million; 1000 is ample. All members need the same. Without it such a query asks a majority.
    #[arg(long, value_name = "PPM", requires = "engine")]
    pub lease_drift_ppm: Option<u32>,
    /// The cluster's name. Nodes of different clusters refuse each other.
    #[arg(long, default_value = "kv", value_name = "NAME")]
    pub cluster: String,
    /// The longest election timeout; the shortest is half of it. All members need the same.
    #[arg(long, default_value_t = 2000, value_name = "MS", value_parser = election_timeout)]
    pub election_timeout_ms: u64,
    /// A member whose log is damaged sets it aside, and rejoins by itself: it has no vote until the others have readmitted it and supplied
    /// everything. Without this it does not start, and says why.
    #[arg(long, alias = "quarantine")]
    pub rejoin_if_damaged: bool,
    /// The operator copied or moved the folder here; it is the newest state there is, and the original will never be used
    /// again. Not for a backup if the member has run since: the backup lacks its later votes and acknowledgements.
    #[arg(long, alias = "moved", conflicts_with = "rejoin_if_damaged")]
    pub accept_moved_data: bool,
    #[command(flatten)]
    pub passwords: PasswordOptions,
    #[command(flatten)]
    pub client_secrets: ClientSecrets,
    #[command(flatten)]
    pub limits: Limits,
}

impl Common {
    /// How a log is opened.
    pub fn log_options(&self) -> FileLogOptions {
        let confirmed = match (self.rejoin_if_damaged, self.accept_moved_data) {
            (true, _) => RecoveryMode::Quarantine,
            (_, true) => RecoveryMode::AcceptMoved,
            _ => RecoveryMode::Strict,
        };
        FileLogOptions { confirmed, ..FileLogOptions::default() }
    }

    /// A node's timeouts. A request waits for longer than an election takes.
    pub fn node_options(&self) -> quorate::Options {
        let election_timeout_max = Duration::from_millis(self.election_timeout_ms);
        let mut options = quorate::Options::default();
        options.timing.election_timeout_max = election_timeout_max;
        options.timing.election_timeout_min = election_timeout_max / 2;
        options.request_deadline = options.request_deadline.max(election_timeout_max * 5 / 2);
        options
    }
}

impl NodeOptions {
    /// The addresses of the members. A cluster is bootstrapped with these, so mistakes in them must be refused.
    ///
    /// # Errors
    /// A sentence that says what is wrong with the list, and what to do.
    pub fn members(&self, joins: bool) -> Result<Peers, String> {
        let members = each_once(&self.peers, "--peer")?;
        if let Some(id) = self.id.filter(|id| !joins && members.address(*id).is_none()) {
            return Err(format!(
                "--peer does not name member {id}, which this is; an initial member names itself, too, and a member that was \
                 added later starts with `kv join`"
            ));
        }
        Ok(members)
    }
}

/// The addresses of members, unless one has two.
pub fn each_once(listed: &[Peer], option: &str) -> Result<Peers, String> {
    let mut members = Peers::default();
    for Peer { id, address } in listed {
        if let Some(before) = members.address(*id) {
            return Err(format!(
                "{option} names member {id} twice, at {before} and at {address}; name each member once"
            ));
        }
        members.set(*id, address);
    }
    Ok(members)
}

/// A member and its address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Peer {
    pub id: u64,
    pub address: String,
}

impl FromStr for Peer {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const FORM: &str = "write it as ID=ADDR, such as 1=10.0.0.1:7000, with commas between the members";
        let (id, address) = text.split_once('=').ok_or(FORM)?;
        let (id, address) = (member_id(id)?, address.trim());
        // Another list than one with commas would else be one member at a strange address.
        if address.is_empty() || address.contains(|sign: char| sign.is_whitespace() || "=;,".contains(sign)) {
            return Err(FORM);
        }
        Ok(Self { id, address: address.to_owned() })
    }
}

fn election_timeout(text: &str) -> Result<u64, String> {
    milliseconds(text, (400, 600_000))
}

fn deadline(text: &str) -> Result<u64, String> {
    seconds(text, (1, 86_400))
}

/// The number of a member, in a list that may have blanks around the commas.
pub fn member_id(text: &str) -> Result<u64, &'static str> {
    text.trim().parse().map_err(|_| "a member is named by its number, such as 1")
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    fn node(id: u64, peers: &[&str]) -> Result<NodeOptions, String> {
        let id = id.to_string();
        let mut words =
            vec!["kv", "node", "--id", &id, "--data", "d", "--listen", "c:1", "--peer-listen", "p:1"];
        words.extend(peers.iter().flat_map(|peer| ["--peer", *peer]));
        match Options::try_parse_from(words).map_err(|error| error.to_string())?.subcommand {
            Some(Subcommand::Node(node)) => Ok(node),
            other => panic!("it was taken for {other:?}"),
        }
    }

    #[test]
    fn a_list_of_members_is_a_list_however_it_is_written() {
        let all = Peers::from([(1, "a:7000"), (2, "b:7000"), (3, "c:7000")]);
        let forms: [&[&str]; 4] = [
            &["1=a:7000", "2=b:7000", "3=c:7000"],
            &["1=a:7000,2=b:7000,3=c:7000"],
            &["1=a:7000, 2=b:7000 , 3 = c:7000"],
            &["3=c:7000,1=a:7000", "2=b:7000"],
        ];
        for form in forms {
            assert_eq!(node(1, form).and_then(|node| node.members(false)), Ok(all.clone()), "{form:?}");
        }
    }

    #[test]
    fn options_are_taken_as_people_type_them() {
        let words = "kv node --id 1 --data d --client :6401 --peer-listen 7000 --peer 1=a:7000 --value-bytes-max 1MB \
                     --election-timeout-ms 2s --engine";
        let engine = EngineChoice::value_variants()[0].to_possible_value().expect("it can be named");
        let engine = engine.get_name().to_uppercase();
        let taken = Options::try_parse_from(words.split_whitespace().chain([engine.as_str()]));
        let Some(Subcommand::Node(node)) = taken.expect("all can be understood").subcommand else {
            panic!("a node")
        };
        assert_eq!((node.listen.as_str(), node.peer_listen.as_str()), ("0.0.0.0:6401", "0.0.0.0:7000"));
        assert_eq!((node.common.limits.value_bytes_max, node.common.election_timeout_ms), (1 << 20, 2000));
    }

    #[test]
    fn version_flag_alone_prints_name_and_version() {
        let printed = Options::try_parse_from(["kv", "--version"]).expect_err("it starts nothing");
        assert_eq!(printed.exit_code(), 0);
        assert!(printed.to_string().ends_with(concat!("kv ", env!("CARGO_PKG_VERSION"), "\n")), "{printed}");
    }

    #[test]
    fn the_released_names_of_flags_still_work() {
        let recovery = |words: &str| match Options::parse_from(words.split(' ')).subcommand {
            Some(Subcommand::UnsafelyRecover(recovery)) => {
                (recovery.initial_member, recovery.initial_members)
            }
            Some(Subcommand::Restore(restore)) => (None, restore.initial_members),
            other => panic!("it was taken for {other:?}"),
        };
        let released = "kv unsafely-recover --id 1 --data d --founder 2 --founders 1,2";
        assert_eq!(recovery(released), (Some(2), vec![1, 2]));
        assert_eq!(recovery("kv restore f --new-cluster n --into d --founders 1,2"), (None, vec![1, 2]));
    }

    #[test]
    fn a_list_of_members_that_is_none_is_refused_with_the_right_form() {
        for wrong in
            ["1=a:7000;2=b:7000", "1=a:7000 2=b:7000", "1=a:7000,", "1=", "=a:7000", "a:7000", "one=a:7000"]
        {
            let said = node(1, &[wrong]).expect_err(wrong);
            assert!(said.contains("such as 1"), "{wrong}: {said}");
        }
        let twice = node(1, &["1=a:7000,2=b:7000,2=c:7000"]).and_then(|node| node.members(false));
        assert!(twice.is_err_and(|said| said.contains("names member 2 twice, at b:7000 and at c:7000")));
        let others = node(4, &["1=a:7000,2=b:7000"]).expect("each part of it is valid");
        assert!(others.members(false).is_err_and(|said| said.contains("does not name member 4")));
        assert!(others.members(true).is_ok(), "a member that joins is in no list yet");
    }
}
