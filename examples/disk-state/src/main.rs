//! A state machine that keeps its state on disk, in redb. The state may exceed the memory, and a
//! restart applies only the missing entries.
//!
//! The log provides durability, so redb commits without a sync, and syncs only in `flush`. The
//! database is copied only for a member that the log cannot bring up to date.
//!
//! ```text
//! cargo run -p disk-state -- 1 /tmp/texts-1 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003
//! ... and in two more terminals with 2 and with 3; then type
//! greeting hello     to set a text, exactly once
//! greeting           to read it, at any member
//! ```
//!
//! Members on several machines need the same secret, in the file that the environment variable
//! `MEMBER_SECRET_FILE` names. `quorate credentials` creates it.
//!
//! With an address in the environment variable `ADMIN`, a member also serves the program `quorate`
//! there, for example `quorate compare`. Both read their secret from the file that the variable
//! `QUORATE_SECRET_FILE` names.
//!
//! After the loss of a majority, `quorate recover /tmp/texts-1` bootstraps a new cluster from a
//! survivor. Start its members with the new name in the environment variable `CLUSTER`.
//!
//! `texts.rs` has the state. To upgrade from a release before 0.1.4, stop all members and start them
//! with this program.

mod texts;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use quorate::client::{ClientAccess, InProcess, Permission, Secret};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::disk::{DiskError, OnDisk};
use quorate::{Client, ClientListener, FileLog, Node, NodeConfig, Raft, Tcp};
use quorate_program::memory_limit_bytes;
use quorate_program::{LogFormat, Logging, address, print_error};
use quorate_redb::Redb;
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::texts::Texts;

/// Bytes of log between two flushes, and bytes of log that are kept for lagging members. A crash
/// reverts redb to its last flush.
const LOG_BYTES: u64 = 1 << 20;

/// Executes a line of the console, and returns the line to print.
async fn execute(client: &Client<OnDisk<Redb<Texts>>>, line: String) -> Result<String, DiskError> {
    let Some((name, text)) = line.split_once(' ') else {
        return Ok(client
            .query(&line)
            .await??
            .unwrap_or_else(|| "(none)".into()));
    };
    // The client retries across a leader change, and its session keeps a late retry from
    // overwriting a newer text.
    let command = (name.to_owned(), text.to_owned());
    client.execute(&command.into()).await?;
    Ok("set".into())
}

/// Opens the client port for the program `quorate`, if the environment names an address.
async fn listen_for_operators(
    node: &Node<OnDisk<Redb<Texts>>>,
) -> Result<Option<ClientListener>, DiskError> {
    let Ok(address) = std::env::var("ADMIN") else {
        return Ok(None);
    };
    let path =
        std::env::var_os("QUORATE_SECRET_FILE").ok_or("ADMIN also needs QUORATE_SECRET_FILE")?;
    let access = ClientAccess::default().secret(Permission::Administer, Secret::from_file(path)?);
    let socket = TcpListener::bind(address).await?;
    let listener = ClientListenerConfig::default()
        .within_memory(memory_limit_bytes())
        .serve(socket, node.clone(), access)?;
    Ok(Some(listener))
}

#[tokio::main]
async fn main() -> ExitCode {
    if let Err(error) = run().await {
        print_error("error", &*error);
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn run() -> Result<(), DiskError> {
    if std::env::args().any(|argument| argument == "--version") {
        println!("disk-state {}", env!("CARGO_PKG_VERSION"));
        return Ok(());
    }
    Logging::new(LogFormat::from_environment()?).init();
    let mut arguments = std::env::args().skip(1);
    let id: u64 = arguments
        .next()
        .ok_or("the first argument is the member's id")?
        .parse()?;
    let directory = PathBuf::from(
        arguments
            .next()
            .ok_or("the second argument is the member's data directory")?,
    );
    let peers: Vec<(u64, String)> = (1..)
        .zip(arguments.map(|text| address::connect_or_verbatim(&text)))
        .collect();
    let mut transport = Tcp::bind(id, &peers).await?;
    if let Some(path) = std::env::var_os("MEMBER_SECRET_FILE") {
        transport = transport.with_secret(Secret::from_file(path)?);
    }
    let log = FileLog::open(directory.join("log"))?;
    let texts = OnDisk::open(directory.join("state"), Redb::<Texts>::open)?;
    let cluster = std::env::var("CLUSTER")
        .ok()
        .filter(|name| !name.is_empty());
    let node = Node::builder(
        cluster.as_deref().unwrap_or("texts"),
        id,
        peers.iter().map(|peer| peer.0),
        texts,
    )
    .engine::<Raft>()
    .config(
        NodeConfig::default()
            .snapshot_every_bytes(LOG_BYTES)
            .keep_bytes(LOG_BYTES),
    )
    .storage(log)
    .transport(transport)
    .start_async()
    .await?;
    let _listener = listen_for_operators(&node).await?;
    println!(
        "the store holds everything up to entry {}",
        node.status().applied
    );
    let client = Client::with_config(InProcess::members([node.clone()]), ClientConfig::default());
    let mut lines = tokio::io::BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        println!(
            "{}",
            execute(&client, line)
                .await
                .unwrap_or_else(|error| error.to_string())
        );
    }
    // Without a leader the session stays open, and expires later.
    let _ = timeout(Duration::from_secs(1), client.close()).await;
    node.shutdown().await;
    Ok(())
}
