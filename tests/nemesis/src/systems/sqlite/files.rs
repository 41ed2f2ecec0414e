//! Checks the database files of the members with SQLite itself.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use replicated_sqlite::Sqlite;
use rusqlite::types::Value;
use rusqlite::{Connection, OpenFlags, Row};

use crate::cluster::{NemesisCluster, data};

/// Selects the replicated tables. The other two tables depend on how a member has divided the log
/// into batches.
const TABLES: &str = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT IN ('quorate_records', 'quorate_feed')";

/// The rows of each table.
type Contents = BTreeMap<String, Vec<Vec<Value>>>;

/// Waits until the files of all members are intact, and have the same rows. No client may write
/// meanwhile.
pub(super) fn check(cluster: &NemesisCluster) -> Result<()> {
    let file = |id| current_file(&cluster.directory.join(data(id)).join("state"));
    cluster.retry("intact and equal databases", || {
        compare(
            &cluster
                .members()
                .into_iter()
                .map(file)
                .collect::<Result<Vec<_>>>()?,
        )
    })
}

fn current_file(state: &Path) -> Result<PathBuf> {
    let mut files = fs::read_dir(state)?
        .flatten()
        .map(|entry| entry.path().join(Sqlite::FILE));
    files
        .find(|file| file.exists())
        .with_context(|| format!("{} has no database", state.display()))
}

fn compare(files: &[PathBuf]) -> Result<()> {
    let (first, others) = files.split_first().context("the cluster has no members")?;
    let expected = read(first)?;
    for other in others {
        let found = read(other)?;
        let differing = expected
            .keys()
            .chain(found.keys())
            .find(|it| expected.get(*it) != found.get(*it));
        ensure!(
            differing.is_none(),
            "{} and {} differ in {differing:?}",
            first.display(),
            other.display()
        );
    }
    Ok(())
}

/// Checks the integrity of a file, and returns its contents.
fn read(file: &Path) -> Result<Contents> {
    let database = Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    let integrity: String = database.query_row("PRAGMA integrity_check", [], |row| row.get(0))?;
    ensure!(integrity == "ok", "{}: {integrity}", file.display());
    let mut contents = Contents::new();
    for table in database
        .prepare(TABLES)?
        .query_map([], |row| row.get::<_, String>(0))?
    {
        let table = table?;
        let mut select =
            database.prepare(&format!("SELECT rowid, * FROM {table} ORDER BY rowid"))?;
        let columns = select.column_count();
        let values = |row: &Row<'_>| (0..columns).map(|column| row.get(column)).collect();
        contents.insert(
            table,
            select.query_map([], values)?.collect::<Result<_, _>>()?,
        );
    }
    Ok(contents)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_with_other_row_or_broken_index_is_rejected() -> Result<()> {
        let schema = "CREATE TABLE t (a, b); CREATE INDEX i ON t (a); INSERT INTO t VALUES (1, 2);";
        let broken_index = "PRAGMA writable_schema = ON;
            UPDATE sqlite_schema SET sql = 'CREATE INDEX i ON t (b)' WHERE name = 'i'";
        for (change, is_accepted) in [
            ("", true),
            ("UPDATE t SET b = 3", false),
            (broken_index, false),
        ] {
            let directory = tempfile::tempdir()?;
            let files = ["first", "second"].map(|name| directory.path().join(name));
            Connection::open(&files[0])?.execute_batch(schema)?;
            Connection::open(&files[1])?.execute_batch(&format!("{schema} {change}"))?;
            assert_eq!(compare(&files).is_ok(), is_accepted, "{change}");
        }
        Ok(())
    }
}
