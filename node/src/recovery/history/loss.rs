//! [`Loss`]: the part of a history that a restore leaves out.

use std::fmt;

use bytes::Bytes;
use quorate_consensus_api::{ChangePosition, Entry, EntryKind, Index, LogTime, SessionOp};
use quorate_replica::internal::{InternalRequest, RequestHeader, is_agreement};
use quorate_text::printable;

use crate::recovery::history::reach::Reach;
use crate::recovery::history::{History, HistoryError, Until, entries_until};

/// Size in bytes of the entries after the end at which the count stops.
const COUNTED_BYTES_MAX: usize = 16 << 20;

/// The part of a [`History`] that a restore leaves out. Its `Display` output is meant for
/// operators.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Loss {
    /// The first position that is left out. As an [`Until`], it gives the same state.
    pub from: ChangePosition,
    /// The number of entries that are left out, as a whole or in part.
    pub entries: u64,
    /// The number of commands that are left out, including those of timers and the retries of
    /// sessions.
    pub commands: u64,
    /// The wall times of the first and the last of these commands.
    pub times: Option<(LogTime, LogTime)>,
    /// The error that ended the count, if the history continues after a gap or after damage.
    pub unreadable: Option<HistoryError>,
    /// The wall time of the restored state.
    pub state_time: LogTime,
    /// The number of further entries that are left out. The other fields count only about 16 MiB of
    /// entries, so that the work does not depend on the length of the history.
    pub uncounted_entries: u64,
    /// The faults of the history that do not prevent the restore.
    pub warnings: Vec<String>,
    /// The highest index that the history knows to be committed.
    committed: Index,
    /// The kind of the item at `from`, if the operator has named that position.
    first: Option<Item>,
}

/// The kinds of items at a position.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Item {
    Command,
    SessionCommand,
    KeyedCommand,
    Timer,
    /// A change of the members, or of their labels.
    Members,
    Agreement,
    Other,
}

impl Loss {
    /// Reads `history`, and returns what a restore up to `until` leaves out. Blocks.
    ///
    /// # Errors
    /// [`HistoryError`] if the history does not reach `until`.
    pub fn of(history: &mut dyn History, until: Until) -> Result<Self, HistoryError> {
        let Reach {
            end: from,
            time: state_time,
            wall_times,
            ..
        } = Reach::of(history, until)?;
        let mut loss = Self {
            from,
            entries: 0,
            commands: 0,
            times: None,
            unreadable: None,
            state_time,
            uncounted_entries: 0,
            warnings: history.warnings(),
            committed: history.info().committed,
            first: None,
        };
        let last = history.info().last;
        let mut read_bytes = 0;
        for piece in entries_until(&mut *history, from.index.prev(), Until::End) {
            match piece {
                Ok(entries) => {
                    for entry in &entries {
                        read_bytes += entry.record_len();
                        loss.add(entry);
                    }
                }
                Err(error) => loss.unreadable = Some(error),
            }
            if read_bytes >= COUNTED_BYTES_MAX {
                let counted = from.index.prev().0.saturating_add(loss.entries);
                loss.uncounted_entries = last.0.saturating_sub(counted);
                break;
            }
        }
        let wall_of = |time| wall_times.wall_of(time);
        loss.times = loss
            .times
            .map(|(first, last)| (wall_of(first), wall_of(last)));
        loss.first = loss.first.filter(|_| until == Until::Position(from));
        Ok(loss)
    }

    /// Returns the index of the last entry that is kept, as a whole or in part.
    pub const fn last_kept(&self) -> Index {
        last_before(self.from)
    }

    fn add(&mut self, entry: &Entry) {
        let kept = if self.entries == 0 {
            self.from.offset
        } else {
            0
        };
        self.entries += 1;
        for item in items(entry).into_iter().skip(kept as usize) {
            self.first.get_or_insert(item);
            if matches!(
                item,
                Item::Command | Item::SessionCommand | Item::KeyedCommand | Item::Timer
            ) {
                self.commands += 1;
                let (_, last) = self.times.get_or_insert((entry.time, entry.time));
                *last = entry.time.max(*last);
            }
        }
    }
}

/// Returns the index of the last entry that has a part before `position`.
pub(crate) const fn last_before(position: ChangePosition) -> Index {
    if position.offset == 0 {
        position.index.prev()
    } else {
        position.index
    }
}

/// Returns the item at each offset of `entry`.
fn items(entry: &Entry) -> Vec<Item> {
    let commands = entry.commands().flatten();
    match entry.kind {
        _ if is_agreement(entry) => vec![Item::Agreement],
        EntryKind::Commands => commands.map(|_| Item::Command).collect(),
        EntryKind::Sessions => commands.map(session_item).collect(),
        EntryKind::Membership => vec![Item::Members],
        EntryKind::Noop | EntryKind::Digest => vec![Item::Other],
    }
}

fn session_item(mut request: Bytes) -> Item {
    let op = match RequestHeader::decode(&mut request) {
        Ok(RequestHeader::Session(op)) => op,
        Ok(RequestHeader::Keyed(..)) => return Item::KeyedCommand,
        Err(_) => return Item::Other,
    };
    match (InternalRequest::decode(op), op) {
        (Some(InternalRequest::Timer { .. }), _) => Item::Timer,
        (Some(InternalRequest::Announcement), _) => Item::Members,
        (None, SessionOp::Command { .. }) => Item::SessionCommand,
        _ => Item::Other,
    }
}

impl Item {
    /// Describes how an item of this kind can return in the restored cluster.
    const fn recurrence(self) -> Option<&'static str> {
        match self {
            Self::SessionCommand => Some(
                "a command in a session. Its client may retry it, and the new cluster would apply the retry: stop that client first",
            ),
            Self::KeyedCommand => Some(
                "a command with an idempotency key. Its client may retry it, and the new cluster would apply the retry: stop that client first",
            ),
            Self::Timer => Some(
                "the command of a timer. The timer fires again at the start: to prevent that, choose the position of the command that has set it",
            ),
            Self::Members => Some(
                "a change of the members or their labels. The new cluster calls `members_changed` again, with its own members",
            ),
            Self::Agreement => Some(
                "the agreement on a new version. Start the members with the program from before the upgrade, or they agree on it again",
            ),
            Self::Command | Self::Other => None,
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            from,
            entries,
            commands,
            ..
        } = self;
        write!(f, "If the state before position {from} is restored:")?;
        let time = Until::Time(self.state_time);
        write!(f, "\n* its newest entry is of {time}")?;
        f.write_str("\n* everything from there on is lost; this source ")?;
        match (commands, entries) {
            (_, 0) => f.write_str("ends there"),
            (1, 1) => f.write_str("has 1 command of it"),
            (1, _) => write!(f, "has 1 command of it, in {entries} entries"),
            (_, 1) => write!(f, "has {commands} commands of it, in 1 entry"),
            _ => write!(f, "has {commands} commands of it, in {entries} entries"),
        }?;
        if let Some((first, last)) = self.times {
            write!(
                f,
                ",\n  proposed from {} to {}",
                Until::Time(first),
                Until::Time(last)
            )?;
        }
        if self.uncounted_entries > 0 {
            let entries = self.uncounted_entries;
            write!(
                f,
                "\n* further entries that are lost, and were not read: {entries}"
            )?;
        }
        if let Some(error) = &self.unreadable {
            write!(f, "\n* more may follow: {}", printable(&error.to_string()))?;
        }
        if self.committed < self.last_kept() {
            write!(
                f,
                "\n* entries {} to {} take effect, though this member does not know them to be committed; prefer a member that does",
                self.committed.next(),
                self.last_kept()
            )?;
        }
        if let Some(recurrence) = self.first.and_then(Item::recurrence) {
            write!(f, "\n* position {from} is {recurrence}")?;
        }
        for warning in &self.warnings {
            write!(f, "\nWarning: {}", printable(warning))?;
        }
        Ok(())
    }
}
