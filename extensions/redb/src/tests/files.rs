//! Databases of this format, of a later format and of another layout.
//!
//! To write the data of a new format, run these tests with `QUORATE_WRITE_DATA=<directory>`.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use quorate_consensus_api::{Outbox, Payload};
use quorate_node::OnDisk;
use redb::{CompactionMode, Database, ReadableTable, TableDefinition};

use super::commands::internal_commands;
use super::*;
use crate::EarlierDatabase;
use crate::format::{COUNTERS, FILE};

const OLD_SUMS: TableDefinition<&str, u64> = TableDefinition::new("sums");
const OLD_RECORDS: TableDefinition<u32, &[u8]> = TableDefinition::new("records");

/// A state that converts [`write_earlier`]. With `FAILS`, its conversion fails at the end.
struct Converted<const FAILS: bool>;

impl<const FAILS: bool> State for Converted<FAILS> {
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = ();
    type Timer = ();
    type Event = ();

    const INTERNAL_RESPONSE: () = ();
    const EARLIER_DATABASE: Option<EarlierDatabase<Self>> = Some(EarlierDatabase {
        file: "old.redb",
        records: "records",
        convert: |earlier, rows| {
            for row in earlier.open_table(OLD_SUMS)?.iter()? {
                let (key, sum) = row?;
                rows.put(SUMS, key.value(), &sum.value())?;
            }
            if FAILS { Err("full".into()) } else { Ok(4) }
        },
    });

    fn keys((): &()) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [""]
    }

    fn query_keys((): &()) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [""]
    }

    fn apply(_: &mut Rows<'_, Self>, _: ApplyContext, (): ()) -> Result<()> {
        Ok(())
    }

    fn query(_: &Rows<'_, Self>, (): ()) -> Result<()> {
        Ok(())
    }
}

fn write_earlier(path: &Path) -> Result<()> {
    let database = Database::create(path)?;
    let tables = database.begin_write()?;
    tables.open_table(OLD_SUMS)?.insert("ann", 5)?;
    tables.open_table(OLD_RECORDS)?.insert(7, &[1, 2][..])?;
    Ok(tables.commit()?)
}

#[test]
fn database_of_another_layout_is_refused_and_stays_in_place() -> Result<()> {
    for name in ["old.redb", FILE] {
        let directory = tempfile::tempdir()?;
        drop(OnDisk::open(&directory, Redb::<Accounts>::open)?);
        let database = directory.path().join("db-1");
        fs::remove_file(database.join(FILE))?;
        write_earlier(&database.join(name))?;
        let error = OnDisk::open(&directory, Redb::<Accounts>::open).unwrap_err();
        assert!(error.to_string().contains("EARLIER_DATABASE"), "{error}");
        assert!(database.join(name).exists());
        assert_eq!(fs::read_dir(database)?.count(), 1);
    }
    Ok(())
}

#[test]
fn database_of_later_format_is_refused() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let state = Redb::<Accounts>::open(directory.path())?;
    let transaction = state.begin_durable()?;
    transaction.open_table(COUNTERS)?.insert("format", 2)?;
    transaction.commit()?;
    drop(state);
    let error = Redb::<Accounts>::open(directory.path()).unwrap_err();
    assert!(error.to_string().contains("has format 2"), "{error}");
    Ok(())
}

#[test]
fn earlier_database_is_converted_also_after_failed_attempt() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let path = directory.path();
    write_earlier(&path.join("old.redb"))?;
    let error = Redb::<Converted<true>>::open(path).unwrap_err();
    assert!(error.to_string().ends_with("cannot be converted: full"));
    for _ in 0..2 {
        let state = Redb::<Converted<false>>::open(path)?;
        let found = state.read(|rows| Ok((rows.get(SUMS, "ann")?, rows.version())))?;
        assert_eq!(found, (Some(5), 4));
        assert_eq!(state.record(7)?, Some(vec![1, 2]));
    }
    assert!(path.join("old.redb.converted").exists());
    let rolled_back = Database::create(path.join("old.redb"));
    assert!(rolled_back.is_err(), "the earlier program must not start");
    Ok(())
}

#[test]
fn database_and_commands_of_format_1_are_read_whole() -> Result<()> {
    let current = Temporary::<Accounts<2>>::new();
    current.commit(2, |_| Ok(Vec::new()))?;
    sample_commands()
        .into_iter()
        .for_each(|it| _ = current.run(it));
    if let Some(directory) = std::env::var_os("QUORATE_WRITE_DATA") {
        let directory = Path::new(&directory);
        current.export()?.copy_to(directory)?;
        let copy = Redb::<Accounts<2>>::open(directory)?;
        copy.commit(2, |_| Ok(vec![(7, vec![1])]))?;
        drop(copy);
        let commands = internal_commands().map(|it| it.into_bytes().unwrap());
        fs::write(directory.join("commands"), commands.into_bytes()?)?;
        Database::open(directory.join(FILE))?.compact(CompactionMode::Maximum)?;
    }
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/data/a933300d");
    let directory = tempfile::tempdir()?;
    fs::copy(data.join(FILE), directory.path().join(FILE))?;
    let stored = Temporary::<Accounts<2>>::open(directory);
    assert_eq!(stored.digest(), current.digest());
    assert_eq!(stored.next_timer()?, current.next_timer()?);
    assert_eq!(stored.pending(9)?, current.pending(9)?);
    assert_eq!(stored.record(7)?, Some(vec![1]));
    assert_eq!(stored.read(|rows| rows.get(SUMS, "ann"))?, Some(500));
    let commands = <[Bytes; 4]>::decode(fs::read(data.join("commands"))?.into())?;
    assert_eq!(commands.map(Command::decode), internal_commands().map(Ok));
    Ok(())
}
