//! A counter in memory, and a counter on disk.

use std::collections::BTreeMap;
use std::path::Path;

use quorate::disk::{
    ApplyBatch, DigestView, DiskError, DiskQueryable, DiskStateMachine, Export, OnDisk,
};
use quorate::{ApplyContext, Queryable, StateMachine, snapshot_with_serde};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize};

use crate::state::State;

pub(super) fn in_memory() -> State<Counter> {
    State::in_memory(Counter::default)
}

pub(super) fn on_disk() -> State<OnDisk<Stored>> {
    State::on_disk(Stored::open)
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Counter(i64);

#[derive(Serialize, Deserialize, Debug)]
pub(super) enum Command {
    Add(i64),
    Note(String),
    Panic,
    /// Responds with a value that JSON cannot represent.
    Pairs,
    /// Responds with a value that cannot be sent.
    Secret,
}

#[derive(Serialize, Deserialize, Debug)]
pub(super) enum Response {
    Total(i64),
    Pairs(BTreeMap<(u8, u8), u8>),
    #[serde(skip)]
    Secret,
}

#[derive(Serialize, Deserialize, Debug)]
pub(super) enum Query {
    Total,
}

impl StateMachine for Counter {
    type Command = Command;
    type Response = Response;

    fn apply(&mut self, _: ApplyContext, command: Command) -> Response {
        match command {
            Command::Add(amount) => self.0 += amount,
            Command::Note(_) => {}
            Command::Panic => panic!("a faulty command"),
            Command::Pairs => return Response::Pairs([((1, 2), 3)].into()),
            Command::Secret => return Response::Secret,
        }
        Response::Total(self.0)
    }

    snapshot_with_serde!();
}

impl Queryable for Counter {
    type Query = Query;
    type Answer = i64;

    fn query(&self, _: Query) -> i64 {
        self.0
    }
}

const TOTAL: TableDefinition<(), i64> = TableDefinition::new("total");
const RECORDS: TableDefinition<u32, &[u8]> = TableDefinition::new("records");

pub(super) struct Stored(Database);

impl Stored {
    fn open(directory: &Path) -> Result<Self, DiskError> {
        let database = Database::create(directory.join("total.redb"))?;
        let transaction = database.begin_write()?;
        transaction.open_table(TOTAL)?;
        transaction.open_table(RECORDS)?;
        transaction.commit()?;
        Ok(Self(database))
    }

    fn total(&self) -> Result<i64, DiskError> {
        let table = self.0.begin_read()?.open_table(TOTAL)?;
        Ok(table.get(())?.map_or(0, |total| total.value()))
    }
}

impl DiskStateMachine for Stored {
    type Command = i64;
    type Response = i64;

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        let transaction = self.0.begin_write()?;
        let records = batch.apply(|_, amount| {
            let mut table = transaction.open_table(TOTAL)?;
            let total = table.get(())?.map_or(0, |total| total.value()) + amount;
            table.insert((), total)?;
            Ok(total)
        })?;
        for (key, value) in records {
            transaction.open_table(RECORDS)?.insert(key, &*value)?;
        }
        Ok(transaction.commit()?)
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        let records = self.0.begin_read()?.open_table(RECORDS)?;
        Ok(records.get(key)?.map(|value| value.value().to_vec()))
    }

    fn flush(&self) -> Result<(), DiskError> {
        Ok(())
    }

    fn export(&self) -> Result<Export, DiskError> {
        let total = self.total()?;
        Ok(Export::cancellable(move |directory, _| {
            let copy = Self::open(directory)?;
            let transaction = copy.0.begin_write()?;
            transaction.open_table(TOTAL)?.insert((), total)?;
            Ok(transaction.commit()?)
        }))
    }

    fn digest_view(&self) -> Result<DigestView, DiskError> {
        let total = self.total()?;
        Ok(DigestView::new(move |digest| {
            digest.add([total.to_le_bytes()])
        }))
    }
}

impl DiskQueryable for Stored {
    type Query = ();
    type Answer = i64;

    fn query(&self, (): ()) -> i64 {
        self.total().unwrap()
    }
}
