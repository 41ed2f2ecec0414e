//! [`Entries`]: reads the log of a stopped node, of an archive, or of a running member.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use quorate::StartError;
use quorate::client::ClientSchema;
use quorate::internal::{CommandCheck, EntryReader, WallTimes, open_entries, select_replay};
use quorate::machine::{Index, LogTime};
use quorate::offline::{History, HistoryError, Until};
use quorate::storage::{Entry, StorageError};
use quorate_cli::internal::Options;
use quorate_program::{Explain, Explanation};
use tokio::runtime::Runtime;

/// Interval of the reads while a running member has no further entry.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A blocking reader of consecutive entries.
pub(super) struct Entries<'a> {
    source: Source<'a>,
    /// The next entry to read.
    pub(super) next: Index,
    /// The log time before the first entry, if it is known.
    pub(super) time_before: Option<LogTime>,
    /// The wall times of the entries that were read, and for a stored log of all entries.
    pub(super) wall_times: WallTimes,
    /// The last entry to read, or `None` to wait for further entries.
    last: Option<Index>,
}

enum Source<'a> {
    Stored(Box<dyn History>, Box<CommandCheck>),
    Running(EntryReader, &'a Runtime),
}

impl<'a> Entries<'a> {
    /// Opens the directory of a stopped node or of an archive.
    pub(super) fn stored(
        path: &Path,
        from: Option<Until>,
        until: Option<Until>,
        mut check: CommandCheck,
    ) -> Result<Self, Explanation> {
        let opened = open_entries(&select_replay(path, from, until), &mut check);
        let stored = opened.map_err(|error| match error {
            HistoryError::Log(StartError::Storage(StorageError::Locked { .. })) => error
                .explain()
                .with_remedy("for a running member, leave out the directory, and use --endpoint"),
            error => error.explain(),
        })?;
        Ok(Self {
            next: stored.first,
            time_before: stored.time_before,
            wall_times: stored.wall_times,
            last: Some(stored.history.info().last),
            source: Source::Stored(stored.history, Box::new(check)),
        })
    }

    /// Connects to the first member of `--endpoint` that responds.
    pub(super) fn running(
        runtime: &'a Runtime,
        options: &Options,
        follows: bool,
        schema: ClientSchema,
    ) -> Result<Self, Explanation> {
        let admin = options.admin(&options.endpoints()?, &options.read_credentials()?);
        let mut reader = EntryReader::new(admin);
        runtime.block_on(reader.check_schema(schema))?;
        let (first, applied) = runtime.block_on(reader.bounds())?;
        Ok(Self {
            source: Source::Running(reader, runtime),
            next: first,
            time_before: None,
            wall_times: WallTimes::default(),
            last: (!follows).then_some(applied),
        })
    }

    /// Returns whether the source knows that the entry `index` is committed.
    pub(super) fn is_committed(&self, index: Index) -> bool {
        match &self.source {
            Source::Stored(history, _) => index <= history.info().committed,
            Source::Running(..) => true,
        }
    }

    /// Returns the next entries, or no entries at the end.
    pub(super) fn read(&mut self) -> Result<Vec<Entry>, Explanation> {
        if self.last.is_some_and(|last| self.next > last) {
            return Ok(Vec::new());
        }
        let entries = match &mut self.source {
            Source::Stored(history, check) => {
                let entries = history.entries(self.next)?;
                let checked = entries
                    .iter()
                    .try_for_each(|entry| check.check_entry(entry));
                checked.map_err(|cause| cause.to_string())?;
                entries
            }
            Source::Running(reader, runtime) => {
                let entries = wait_for_entries(reader, runtime, self.next)?;
                for entry in &entries {
                    self.wall_times.observe(entry);
                }
                entries
            }
        };
        self.next = entries.last().map_or(self.next, |last| last.index.next());
        Ok(entries)
    }
}

fn wait_for_entries(
    reader: &mut EntryReader,
    runtime: &Runtime,
    first: Index,
) -> Result<Vec<Entry>, Explanation> {
    loop {
        let read = runtime.block_on(reader.read(first)).map_err(|causes| {
            Explanation::new(causes).with_remedy(format!("continue later with --from {first}"))
        })?;
        let Some(entries) = read else {
            let cause = format!("the member has compacted entry {first} before it was read");
            return Err(Explanation::new(cause).with_remedy("try again, or list an archive"));
        };
        if !entries.is_empty() {
            return Ok(entries);
        }
        sleep(POLL_INTERVAL);
    }
}
