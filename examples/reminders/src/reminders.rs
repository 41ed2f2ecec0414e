//! [`Reminders`]: the domain logic. All state belongs to a user, so it also runs as partitions.

mod earlier;

use quorate::ApplyContext;
use quorate::machine::LogTime;
use quorate_redb::{EarlierDatabase, Result, Rows, State, Table};
use serde::{Deserialize, Serialize};

/// The waiting reminders of each user, by their IDs.
const WAITING: Table<Reminder, u64> = Table::new("waiting");
/// The last ID of each user.
const LAST_IDS: Table<u64> = Table::new("last");

/// Maximum number of reminders in the answer to a query.
const LISTED_MAX: usize = 1000;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    /// The `Add` of release 0.1.3. Logs and archives have this variant and the next two.
    EarlierAdd {
        after_ms: u64,
        text: String,
    },
    Release,
    Delivered(u64),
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
    type Response = Option<u64>;
    /// A user. The default user has the empty name.
    type Query = Option<String>;
    /// The oldest waiting reminders of the user.
    type Answer = Vec<Reminder>;
    /// The ID of a reminder.
    type Timer = u64;
    /// The text of a reminder that is due.
    type Event = String;

    const INTERNAL_RESPONSE: Option<u64> = None;
    const EARLIER_DATABASE: Option<EarlierDatabase<Self>> = Some(earlier::DATABASE);

    fn keys(command: &Command) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        match command {
            Command::Add { user, .. } => [user.as_str()],
            _ => [earlier::USER],
        }
    }

    fn query_keys(user: &Option<String>) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [user.as_deref().unwrap_or_default()]
    }

    fn is_internal_command(command: &Command) -> bool {
        matches!(command, Command::Release | Command::Delivered(_))
    }

    fn apply(rows: &mut Rows<'_, Self>, at: ApplyContext, command: Command) -> Result<Option<u64>> {
        let (user, after_ms, text) = match command {
            Command::Add {
                after_ms,
                text,
                user,
            } => (user, after_ms, text),
            Command::EarlierAdd { after_ms, text } => (earlier::USER.to_owned(), after_ms, text),
            Command::Release => return earlier::release(rows, at).map(|()| None),
            Command::Delivered(last) => {
                return rows.remove_events(earlier::USER, last).map(|()| None);
            }
        };
        let id = rows.get(LAST_IDS, &user)?.unwrap_or(0) + 1;
        let due_ms = at.time.0.saturating_add(after_ms);
        rows.put(LAST_IDS, &user, &id)?;
        rows.put(WAITING, (&user, id), &Reminder { id, due_ms, text })?;
        rows.set_timer(&user, &id, LogTime(due_ms))?;
        Ok(Some(id))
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
