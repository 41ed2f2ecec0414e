//! [`Reminders`]: the domain logic. All state belongs to a user, so it also runs as partitions.

use quorate::ApplyContext;
use quorate::machine::LogTime;
use quorate_redb::{Result, Rows, State, Table};
use serde::{Deserialize, Serialize};

/// The waiting reminders of each user, by their IDs.
const WAITING: Table<Reminder, u64> = Table::new("waiting");
/// The last ID of each user.
const LAST_IDS: Table<u64> = Table::new("last");

/// Maximum number of reminders in the answer to a query.
const LISTED_MAX: usize = 1000;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Adds a reminder. The response is its ID.
    Add {
        after_ms: u64,
        text: String,
        #[serde(default)]
        user: String,
    },
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Reminder {
    id: u64,
    due_ms: u64,
    text: String,
}

pub(crate) struct Reminders;

impl State for Reminders {
    type Command = Command;
    type Response = u64;
    /// A user. The default user has the empty name.
    type Query = Option<String>;
    /// The oldest waiting reminders of the user.
    type Answer = Vec<Reminder>;
    /// The ID of a reminder.
    type Timer = u64;
    /// The text of a reminder that is due.
    type Event = String;

    const INTERNAL_RESPONSE: u64 = 0;

    fn keys(Command::Add { user, .. }: &Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [user]
    }

    fn query_keys(user: &Option<String>) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [user.as_deref().unwrap_or_default()]
    }

    fn apply(rows: &mut Rows<'_, Self>, at: ApplyContext, command: Command) -> Result<u64> {
        let Command::Add {
            after_ms,
            text,
            user,
        } = command;
        let id = rows.get(LAST_IDS, &user)?.unwrap_or(0) + 1;
        let due_ms = at.time.0.saturating_add(after_ms);
        rows.put(LAST_IDS, &user, &id)?;
        rows.put(WAITING, (&user, id), &Reminder { id, due_ms, text })?;
        rows.set_timer(&user, &id, LogTime(due_ms))?;
        Ok(id)
    }

    fn on_timer(rows: &mut Rows<'_, Self>, _: ApplyContext, user: &[u8], id: u64) -> Result<()> {
        match rows.remove(WAITING, (user, id))? {
            Some(reminder) => rows.emit(user, &reminder.text),
            None => Ok(()),
        }
    }

    fn query(rows: &Rows<'_, Self>, user: Option<String>) -> Result<Vec<Reminder>> {
        let waiting = rows.list(WAITING, user.unwrap_or_default(), ..)?;
        waiting.take(LISTED_MAX).map(|row| Ok(row?.value)).collect()
    }
}
