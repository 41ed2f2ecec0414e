//! [`Texts`]: a text for each key, in redb. `main.rs` has the program.
//!
//! A host passes `Texts::open` to quorate, which opens a database for each replica. A client is a
//! `RemotePartitions<OnDisk<Texts>>`. It proposes a [`Command::Transaction`], or sends a list of keys
//! as a query. All keys of a request must be in the same partition.
//!
//! ```text
//! cargo run -p disk-partitions -- dev
//! cargo run -p disk-partitions -- call '{"Transaction": [["pears", {"Put": "green"}]]}'
//! cargo run -p disk-partitions -- partitions split p
//! cargo run -p disk-partitions -- query '["pears"]'
//! ```
//!
//! | part | responsibility |
//! |---|---|
//! | [`TextState`] | the domain logic: the keys of each request, the commands and the queries |
//! | [`Redb`] | transactions, flushes, copies for new replicas, digests, and the pages of splits and backups |
//!
//! After a crash, redb reverts to its last flush, and the replica applies the later entries of its
//! log again. The first start converts the databases of a release before 0.1.4.
//!
//! `docs/partitions.md` has the commands that start three hosts. `tests/nemesis` runs the hosts under
//! faults.

use quorate::ApplyContext;
use quorate::machine::Raw;
use quorate_partitions::Key;
use quorate_redb::{EarlierDatabase, Redb, Result, Rows, State, Table};
use redb::{ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize};

/// The name of the cluster.
pub const CLUSTER: &str = "texts";

/// Appends can take a text beyond the size of an encoded value. `Raw` has no such limit.
const TEXTS: Table<Raw> = Table::new("texts");

/// An operation on the text of a key. A missing key has the empty text.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Operation {
    /// Changes nothing.
    Get,
    /// Replaces the text.
    Put(String),
    /// Appends to the text.
    Append(String),
}

/// A change of the database. Clients can send only transactions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Executes operations on keys of one partition atomically. The response has the text that each
    /// operation has found.
    Transaction(Vec<(Key, Operation)>),
    /// Inserts a page from a log or a backup of a release before 0.1.4.
    InsertPage(Vec<(Key, String)>),
}

/// The database of a replica.
pub type Texts = Redb<TextState>;

/// The domain logic of [`Texts`].
#[derive(Debug)]
pub struct TextState;

fn get(rows: &Rows<'_, TextState>, key: &Key) -> Result<String> {
    let Raw(text) = rows.get(TEXTS, key)?.unwrap_or_default();
    Ok(String::from_utf8(text.into())?)
}

fn put(rows: &mut Rows<'_, TextState>, key: &Key, text: String) -> Result<()> {
    rows.put(TEXTS, key, &Raw(text.into()))
}

impl State for TextState {
    type Command = Command;
    type Response = Vec<String>;
    /// Keys of one partition.
    type Query = Vec<Key>;
    /// The text of each key.
    type Answer = Vec<String>;
    type Timer = ();
    type Event = ();

    const INTERNAL_RESPONSE: Vec<String> = Vec::new();

    /// The database of a release before 0.1.4.
    const EARLIER_DATABASE: Option<EarlierDatabase<Self>> = Some(EarlierDatabase {
        file: "texts.redb",
        records: "quorate",
        convert: |earlier, rows| {
            let texts = earlier.open_table(TableDefinition::<&[u8], &str>::new("texts"))?;
            for row in texts.iter()? {
                let (key, text) = row?;
                put(rows, &key.value().into(), text.value().to_owned())?;
            }
            Ok(0)
        },
    });

    fn keys(command: &Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        match command {
            Command::Transaction(operations) => Vec::from_iter(operations.iter().map(|it| &it.0)),
            Command::InsertPage(page) => page.iter().map(|it| &it.0).collect(),
        }
    }

    fn query_keys(keys: &Vec<Key>) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        keys
    }

    fn is_internal_command(command: &Command) -> bool {
        matches!(command, Command::InsertPage(_))
    }

    fn apply(rows: &mut Rows<'_, Self>, _: ApplyContext, command: Command) -> Result<Vec<String>> {
        let mut found = Vec::new();
        match command {
            Command::Transaction(operations) => {
                for (key, operation) in operations {
                    let old = get(rows, &key)?;
                    match operation {
                        Operation::Get => {}
                        Operation::Put(text) => put(rows, &key, text)?,
                        Operation::Append(text) => put(rows, &key, format!("{old}{text}"))?,
                    }
                    found.push(old);
                }
            }
            Command::InsertPage(page) => {
                for (key, text) in page {
                    put(rows, &key, text)?;
                }
            }
        }
        Ok(found)
    }

    fn query(rows: &Rows<'_, Self>, keys: Vec<Key>) -> Result<Vec<String>> {
        keys.iter().map(|key| get(rows, key)).collect()
    }
}
