//! A `Service` that keeps a total, as `ledger` in memory and as `ledger_on_disk` in a database. `service.py` operates it.

use std::path::Path;
use std::process::ExitCode;

use quorate::disk::{ApplyBatch, DigestView, DiskError, DiskQueryable, DiskStateMachine, Export};
use quorate::{ApplyContext, Queryable, Raft, StateMachine, snapshot_with_serde};
use quorate_service::Service;
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize};

type Fallible<T = ()> = Result<T, DiskError>;

const TOTAL: TableDefinition<(), u64> = TableDefinition::new("total");
const RECORDS: TableDefinition<u32, &[u8]> = TableDefinition::new("quorate");

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Add(u64),
    Panic,
}

impl Command {
    fn applied_to(&self, total: u64) -> u64 {
        match self {
            Self::Add(amount) => total + amount,
            Self::Panic => panic!("the ledger was told to panic"),
        }
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct InMemory(u64);

impl StateMachine for InMemory {
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, command: Command) -> u64 {
        self.0 = command.applied_to(self.0);
        self.0
    }

    snapshot_with_serde!();
}

impl Queryable for InMemory {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

struct InDatabase(Database);

impl InDatabase {
    fn open(directory: &Path) -> Fallible<Self> {
        let database = Database::create(directory.join("ledger.redb"))?;
        let transaction = database.begin_write()?;
        transaction.open_table(TOTAL)?;
        transaction.open_table(RECORDS)?;
        transaction.commit()?;
        Ok(Self(database))
    }

    fn total(&self) -> Fallible<u64> {
        Ok(self
            .0
            .begin_read()?
            .open_table(TOTAL)?
            .get(())?
            .map_or(0, |total| total.value()))
    }
}

impl DiskStateMachine for InDatabase {
    type Command = Command;
    type Response = u64;

    fn apply(&self, batch: ApplyBatch<'_, Self>) -> Fallible {
        let mut transaction = self.0.begin_write()?;
        transaction.set_durability(Durability::None)?;
        let records = batch.apply(|_, command| {
            let mut table = transaction.open_table(TOTAL)?;
            let total = command.applied_to(table.get(())?.map_or(0, |total| total.value()));
            table.insert((), total)?;
            Ok(total)
        })?;
        for (key, value) in records {
            transaction.open_table(RECORDS)?.insert(key, &*value)?;
        }
        Ok(transaction.commit()?)
    }

    fn record(&self, key: u32) -> Fallible<Option<Vec<u8>>> {
        Ok(self
            .0
            .begin_read()?
            .open_table(RECORDS)?
            .get(key)?
            .map(|value| value.value().to_vec()))
    }

    fn flush(&self) -> Fallible {
        Ok(self.0.begin_write()?.commit()?)
    }

    fn export(&self) -> Fallible<Export> {
        let total = self.total()?;
        Ok(Export::new(move |directory| {
            let copy = Self::open(directory)?;
            let transaction = copy.0.begin_write()?;
            transaction.open_table(TOTAL)?.insert((), total)?;
            Ok(transaction.commit()?)
        }))
    }

    fn digest_view(&self) -> Fallible<DigestView> {
        let total = self.total()?;
        Ok(DigestView::new(move |digest| {
            digest.add([total.to_le_bytes()])
        }))
    }
}

impl DiskQueryable for InDatabase {
    type Query = ();
    type Answer = Option<u64>;

    fn query(&self, (): ()) -> Option<u64> {
        self.total().ok()
    }
}

pub fn in_memory() -> ExitCode {
    Service::in_memory("ledger", InMemory::default)
        .engine::<Raft>()
        .run()
}

pub fn on_disk() -> ExitCode {
    Service::on_disk("ledger", InDatabase::open)
        .engine::<Raft>()
        .run()
}
