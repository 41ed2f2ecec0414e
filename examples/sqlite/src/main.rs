//! The program: runs a member of a replicated SQLite database, or acts as its client. The README
//! has the commands.

mod http;
mod json;

use std::io::{Write, stdout};
use std::path::PathBuf;
use std::process::ExitCode;

use axum::http::Uri;
use clap::{Args, Parser, Subcommand, ValueEnum};
use program::replay::{RehearseOptions, ReplayOptions};
use program::resources::memory_limit_bytes;
use program::{Explanation, LogOptions, address, command_line, print_error, size};
use quorate::admin::AdminClient;
use quorate::client::{ClientAccess, Permission, Remote, Secret};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::disk::{DiskError, OnDisk};
use quorate::internal::{list_commands, rehearse, select_replay};
use quorate::offline::{Replay, Until};
use quorate::storage::StoppedLog;
use quorate::{Client, FileLog, MultiPaxos, Node, NodeConfig, Paxos, Raft, Tcp};
use replicated_sqlite::{Command, Outcome, Sqlite, Statement, cluster_name};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

/// A replicated SQLite database
#[derive(Parser)]
#[command(version)]
struct Options {
    /// The file with the secret of members and clients. Only replay and rehearse need none
    #[arg(long)]
    secret: Option<PathBuf>,
    /// The name of the cluster, which ends with the version of SQLite. A restored or recovered
    /// cluster needs a new name
    #[arg(long, value_name = "NAME", value_parser = parse_cluster, default_value_t = cluster_name())]
    cluster: String,
    /// For a client: the members' client addresses, as ID=HOST:PORT
    #[arg(long, value_delimiter = ',', value_parser = parse_member, default_value = "1=127.0.0.1:6401,2=127.0.0.1:6402,3=127.0.0.1:6403")]
    members: Vec<(u64, String)>,
    #[command(flatten)]
    log: LogOptions,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Runs a member
    Serve(Box<Member>),
    /// Runs statements as 1 transaction, exactly once
    Execute(Statements),
    /// Runs statements that only read, on 1 linearizable view
    Query(Statements),
    /// Adds a member that runs with --join, and makes it a voter
    Add {
        /// The ID of the new member
        id: u64,
        /// The address at which the other members reach it
        #[arg(value_parser = address::advertised)]
        address: String,
    },
    /// Lists past commands with their positions and times
    Replay(InScratch<ReplayOptions<Until>>),
    /// Rehearses the upgrade to this program on past commands, offline
    Rehearse(InScratch<RehearseOptions<Until>>),
}

#[derive(Args)]
struct InScratch<T: Args> {
    #[command(flatten)]
    options: T,
    /// A new directory for the database. Afterwards it has the state at the end of the commands
    #[arg(long, value_name = "DIR")]
    scratch: PathBuf,
}

#[derive(Args)]
struct Statements {
    /// SQL, or a JSON array with the SQL and its parameters: '["SELECT ? + ?", 1, 2]'
    #[arg(required = true, value_parser = json::parse_statement)]
    statements: Vec<Statement>,
}

#[derive(Args)]
struct Member {
    /// The ID of this member
    id: u64,
    /// The data directory
    #[arg(long)]
    data: PathBuf,
    /// The address for clients
    #[arg(long, value_parser = address::listen)]
    listen: String,
    /// The addresses at which the initial members and this member reach each other, as ID=HOST:PORT
    #[arg(long, value_delimiter = ',', value_parser = parse_member, default_value = "1=127.0.0.1:7001,2=127.0.0.1:7002,3=127.0.0.1:7003")]
    peers: Vec<(u64, String)>,
    /// A directory with an existing, closed database in the file db.sqlite, which a new cluster
    /// begins with
    #[arg(long, conflicts_with = "join")]
    initial: Option<PathBuf>,
    /// Wait to be added to a running cluster
    #[arg(long)]
    join: bool,
    /// The consensus protocol, which must be the same on all members
    #[arg(long, default_value = "raft")]
    engine: Engine,
    /// The URL that receives the rows of quorate_outbox; set it on all members
    #[arg(long, value_parser = http::parse_url)]
    webhook: Option<Uri>,
    /// The address for the change feed, which has no authentication
    #[arg(long, value_parser = address::listen)]
    feed: Option<String>,
    /// Bytes of log that are kept for the change feed and for absent members
    #[arg(long, default_value_t = 256 << 20, value_parser = size::bytes)]
    keep_bytes: u64,
    /// Let a new version take effect only on `quorate upgrade finalize`, so that members can roll
    /// back until then
    #[arg(long)]
    manual_finalize: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Engine {
    Raft,
    MultiPaxos,
    Paxos,
}

fn parse_member(text: &str) -> Result<(u64, String), &'static str> {
    let member = text
        .split_once('=')
        .and_then(|(id, address)| Some((id.parse().ok()?, address::connect_or_verbatim(address))));
    member.ok_or("write ID=HOST:PORT")
}

/// Members with different versions of SQLite must refuse each other, so each name contains the
/// version.
fn parse_cluster(name: &str) -> Result<String, String> {
    let suffix = cluster_name();
    if name.ends_with(&suffix) {
        Ok(name.to_owned())
    } else {
        Err(format!("end it with {suffix}, as in second-{suffix}"))
    }
}

async fn start(
    cluster: &str,
    member: &Member,
    secret: Secret,
) -> Result<Node<OnDisk<Sqlite>>, DiskError> {
    if StoppedLog::locate(&member.data).as_ref() == Some(&member.data) {
        let data = member.data.display();
        return Err(format!(
            "{data} holds a log itself; restore the backup with --into DIR/log, and start with --data DIR"
        )
        .into());
    }
    let state = match &member.initial {
        Some(initial) => {
            OnDisk::open_with_initial(member.data.join("state"), initial, Sqlite::open)?
        }
        None => OnDisk::open(member.data.join("state"), Sqlite::open)?,
    };
    let config = NodeConfig::default().label(Sqlite::CLIENT_ADDRESS_LABEL, &member.listen);
    let builder = Node::builder(
        cluster,
        member.id,
        member.peers.iter().map(|peer| peer.0),
        state,
    )
    .config(
        config
            .keep_bytes(member.keep_bytes)
            .manual_finalize(member.manual_finalize),
    )
    .storage(FileLog::open(member.data.join("log"))?)
    .transport(
        Tcp::bind(member.id, &member.peers)
            .await?
            .with_secret(secret),
    );
    let builder = if member.join { builder.join() } else { builder };
    Ok(match member.engine {
        Engine::Raft => builder.engine::<Raft>().start_async().await?,
        Engine::MultiPaxos => builder.engine::<MultiPaxos>().start_async().await?,
        Engine::Paxos => builder.engine::<Paxos>().start_async().await?,
    })
}

async fn serve(cluster: &str, member: Member, secret: Secret) -> Result<(), DiskError> {
    let node = start(cluster, &member, secret.clone()).await?;
    let access = ClientAccess::default().secret(Permission::Administer, secret);
    let clients = TcpListener::bind(&*member.listen).await?;
    let _clients = ClientListenerConfig::default()
        .within_memory(memory_limit_bytes())
        .serve(clients, node.clone(), access)?;
    if let Some(url) = member.webhook {
        let node = node.clone();
        tokio::spawn(async move {
            node.deliver_outbox(|delivery| http::post(&url, delivery))
                .await
        });
    }
    if let Some(address) = member.feed {
        let listener = TcpListener::bind(&address)
            .await
            .map_err(|error| format!("--feed {address}: {error}"))?;
        tokio::spawn(http::serve_feed(listener, node.clone()));
    }
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    };
    Ok(node.run_until(stop).await?)
}

fn open_replay(
    options: &ReplayOptions<Until>,
    scratch: PathBuf,
) -> Result<Replay<OnDisk<Sqlite>>, Explanation> {
    let selected = select_replay(&options.source, options.from, options.until);
    Ok(selected.open_on_disk(scratch, Sqlite::open)?)
}

/// Prints a line of JSON for each statement.
fn print(outcome: Outcome) -> Result<(), DiskError> {
    Ok(outcome?
        .iter()
        .try_for_each(|rows| writeln!(stdout(), "{}", json::rows(rows)))?)
}

async fn run(
    Options {
        secret,
        cluster,
        members,
        action,
        ..
    }: Options,
) -> Result<(), DiskError> {
    let secret = || -> Result<Secret, DiskError> {
        let file = secret
            .as_ref()
            .ok_or("give --secret FILE before the command")?;
        Ok(Secret::from_file(file)?)
    };
    let client = || -> Result<Client<OnDisk<Sqlite>>, DiskError> {
        let members = Remote::members_with_secret(cluster.clone(), members.clone(), secret()?);
        Ok(Client::with_config(members, ClientConfig::default()))
    };
    match action {
        Action::Serve(member) => serve(&cluster, *member, secret()?).await,
        Action::Execute(Statements { statements }) => {
            let client = client()?;
            let outcome = client.execute(&Command::Transaction(statements)).await?;
            // A session that stays open expires later.
            drop(client.close().await);
            print(outcome)
        }
        Action::Query(Statements { statements }) => print(client()?.query(&statements).await?),
        Action::Add { id, address } => {
            let admin = AdminClient::remote(
                cluster.clone(),
                members.into_iter().map(|member| member.1),
                Some(secret()?),
            );
            admin.add_learner(id, address).await?;
            Ok(admin.promote(id).await?)
        }
        Action::Replay(InScratch { options, scratch }) => {
            Ok(list_commands(open_replay(&options, scratch)?)?)
        }
        Action::Rehearse(InScratch { options, scratch }) => Ok(rehearse(
            open_replay(&options.replay, scratch)?,
            options.record,
            options.compare,
            options.upgrade_at,
            options.timers_for,
        )?),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let options: Options = command_line::parse();
    options.log.init();
    if let Err(error) = run(options).await {
        print_error("error", &*error);
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
