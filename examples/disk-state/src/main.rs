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
//! To upgrade from a release before 0.1.2, stop all members and start them with this program. Each
//! member rebuilds its database from its last snapshot and its log. The file `texts.redb` directly
//! in the data directory is then unused, and can be deleted.

use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use quorate::client::{ClientAccess, InProcess, Permission, Secret};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::disk::{
    ApplyBatch, DigestView, DiskError, DiskQueryable, DiskStateMachine, Export, OnDisk,
};
use quorate::{Client, ClientListener, FileLog, Node, NodeConfig, Raft, Tcp};
use quorate_program::memory_limit_bytes;
use quorate_program::{LogFormat, Logging, address, print_error};
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition};
use serde::Deserialize;
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpListener;
use tokio::time::timeout;

const TEXTS: TableDefinition<&str, &str> = TableDefinition::new("texts");
/// The node's records, such as the applied index and the client sessions.
const RECORDS: TableDefinition<u32, &[u8]> = TableDefinition::new("records");
/// Bytes of log between two flushes, and bytes of log that are kept for lagging members. A crash
/// reverts redb to its last flush.
const LOG_BYTES: u64 = 1 << 20;
/// The cache of a database. redb's default is 1 GiB, whatever the memory limit is, and an export
/// opens a second database.
const CACHE_BYTES: usize = 16 << 20;

struct Texts(Database);

impl Texts {
    fn open(directory: &Path) -> Result<Self, DiskError> {
        let database = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create(directory.join("texts.redb"))?;
        let tables = database.begin_write()?;
        tables.open_table(TEXTS)?;
        tables.open_table(RECORDS)?;
        tables.commit()?;
        Ok(Self(database))
    }

    fn get(&self, name: &str) -> Result<Option<String>, DiskError> {
        Ok(self
            .0
            .begin_read()?
            .open_table(TEXTS)?
            .get(name)?
            .map(|text| text.value().to_owned()))
    }

    /// Fills a new database with names and their texts.
    fn fill(
        &self,
        pairs: impl Iterator<Item = Result<(String, String), DiskError>>,
    ) -> Result<(), DiskError> {
        let transaction = self.0.begin_write()?;
        let mut texts = transaction.open_table(TEXTS)?;
        for pair in pairs {
            let (name, text) = pair?;
            texts.insert(&*name, &*text)?;
        }
        drop(texts);
        Ok(transaction.commit()?)
    }
}

impl DiskStateMachine for Texts {
    /// A name and its new text.
    type Command = (String, String);
    type Response = ();

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        let mut transaction = self.0.begin_write()?;
        transaction.set_durability(Durability::None)?;
        let mut texts = transaction.open_table(TEXTS)?;
        let mut records = transaction.open_table(RECORDS)?;
        for (key, value) in
            batch.apply(|_, (name, text)| Ok(texts.insert(&*name, &*text).map(drop)?))?
        {
            records.insert(key, &*value)?;
        }
        drop((texts, records));
        Ok(transaction.commit()?)
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self
            .0
            .begin_read()?
            .open_table(RECORDS)?
            .get(key)?
            .map(|value| value.value().to_vec()))
    }

    /// Commits an empty transaction with a sync, which makes all earlier commits durable. With
    /// quick repair, a start after a crash need not read the whole database.
    fn flush(&self) -> Result<(), DiskError> {
        let mut transaction = self.0.begin_write()?;
        transaction.set_durability(Durability::Immediate)?;
        transaction.set_quick_repair(true);
        Ok(transaction.commit()?)
    }

    fn export(&self) -> Result<Export, DiskError> {
        let view = self.0.begin_read()?.open_table(TEXTS)?;
        Ok(Export::cancellable(move |directory, cancellation| {
            Self::open(directory)?.fill(view.iter()?.map(|pair| {
                cancellation.check()?;
                let (name, text) = pair?;
                Ok((name.value().to_owned(), text.value().to_owned()))
            }))
        }))
    }

    fn digest_view(&self) -> Result<DigestView, DiskError> {
        let view = self.0.begin_read()?.open_table(TEXTS)?;
        Ok(DigestView::new(move |digest| {
            for pair in view.iter()? {
                let (name, text) = pair?;
                digest.add([name.value(), text.value()])?;
            }
            Ok(())
        }))
    }

    /// Loads a snapshot of a release before 0.1.2, which is a sequence of JSON values: the applied
    /// index, and then each name with its text.
    fn import(&self, _version: u32, snapshot: &mut dyn Read) -> Result<(), DiskError> {
        let mut values = serde_json::Deserializer::from_reader(BufReader::new(snapshot));
        u64::deserialize(&mut values)?;
        self.fill(values.into_iter().map(|pair| Ok(pair?)))
    }
}

impl DiskQueryable for Texts {
    /// A name.
    type Query = String;
    /// The text of the name, or the error of the database.
    type Answer = Result<Option<String>, String>;

    fn query(&self, name: String) -> Self::Answer {
        self.get(&name).map_err(|error| error.to_string())
    }
}

/// Executes a line of the console, and returns the line to print.
async fn execute(client: &Client<OnDisk<Texts>>, line: String) -> Result<String, DiskError> {
    let Some((name, text)) = line.split_once(' ') else {
        return Ok(client
            .query(&line)
            .await??
            .unwrap_or_else(|| "(none)".into()));
    };
    // The client retries across a leader change, and its session keeps a late retry from
    // overwriting a newer text.
    client.execute(&(name.into(), text.into())).await?;
    Ok("set".into())
}

/// Opens the client port for the program `quorate`, if the environment names an address.
async fn listen_for_operators(
    node: &Node<OnDisk<Texts>>,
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
    let texts = OnDisk::open(directory.join("state"), Texts::open)?;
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

#[test]
fn import_of_json_snapshot_loads_all_texts() -> Result<(), DiskError> {
    let directory = tempfile::tempdir()?;
    let texts = Texts::open(directory.path())?;
    texts.import(0, &mut &br#"17["a","first"]["b","second text"]"#[..])?;
    assert_eq!(
        [texts.get("a")?, texts.get("b")?],
        [Some("first".into()), Some("second text".into())]
    );
    Ok(())
}
