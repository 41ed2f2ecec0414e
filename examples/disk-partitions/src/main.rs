//! A host of partitions on disk, and its client. `docs/partitions.md` has the commands.

use std::io::{Write, stdout};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand, ValueEnum};
use disk_partitions::{CLUSTER, Command, Operation, Texts};
use quorate::client::{ClientAccess, Permission, Secret};
use quorate::disk::{DiskError, OnDisk};
use quorate::engine::Engine;
use quorate::host::SharedFileLog;
use quorate::{Host, MultiPaxos, NodeConfig, Paxos, Raft, Tcp};
use quorate_partitions::{Partitions, PartitionsConfig, RemotePartitions};
use quorate_program::signals::Termination;
use quorate_program::{LogOptions, address, command_line, print_error, size};

/// A store of texts in partitions on disk
#[derive(Parser)]
#[command(version)]
struct Options {
    /// The file with the secret of hosts, clients and operators
    #[arg(long, value_name = "FILE")]
    secret_file: PathBuf,
    /// For a client: the client addresses of some hosts, separated by commas
    #[arg(
        long = "endpoint",
        value_name = "ADDRESS",
        default_value = "127.0.0.1:6401"
    )]
    #[arg(value_delimiter = ',', value_parser = address::connect)]
    endpoints: Vec<String>,
    #[command(flatten)]
    log: LogOptions,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Run a host. Use the same options at every start
    Host(Box<HostOptions>),
    /// Print the text of a key
    Get { key: String },
    /// Replace the text of a key
    Put { key: String, text: String },
    /// Append to the text of a key, exactly once
    Append { key: String, text: String },
}

#[derive(Args)]
struct HostOptions {
    /// The ID of this host
    #[arg(long)]
    id: u64,
    /// The data directory
    #[arg(long)]
    data: PathBuf,
    /// The address for other hosts
    #[arg(long, value_parser = address::listen)]
    listen: String,
    /// The address for clients and for the program quorate
    #[arg(long, value_parser = address::listen)]
    client_listen: String,
    /// The initial hosts, including this host; with --join, hosts of the cluster
    #[arg(long = "peer", value_name = "ID=ADDRESS", required = true, value_delimiter = ',', value_parser = peer)]
    peers: Vec<(u64, String)>,
    /// Join a running cluster, and wait for `quorate partitions add-host`
    #[arg(long)]
    join: bool,
    /// A key at which the initial ranges are cut. Repeat the option for more ranges
    #[arg(long = "cut", value_name = "KEY")]
    cuts: Vec<String>,
    /// The consensus engine, the same on all hosts
    #[arg(long, value_enum, default_value = "raft")]
    engine: EngineChoice,
    /// The log of a partition between two flushes of its database, and the log that is kept for
    /// lagging replicas
    #[arg(long, value_name = "SIZE", default_value = "16Mi", value_parser = size::bytes)]
    log_bytes: u64,
    /// The size of the pages in which a split or a backup copies a range
    #[arg(long, value_name = "SIZE", default_value = "256Ki", value_parser = size::bytes)]
    page_bytes: u64,
}

#[derive(Clone, Copy, ValueEnum)]
enum EngineChoice {
    Raft,
    MultiPaxos,
    Paxos,
}

fn peer(text: &str) -> Result<(u64, String), String> {
    let parts = text
        .split_once('=')
        .and_then(|(id, address)| Some((id.trim().parse().ok()?, address)));
    let (id, address) = parts.ok_or("write ID=ADDRESS, such as 1=127.0.0.1:7001")?;
    Ok((id, address::connect(address)?))
}

/// Runs a host until SIGTERM or Ctrl-C.
async fn run_host<E: Engine>(options: HostOptions, secret: Secret) -> Result<(), DiskError> {
    let HostOptions {
        id,
        data,
        listen,
        client_listen,
        peers,
        log_bytes,
        page_bytes,
        ..
    } = options;
    let mut termination = Termination::new()?;
    let host = Host::builder(CLUSTER, id)
        .engine::<E>()
        .storage(SharedFileLog::open(data.join("log"))?)
        .transport(
            Tcp::listen(listen)
                .await?
                .with_peers(id, &peers)
                .with_secret(secret.clone()),
        )
        .group_config(
            NodeConfig::default()
                .snapshot_every_bytes(log_bytes)
                .keep_bytes(log_bytes),
        )
        .start()?;

    let config = PartitionsConfig::default().piece_bytes_max(page_bytes.try_into()?);
    let partitions =
        Partitions::open_on_disk(&host, data.join("state"), Texts::open)?.config(config);
    let partitions = if options.join {
        partitions.join().start()?
    } else {
        partitions
            .hosts(peers.iter().map(|(id, _)| *id))
            .by_range(options.cuts)
            .start()?
    };
    let access = ClientAccess::default().secret(Permission::Administer, secret);
    let _listener = partitions.listen(client_listen, access).await?;

    Ok(host.run_until(termination.requested()).await?)
}

async fn run(
    Options {
        secret_file,
        endpoints,
        action,
        ..
    }: Options,
) -> Result<(), DiskError> {
    let secret = Secret::from_file(secret_file)?;
    let client =
        RemotePartitions::<OnDisk<Texts>>::builder(CLUSTER, endpoints).credentials(secret.clone());
    let (key, operation) = match action {
        Action::Host(options) => {
            return match options.engine {
                EngineChoice::Raft => run_host::<Raft>(*options, secret).await,
                EngineChoice::MultiPaxos => run_host::<MultiPaxos>(*options, secret).await,
                EngineChoice::Paxos => run_host::<Paxos>(*options, secret).await,
            };
        }
        Action::Get { key } => {
            let texts = client.connect().await?.query(vec![key.into()]).await??;
            return Ok(writeln!(stdout(), "{}", texts.concat())?);
        }
        Action::Put { key, text } => (key, Operation::Put(text)),
        Action::Append { key, text } => (key, Operation::Append(text)),
    };
    client
        .connect()
        .await?
        .propose(Command::Transaction(vec![(key.into(), operation)]).into())
        .await?;
    Ok(())
}

#[tokio::main]
async fn main() -> ExitCode {
    let options: Options = command_line::parse();
    options.log.init();
    if let Err(error) = run(options).await {
        print_error("error", &*error);
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
