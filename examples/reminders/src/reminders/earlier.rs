//! The database and the timer command of release 0.1.3, which had no users. A new service needs
//! none of this.

use quorate::ApplyContext;
use quorate::machine::LogTime;
use quorate_redb::{EarlierDatabase, Result, Rows, State};
use redb::{ReadTransaction, ReadableTable, TableDefinition};

use super::{LAST_IDS, Reminder, Reminders, WAITING};

/// The user who gets the reminders of that release.
pub(super) const USER: &str = "";

/// The text of each waiting reminder, by its due time and its ID.
const OLD_WAITING: TableDefinition<(u64, u64), &str> = TableDefinition::new("waiting");
/// The text of each reminder that is due, by its sequence number.
const OLD_OUTBOX: TableDefinition<u64, &str> = TableDefinition::new("outbox");
/// The last number of each sequence.
const OLD_SEQUENCES: TableDefinition<&str, u64> = TableDefinition::new("sequences");

pub(super) const DATABASE: EarlierDatabase<Reminders> = EarlierDatabase {
    file: "reminders.redb",
    records: "records",
    convert,
};

fn convert(old: &ReadTransaction, rows: &mut Rows<'_, Reminders>) -> Result<u32> {
    for row in old.open_table(OLD_WAITING)?.iter()? {
        let (key, text) = row?;
        let (due_ms, id) = key.value();
        let text = text.value().to_owned();
        rows.put(WAITING, (USER, id), &Reminder { id, due_ms, text })?;
        rows.set_timer(USER, &id, LogTime(due_ms))?;
    }
    for row in old.open_table(OLD_OUTBOX)?.iter()? {
        let (sequence, text) = row?;
        rows.continue_events_after(sequence.value().saturating_sub(1))?;
        rows.emit(USER, &text.value().to_owned())?;
    }
    let sequences = old.open_table(OLD_SEQUENCES)?;
    if let Some(last) = sequences.get("event")? {
        rows.continue_events_after(last.value())?;
    }
    if let Some(last) = sequences.get("id")? {
        rows.put(LAST_IDS, USER, &last.value())?;
    }
    Ok(0)
}

/// Moves the earliest reminder to the outbox, if it is due.
pub(super) fn release(rows: &mut Rows<'_, Reminders>, at: ApplyContext) -> Result<()> {
    let mut earliest = None;
    for row in rows.list(WAITING, USER, ..)? {
        let Reminder { id, due_ms, .. } = row?.value;
        if due_ms <= at.time.0 && earliest.is_none_or(|earliest| (due_ms, id) < earliest) {
            earliest = Some((due_ms, id));
        }
    }
    let Some((_, id)) = earliest else {
        return Ok(());
    };
    rows.cancel_timer(USER, &id)?;
    Reminders::on_timer(rows, at, USER.as_bytes(), id)
}

#[cfg(test)]
mod tests {
    use quorate::StateMachine;
    use quorate::disk::{DiskStateMachine, OnDisk};
    use quorate::machine::{Index, Payload};
    use quorate::outbox::Outbox;
    use quorate_redb::{Command, Redb};
    use tempfile::TempDir;

    use super::*;

    /// Opens a database of release 0.1.3 with these rows, and these last numbers of IDs and events.
    fn open(
        waiting: &[((u64, u64), &str)],
        outbox: &[(u64, &str)],
        [id, event]: [u64; 2],
    ) -> Result<(OnDisk<Redb<Reminders>>, TempDir)> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("db-1");
        std::fs::create_dir(&path)?;
        let database = redb::Database::create(path.join("reminders.redb"))?;
        let tables = database.begin_write()?;
        tables.open_table(OLD_WAITING)?;
        tables.open_table(OLD_OUTBOX)?;
        for (key, text) in waiting {
            tables.open_table(OLD_WAITING)?.insert(key, text)?;
        }
        for (sequence, text) in outbox {
            tables.open_table(OLD_OUTBOX)?.insert(sequence, text)?;
        }
        tables.open_table(OLD_SEQUENCES)?.insert("id", id)?;
        tables.open_table(OLD_SEQUENCES)?.insert("event", event)?;
        let records = TableDefinition::<u32, &[u8]>::new("records");
        tables.open_table(records)?.insert(0, &[1][..])?;
        tables.commit()?;
        drop(database);
        Ok((OnDisk::open(&directory, Redb::open)?, directory))
    }

    /// Applies commands in the encoding of release 0.1.3, at the log time 20.
    fn replay(state: &OnDisk<Redb<Reminders>>, log: &[&'static [u8]]) -> Result<()> {
        let at = ApplyContext {
            index: Index::ZERO,
            offset: 0,
            time: LogTime(20),
        };
        let database = state.database().ok_or("no database")?;
        for bytes in log {
            let mut command = Some(Command::decode((*bytes).into())?);
            database.commit(0, &mut |execute| {
                command.take().map(|it| execute(at, it)).transpose()?;
                Ok(Vec::new())
            })?;
        }
        Ok(())
    }

    #[test]
    fn members_that_convert_at_different_positions_have_same_state() -> Result<()> {
        let waiting = [((15, 3), "c"), ((10, 4), "d"), ((99, 5), "e")];
        let (behind, _directory) = open(&waiting, &[(1, "a"), (2, "b")], [5, 2])?;
        // Add { after_ms: 7, text: "f" }, Release, Delivered(1)
        replay(&behind, &[b"\x00\x07\x01f", b"\x01", b"\x02\x01"])?;
        let waiting = [((15, 3), "c"), ((27, 6), "f"), ((99, 5), "e")];
        let (ahead, _directory) = open(&waiting, &[(2, "b"), (3, "d")], [6, 3])?;
        let digest = |state: &Redb<Reminders>| state.digest_view()?.digest();
        assert_eq!(digest(&behind)?, digest(&ahead)?);

        // Delivered(3), and Release for a reminder that is due and for one that is not
        replay(&behind, &[b"\x02\x03", b"\x01", b"\x01"])?;
        let (emptied, _directory) = open(&waiting, &[], [6, 3])?;
        replay(&emptied, &[b"\x01"])?;
        assert_eq!(digest(&behind)?, digest(&emptied)?);
        let events = emptied.pending(9)?.into_iter();
        assert!(events.map(|(n, it)| (n, it.value)).eq([(4, "c".into())]));
        Ok(())
    }
}
