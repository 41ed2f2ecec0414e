//! The traits that make [`Sqlite`] a replicated state machine.

use quorate::disk::{ApplyBatch, DigestView, DiskError, DiskQueryable, DiskStateMachine, Export};
use quorate::machine::{LogTime, Member};
use quorate::outbox::Outbox;
use rusqlite::OptionalExtension;

use crate::database::{add_rows, copy};
use crate::guard::STRICT_SCHEMAS_VERSION;
use crate::{Command, Outcome, Sqlite, Statement};

impl DiskStateMachine for Sqlite {
    type Command = Command;
    type Response = Outcome;

    quorate::outbox::declare_outbox!();

    fn apply(&self, commands: ApplyBatch<'_, Self>) -> Result<(), DiskError> {
        let mut batch = self.begin()?;
        batch.set_version(commands.version())?;
        for record in commands.apply(|at, command| command.apply(&mut batch, at))? {
            batch
                .prepare_cached("REPLACE INTO quorate_records VALUES (?, ?)")?
                .execute(record)?;
        }
        batch.commit()
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, DiskError> {
        let sql = "SELECT value FROM quorate_records WHERE key = ?";
        self.read(|reader| reader.query_row(sql, [key], |row| row.get(0)).optional())
    }

    /// A checkpoint is not enough: it may sync nothing while a reader holds an old view. A commit
    /// with `synchronous = FULL` syncs the write-ahead log, including all earlier commits. That
    /// commit must change a page, so it increments a counter.
    fn flush(&self) -> Result<(), DiskError> {
        let writer = self.writer()?;
        // The kernel may report a failed write only to the sync of a running checkpoint.
        self.checkpointer()?.complete()?;
        Ok(writer.execute_batch(
            "PRAGMA synchronous = FULL;
             INSERT INTO quorate_records VALUES (-1, 0) ON CONFLICT DO UPDATE SET value = value + 1;
             PRAGMA synchronous = NORMAL",
        )?)
    }

    fn export(&self) -> Result<Export, DiskError> {
        let view = self.open_view()?;
        Ok(Export::cancellable(move |directory, cancellation| {
            copy(&view, directory, cancellation)
        }))
    }

    fn digest_view(&self) -> Result<DigestView, DiskError> {
        let view = self.open_view()?;
        Ok(DigestView::new(move |digest| add_rows(&view, digest)))
    }

    fn next_timer(&self) -> Result<Option<(LogTime, Command)>, DiskError> {
        self.earliest_timer()
    }

    fn machine_version(&self) -> u32 {
        STRICT_SCHEMAS_VERSION
    }

    fn members_changed(members: &[Member]) -> Option<Command> {
        Some(Command::Members(members.iter().map(Into::into).collect()))
    }

    fn is_internal_command(command: &Command) -> bool {
        !matches!(command, Command::Transaction(_))
    }
}

impl DiskQueryable for Sqlite {
    type Query = Vec<Statement>;
    type Answer = Outcome;

    fn query(&self, statements: Vec<Statement>) -> Outcome {
        self.select(&statements)
    }
}

impl Outbox<Command> for Sqlite {
    type Event = String;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, String)>, DiskError> {
        self.oldest_events(count_max)
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Delivered(sequence)
    }
}
