//! Finds the timers that fire next, and fires them.
//!
//! The command names each timer with its key. So a partition applies it only while it serves these
//! keys, and no timer of a half that a split has sealed fires in both groups.

use bytes::Bytes;
use quorate_consensus_api::{ApplyContext, LogTime};
use redb::ReadTransaction;

use crate::Result;
use crate::command::TimerName;
use crate::format::{INDEX, TIMERS, index_of};
use crate::rows::{Rows, Scope, decode};
use crate::state::State;
use crate::table::RowId;

/// Maximum number of timers in one command. Only one such command is in flight at a time.
const TIMERS_MAX: usize = 64;
/// Maximum size of the names in one command, except for a single name.
const NAME_BYTES_MAX: usize = 4 << 10;
/// Maximum time between the first and the last timer of a command. The node asks for the command
/// after each batch, so sparse timers should cost few reads.
const SPREAD_MS_MAX: u64 = 100;

/// Returns the time of the earliest timer, and the timers that may be due together with it.
pub(crate) fn earliest(view: &ReadTransaction) -> Result<Option<(LogTime, Vec<TimerName>)>> {
    let index = view.open_table(INDEX)?;
    let mut first_due = None;
    let mut timers = Vec::new();
    let mut bytes = 0;
    for entry in index_of(&index, TIMERS)?.take(TIMERS_MAX) {
        let (entry, _) = entry?;
        let (_, due, key, id) = entry.value();
        bytes += key.len() + id.len();
        if first_due.is_some_and(|first| due - first > SPREAD_MS_MAX || bytes > NAME_BYTES_MAX) {
            break;
        }
        first_due.get_or_insert(due);
        timers.push(TimerName {
            key: Bytes::copy_from_slice(key),
            id: Bytes::copy_from_slice(id),
        });
    }
    Ok(first_due.map(|due| (LogTime(due), timers)))
}

/// Fires those of `timers` that are due. A command may have moved or cancelled any of them.
pub(crate) fn fire<S: State>(
    rows: &mut Rows<'_, S>,
    at: ApplyContext,
    timers: Vec<TimerName>,
) -> Result<()> {
    rows.check_type::<S::Timer, ()>(TIMERS)?;
    for TimerName { key, id } in timers {
        let rows = rows.within(Scope::of([&key], "a timer can use only its own key"));
        let path = (TIMERS, &key[..], &id[..]);
        if let Some(due) = rows.stored(path)?
            && u64::from_bytes(&due)? <= at.time.0
        {
            rows.writer()?.remove(path)?;
            S::on_timer(rows, at, &key, decode(TIMERS, &key, id)?)?;
        }
    }
    Ok(())
}
