//! [`State`]: the domain logic of a service.

use std::io::Read;

use quorate_consensus_api::{ApplyContext, Payload};
use redb::ReadTransaction;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Result;
use crate::rows::Rows;

/// The domain logic of a service whose state is in redb. The type holds no data, because all state
/// is in the [`Rows`].
///
/// All functions that change rows must be deterministic. Their errors stop the node, which applies
/// the same command again at its next start. So reject an invalid command in the response.
pub trait State: Sized + 'static {
    /// The type of the commands that clients propose.
    type Command: Payload;
    /// The type of the response to a command.
    type Response: Payload;
    /// The type of the queries that clients send.
    type Query: Payload;
    /// The type of the answer to a query. A client receives `Ok` with the answer, or `Err` with the
    /// text of the query's error.
    type Answer: Serialize + DeserializeOwned + Send + 'static;
    /// The type that tells the timers of a key apart. Use `()` for at most one timer for each key.
    /// Equal values must have equal encodings, so use no `HashMap` or `HashSet` in it.
    type Timer: Payload;
    /// The type of the events in the outbox. Use `()` if there are none. Like a table's value, this
    /// type and `Timer` are stored, so you may only add variants to them.
    type Event: Payload;

    /// Any response, such as `None` or `Ok(0)`. The crate's own commands return it, and no client
    /// receives it.
    const INTERNAL_RESPONSE: Self::Response;

    /// The newest version of the commands and the rows that this program supports. The members
    /// agree on it once all of them run this program, and [`Rows::version`] then returns it.
    const VERSION: u32 = 0;

    /// The conversions of the rows. A version that changes no rows needs none. Keep old
    /// conversions, because backups have old versions.
    const MIGRATIONS: &'static [Migration<Self>] = &[];

    /// The database of an earlier program of this service, which used redb without this crate.
    const EARLIER_DATABASE: Option<EarlierDatabase<Self>> = None;

    /// Returns the keys that `command` reads or writes. On partitions, all of them must be in the
    /// same partition.
    fn keys(command: &Self::Command) -> impl IntoIterator<Item = impl AsRef<[u8]>>;

    /// Returns the keys that `query` reads. Only a query without keys may call [`Rows::scan`]. On
    /// partitions, such a query must read only the span that it was made for, because a database
    /// also holds other keys during a split.
    fn query_keys(query: &Self::Query) -> impl IntoIterator<Item = impl AsRef<[u8]>>;

    /// Applies `command`. `rows` reaches only the [`keys`](Self::keys) of the command.
    fn apply(
        rows: &mut Rows<'_, Self>,
        at: ApplyContext,
        command: Self::Command,
    ) -> Result<Self::Response>;

    /// Evaluates `query` on a consistent view. Queries run concurrently with each other and with
    /// commands.
    fn query(rows: &Rows<'_, Self>, query: Self::Query) -> Result<Self::Answer>;

    /// Handles a [timer](Rows::set_timer) that is due, and is already removed. `rows` reaches only
    /// `key`. The default fails.
    fn on_timer(
        rows: &mut Rows<'_, Self>,
        at: ApplyContext,
        key: &[u8],
        timer: Self::Timer,
    ) -> Result<()> {
        let _ = (rows, at, key, timer);
        Err("a timer is due, but `State::on_timer` is missing; implement it".into())
    }

    /// Returns the version that every member must run to apply `command`.
    fn version_needed(command: &Self::Command) -> u32 {
        let _ = command;
        0
    }

    /// Returns whether only the service itself may send `command`. A node refuses such a command
    /// from its clients, as it refuses the crate's own commands.
    fn is_internal_command(command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// Loads a snapshot into a new, empty database. The snapshot comes from an earlier program of
    /// this service, whose state was in memory, and has the version [`Rows::version`]. The default
    /// fails.
    fn import(rows: &mut Rows<'_, Self>, snapshot: &mut dyn Read) -> Result<()> {
        let _ = (rows, snapshot);
        Err("the snapshot has a state in memory; implement `State::import` to load it".into())
    }
}

/// The conversion of the rows of one key to a version. When the agreed version rises to `version`
/// or beyond, `convert` runs for each key that has a row, a timer or an event, in one transaction.
#[derive(Debug)]
pub struct Migration<S: State> {
    /// The version that the rows have afterwards.
    pub version: u32,
    /// Converts the rows of the key in the second argument. It reaches no other key, and must add
    /// no events.
    pub convert: fn(&mut Rows<'_, S>, &[u8]) -> Result<()>,
}

/// A database that a hand-written `DiskStateMachine` has stored in redb. [`Redb::open`] converts it,
/// and keeps its file with the suffix `.converted`.
///
/// The members convert their databases at different positions of the log. So each command must have
/// the same effect before and after the conversion.
///
/// [`Redb::open`]: crate::Redb::open
#[derive(Debug)]
pub struct EarlierDatabase<S: State> {
    /// The name of the database's file.
    pub file: &'static str,
    /// The name of the table with the node's records, from `u32` to `&[u8]`.
    pub records: &'static str,
    /// Copies all other tables into the new rows, and returns the version of these rows. Keep the
    /// numbers of an outbox with [`Rows::continue_events_after`].
    pub convert: fn(&ReadTransaction, &mut Rows<'_, S>) -> Result<u32>,
}
