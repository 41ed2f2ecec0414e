//! [`Redb`] as a partition: the keys of its commands, its pages, its size and its middle.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_partitions::{DiskPartition, Key, KeyRange, Page, PartitionedOutbox};
use redb::ReadableTable;

use crate::Result;
use crate::command::{Command, Internal, Kind, PageRows};
use crate::database::Redb;
use crate::format::{Counters, Interval, ROWS, RowType, RowsByKey, StoredRow, TYPES, bytes_of};
use crate::outbox::Event;
use crate::state::State;

/// The bytes that the lengths of a row's four fields take in a page, at least.
const LENGTH_BYTES: u64 = 4;

impl<S: State> DiskPartition for Redb<S> {
    fn keys(command: &Self::Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        let (user, timers) = match command.kind() {
            Kind::User(command) => (Some(S::keys(command)), &[][..]),
            Kind::Internal(Internal::FireTimers(timers)) => (None, &timers[..]),
            Kind::Internal(_) => (None, &[][..]),
        };
        let user = user.into_iter().flatten().map(CommandKey::User);
        user.chain(timers.iter().map(|timer| CommandKey::Timer(&timer.key)))
    }

    fn query_keys(query: &S::Query) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        S::query_keys(query)
    }

    fn copy_range(
        &self,
        range: &KeyRange,
        bytes_max: usize,
    ) -> Result<Option<Page<Self::Command>>> {
        let view = self.view()?;
        let version = Counters::of(&view)?.version;
        let table = view.open_table(ROWS)?;
        let mut rest = RowsByKey::new(&table, &interval(range.clone()))?;
        let mut rows: Vec<StoredRow> = Vec::new();
        let mut bytes = 0;
        let mut next = None;
        while let Some(row) = rest.next_row()? {
            if bytes >= bytes_max as u64 && rows.last().is_some_and(|last| last.key != row.key) {
                next = Some(Key(row.key));
                break;
            }
            bytes += bytes_of(row.path(), &row.value) + LENGTH_BYTES;
            rows.push(row);
        }
        let stored_types = view.open_table(TYPES)?;
        let mut types = Vec::new();
        for name in BTreeSet::from_iter(rows.iter().map(|row| &row.table)) {
            let stored = stored_types.get(&name[..])?.ok_or("a table has no type")?;
            let [id, value] = <[_; 2]>::from(stored.value()).map(Bytes::copy_from_slice);
            types.push((name.clone(), RowType { id, value }));
        }
        Ok((!rows.is_empty()).then(|| Page {
            command: Command::internal(Internal::InsertPage(PageRows {
                version,
                rows,
                types,
            })),
            next,
        }))
    }

    fn delete_range(range: KeyRange) -> Self::Command {
        Command::internal(Internal::DeleteRange(interval(range)))
    }

    /// After an error, the host reads the pages itself, and reports their error.
    fn size_bytes(&self) -> Option<u64> {
        Some(Counters::of(&self.view().ok()?).ok()?.bytes)
    }

    fn split_key(&self) -> Option<Key> {
        self.middle().ok().flatten()
    }
}

impl<S: State> PartitionedOutbox<Command<S::Command>> for Redb<S> {
    fn event_key(event: &Event<S::Event>) -> impl AsRef<[u8]> {
        &event.key
    }
}

impl<S> Redb<S> {
    /// Returns the key that divides the rows most evenly, or `None` if there are not two keys.
    fn middle(&self) -> Result<Option<Key>> {
        let view = self.view()?;
        let half = Counters::of(&view)?.bytes / 2;
        let table = view.open_table(ROWS)?;
        let mut rows = RowsByKey::new(&table, &Interval::default())?;
        let mut bytes_below = 0;
        let mut previous = None;
        let mut best: Option<(u64, Key)> = None;
        while let Some(row) = rows.next_row()? {
            if previous.is_some_and(|previous| previous != row.key) {
                let distance = half.abs_diff(bytes_below);
                if best.as_ref().is_none_or(|(least, _)| distance < *least) {
                    best = Some((distance, Key(row.key.clone())));
                }
                if bytes_below >= half {
                    break;
                }
            }
            bytes_below += bytes_of(row.path(), &row.value);
            previous = Some(row.key);
        }
        Ok(best.map(|(_, key)| key))
    }
}

fn interval(KeyRange { start, end }: KeyRange) -> Interval {
    Interval {
        start: start.0,
        end: end.map(|end| end.0),
    }
}

/// A key of a user's command, or of a timer.
enum CommandKey<'a, K> {
    User(K),
    Timer(&'a [u8]),
}

impl<K: AsRef<[u8]>> AsRef<[u8]> for CommandKey<'_, K> {
    fn as_ref(&self) -> &[u8] {
        match self {
            Self::User(key) => key.as_ref(),
            Self::Timer(key) => key,
        }
    }
}
