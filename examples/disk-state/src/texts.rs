//! [`Texts`]: a text for each name, and the conversions of the data of earlier releases.

use std::io::{BufReader, Read};

use quorate::ApplyContext;
use quorate_redb::{EarlierDatabase, Result, Rows, State, Table};
use redb::{ReadableTable, TableDefinition};
use serde::Deserialize;

const TEXTS: Table<String> = Table::new("texts");

pub(crate) struct Texts;

impl State for Texts {
    /// A name and its new text.
    type Command = (String, String);
    type Response = ();
    /// A name.
    type Query = String;
    type Answer = Option<String>;
    type Timer = ();
    type Event = ();

    const INTERNAL_RESPONSE: () = ();

    /// The database of the releases 0.1.2 and 0.1.3.
    const EARLIER_DATABASE: Option<EarlierDatabase<Self>> = Some(EarlierDatabase {
        file: "texts.redb",
        records: "records",
        convert: |earlier, rows| {
            let texts = earlier.open_table(TableDefinition::<&str, &str>::new("texts"))?;
            for row in texts.iter()? {
                let (name, text) = row?;
                rows.put(TEXTS, name.value(), &text.value().to_owned())?;
            }
            Ok(0)
        },
    });

    fn keys((name, _): &(String, String)) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [name]
    }

    fn query_keys(name: &String) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [name]
    }

    fn apply(
        rows: &mut Rows<'_, Self>,
        _: ApplyContext,
        (name, text): Self::Command,
    ) -> Result<()> {
        rows.put(TEXTS, name, &text)
    }

    fn query(rows: &Rows<'_, Self>, name: String) -> Result<Option<String>> {
        rows.get(TEXTS, name)
    }

    /// Loads a snapshot of a release before 0.1.2, which is a sequence of JSON values: the applied
    /// index, and then each name with its text.
    fn import(rows: &mut Rows<'_, Self>, snapshot: &mut dyn Read) -> Result<()> {
        let mut values = serde_json::Deserializer::from_reader(BufReader::new(snapshot));
        u64::deserialize(&mut values)?;
        for pair in values.into_iter::<(String, String)>() {
            let (name, text) = pair?;
            rows.put(TEXTS, name, &text)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate::disk::{DiskQueryable, DiskStateMachine};
    use quorate_redb::Redb;

    use super::*;

    #[test]
    fn import_of_json_snapshot_loads_all_texts() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let texts = Redb::<Texts>::open(directory.path())?;
        texts.import(0, &mut &br#"17["a","first"]["b","second text"]"#[..])?;
        assert_eq!(
            [texts.query("a".into())?, texts.query("b".into())?],
            [Some("first".into()), Some("second text".into())]
        );
        Ok(())
    }

    #[test]
    fn database_of_last_release_opens_with_texts_and_records() -> Result<()> {
        let directory = tempfile::tempdir()?;
        let earlier = redb::Database::create(directory.path().join("texts.redb"))?;
        let tables = earlier.begin_write()?;
        let texts = TableDefinition::<&str, &str>::new("texts");
        tables.open_table(texts)?.insert("a", "first")?;
        let records = TableDefinition::<u32, &[u8]>::new("records");
        tables.open_table(records)?.insert(0, &[1][..])?;
        tables.commit()?;
        drop(earlier);
        let texts = Redb::<Texts>::open(directory.path())?;
        assert_eq!(texts.query("a".into())?, Some("first".into()));
        assert_eq!(texts.record(0)?, Some(vec![1]));
        Ok(())
    }
}
