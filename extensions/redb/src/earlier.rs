//! The conversion of an [`EarlierDatabase`]. The new file gets its name once it is complete, so a
//! start after a crash converts again.

use std::path::Path;
use std::{fs, io};

use quorate_durable::Access;
use redb::{ReadableDatabase, ReadableTable, TableDefinition};

use crate::Result;
use crate::cache::CacheShare;
use crate::format::{FILE, RECORDS, create_tables};
use crate::rows::Rows;
use crate::state::{EarlierDatabase, State};

/// The content that replaces the earlier file, so that the earlier program fails to open it. That
/// program would otherwise use an outdated database, or create an empty one and set the rows aside.
const PLACEHOLDER: &[u8] = b"This database has been converted. Start the later program.\n";

/// Creates [`FILE`] in `directory` from the `earlier` database there.
pub(crate) fn convert<S: State>(directory: &Path, earlier: &EarlierDatabase<S>) -> Result<()> {
    let old = directory.join(earlier.file);
    let new = directory.join(FILE);
    let incomplete = new.with_added_extension("incomplete");
    match fs::remove_file(&incomplete) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    copy(&old, &incomplete, earlier)
        .map_err(|error| format!("{:?} cannot be converted: {error}", earlier.file))?;
    quorate_durable::rename(&incomplete, &new)?;
    let kept = old.with_added_extension("converted");
    quorate_durable::rename(&old, &kept)?;
    quorate_durable::replace_file(&old, &incomplete, PLACEHOLDER, Access::Umask)?;
    tracing::info!(
        ?kept,
        "converted the database of an earlier program; delete its file once you have checked the result"
    );
    Ok(())
}

fn copy<S: State>(from: &Path, to: &Path, earlier: &EarlierDatabase<S>) -> Result<()> {
    let [old_cache, new_cache] = [CacheShare::take(), CacheShare::take()];
    let old = old_cache.builder().open(from)?;
    let new = new_cache.builder().create(to)?;
    let view = old.begin_read()?;
    let transaction = new.begin_write()?;
    create_tables(&transaction)?;
    let old_records = view.open_table(TableDefinition::<u32, &[u8]>::new(earlier.records))?;
    let mut records = transaction.open_table(RECORDS)?;
    for record in old_records.iter()? {
        let (key, value) = record?;
        records.insert(key.value(), value.value())?;
    }
    drop(records);
    Rows::writing(&transaction, |rows| {
        let version = (earlier.convert)(&view, rows)?;
        rows.writer()?.counters.version = version;
        Ok(())
    })?;
    Ok(transaction.commit()?)
}
