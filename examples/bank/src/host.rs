//! A host of the bank: stores partitions in files, replicates them over TCP, and serves remote
//! clients.

use std::path::PathBuf;
use std::time::Duration;

use quorate::client::{ClientAccess, Permission};
use quorate::config::{ClientListenerConfig, NodeConfig};
use quorate::engine::Engine;
use quorate::host::SharedFileLog;
use quorate::{Host, MultiPaxos, Paxos, Raft, Tcp};
use quorate_partitions::{Partitions, PartitionsConfig, PlannerConfig};
use quorate_program::memory_limit_bytes;
use quorate_program::signals::Termination;
use quorate_program::{address, duration, size};
use quorate_service::Reloader;
use quorate_status_page::StatusPageConfig;
use quorate_transactions::{Table, Tablet};
use tokio::net::TcpListener;

use crate::{CLUSTER, Failure};

/// The options of a host. Use the same options at every start.
#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// The ID of this host
    #[arg(long)]
    id: u64,
    /// The data directory
    #[arg(long)]
    data: PathBuf,
    /// The address for other hosts
    #[arg(long, value_parser = address::listen_or_port)]
    listen: String,
    /// An initial host, including this host; with --join, a host of the cluster. Repeat the option,
    /// or use commas
    #[arg(long = "peer", value_name = "ID=ADDRESS", required = true, value_delimiter = ',', value_parser = peer)]
    peers: Vec<(u64, String)>,
    /// Join a running cluster, and wait for `quorate partitions add-host`
    #[arg(long)]
    join: bool,
    /// A key at which the initial ranges are cut, such as account/00000050. Repeat the option for
    /// more ranges
    #[arg(long = "cut", value_name = "KEY")]
    cuts: Vec<String>,
    /// The consensus engine, the same on all hosts
    #[arg(long, value_enum, default_value = "raft")]
    engine: EngineChoice,
    /// The failure domain of this host
    #[arg(long)]
    zone: Option<String>,
    /// The address for clients and for the program quorate
    #[arg(long, value_parser = address::listen_or_port)]
    client_listen: String,
    /// The address at which clients reach --client-listen, if that differs
    #[arg(long, value_parser = address::advertised)]
    advertise: Option<String>,
    /// The address of the status page
    #[arg(long, value_parser = address::listen)]
    http: Option<String>,
    /// Serve other machines also on ports that have no secret
    #[arg(long)]
    insecure: bool,
    #[command(flatten)]
    planner: Planner,
    #[command(flatten)]
    secrets: Secrets,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum EngineChoice {
    Raft,
    MultiPaxos,
    Paxos,
}

#[derive(clap::Args)]
#[command(next_help_heading = "Planner (use the same options on all hosts)")]
struct Planner {
    /// Split a range that exceeds this size, such as 64Mi
    #[arg(long, value_name = "SIZE", value_parser = size::bytes)]
    split_bytes: Option<u64>,
    /// Move replicas to balance the hosts, and to spread each range over the zones
    #[arg(long)]
    balance_replicas: bool,
    /// Replace a host that is unreachable for this long, such as 10m
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds)]
    replace_after: Option<Duration>,
    /// Leave the leaders where they were elected
    #[arg(long)]
    no_balance_leaders: bool,
}

impl Planner {
    fn config(&self) -> PlannerConfig {
        let config = PlannerConfig::default()
            .balance_leaders(!self.no_balance_leaders)
            .balance_replicas(self.balance_replicas)
            .replace_after(self.replace_after);
        match self.split_bytes {
            Some(bytes) => config.split_ranges(true).range_bytes_max(bytes),
            None => config,
        }
    }
}

#[derive(clap::Args)]
#[command(
    next_help_heading = "Secrets, which SIGHUP reloads (without a secret for clients, every client may administer)"
)]
struct Secrets {
    /// The secret that all hosts share
    #[arg(long = "peer-secret-file", value_name = "FILE")]
    peer: Option<PathBuf>,
    /// The secret of clients that may read
    #[arg(long = "read-secret-file", value_name = "FILE")]
    read: Option<PathBuf>,
    /// The secret of clients that may read and write
    #[arg(long = "write-secret-file", value_name = "FILE")]
    write: Option<PathBuf>,
    /// The secret of operators
    #[arg(long = "admin-secret-file", value_name = "FILE")]
    admin: Option<PathBuf>,
}

impl Secrets {
    fn client_access(&self, reloader: &Reloader) -> Result<ClientAccess, Failure> {
        let files = [
            (Permission::Read, "--read-secret-file", &self.read),
            (Permission::Write, "--write-secret-file", &self.write),
            (Permission::Administer, "--admin-secret-file", &self.admin),
        ];
        let mut access = ClientAccess::default().secret_option("--write-secret-file");
        if files.iter().all(|(.., file)| file.is_none()) {
            return Ok(access.anonymous(Permission::Administer));
        }
        for (permission, flag, file) in files {
            if let Some(file) = file {
                access = access.secret(permission, reloader.load_secret(flag, file)?);
            }
        }
        Ok(access)
    }
}

fn peer(text: &str) -> Result<(u64, String), String> {
    let parts = text
        .split_once('=')
        .and_then(|(id, address)| Some((id.trim().parse().ok()?, address)));
    let (id, address) = parts.ok_or("write ID=ADDRESS, such as 1=127.0.0.1:7001")?;
    Ok((id, address::connect(address)?))
}

/// Runs the host until SIGTERM or Ctrl-C.
pub(crate) async fn run(options: Options) -> Result<(), Failure> {
    match options.engine {
        EngineChoice::Raft => run_on::<Raft>(options).await,
        EngineChoice::MultiPaxos => run_on::<MultiPaxos>(options).await,
        EngineChoice::Paxos => run_on::<Paxos>(options).await,
    }
}

async fn run_on<E: Engine>(options: Options) -> Result<(), Failure> {
    let mut termination = Termination::new()?;
    let reloader = Reloader::default();
    reloader.reload_on_sighup()?;
    let mut access = options
        .secrets
        .client_access(&reloader)?
        .insecure(options.insecure);
    // Without a secret, a port alone means loopback, unless that would cut off other machines.
    let is_remote =
        |address: &str| !address.starts_with("127.") && !address.starts_with("localhost:");
    let serves_others = options.insecure || options.peers.iter().any(|(_, it)| is_remote(it));
    let listen = address::complete(
        &options.listen,
        serves_others || options.secrets.peer.is_some(),
    );
    let client_listen = address::complete(
        &options.client_listen,
        serves_others || !access.is_open_to(Permission::Read),
    );
    let mut transport = Tcp::listen(listen)
        .await?
        .with_peers(options.id, &options.peers)
        .insecure(options.insecure);
    if let Some(file) = &options.secrets.peer {
        let secret = reloader.load_secret("--peer-secret-file", file)?;
        access = access.members_secret(&secret);
        transport = transport.with_secret(secret);
    }
    let host = Host::builder(CLUSTER, options.id)
        .engine::<E>()
        .storage(SharedFileLog::open(options.data)?)
        .transport(transport)
        .group_config(
            options
                .zone
                .into_iter()
                .fold(NodeConfig::default(), NodeConfig::zone),
        )
        .start()?;

    let config = PartitionsConfig::default().planner(options.planner.config());
    let partitions = Partitions::<Tablet>::open(&host).config(config);
    let partitions = if options.join {
        partitions.join().start()?
    } else {
        partitions
            .hosts(options.peers.iter().map(|(id, _)| *id))
            .by_range(options.cuts)
            .start()?
    };
    let table = Table::new(partitions.clone())?;

    let socket = TcpListener::bind(client_listen).await?;
    let listener = ClientListenerConfig::default()
        .within_memory(memory_limit_bytes())
        .advertised_address(options.advertise)
        .serve_host(socket, &host, access)?;
    table.serve(&listener)?;
    let _page = match options.http {
        Some(address) => Some(
            StatusPageConfig::default()
                .insecure(options.insecure)
                .open_for_partitions(address, &partitions)
                .await?,
        ),
        None => None,
    };
    println!("ready");

    Ok(host.run_until(termination.requested()).await?)
}
