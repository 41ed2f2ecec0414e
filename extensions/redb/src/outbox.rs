//! The outbox of a [`Redb`]: the events of all keys, in the order of their sequence numbers.

use bytes::Bytes;
use quorate_consensus_api::Outbox;
use redb::ReadableTable;

use crate::Result;
use crate::command::{Command, Internal};
use crate::database::Redb;
use crate::format::{EVENTS, INDEX, ROWS, RowType, TYPES, Writer, index_of};
use crate::rows::decode;
use crate::state::State;

/// An event of the outbox, as the function that delivers it receives it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event<E> {
    /// The key that the event belongs to.
    pub key: Vec<u8>,
    /// The value that was passed to [`Rows::emit`](crate::Rows::emit).
    pub value: E,
}

impl<S: State> Outbox<Command<S::Command>> for Redb<S> {
    type Event = Event<S::Event>;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, Self::Event)>> {
        let view = self.view()?;
        let index = view.open_table(INDEX)?;
        let rows = view.open_table(ROWS)?;
        RowType::of::<S::Event, u64>().check(EVENTS, &view.open_table(TYPES)?, &rows)?;
        let events = index_of(&index, EVENTS)?.take(count_max).map(|entry| {
            let (entry, _) = entry?;
            let (table, sequence, key, id) = entry.value();
            let event = rows.get((table, key, id))?;
            let event = event.ok_or("the index of the outbox has an event without a row")?;
            let value = decode(EVENTS, key, Bytes::copy_from_slice(event.value()))?;
            let key = key.to_vec();
            Ok((sequence, Event { key, value }))
        });
        events.collect()
    }

    fn acknowledge(sequence: u64) -> Command<S::Command> {
        Command::internal(Internal::Acknowledge(sequence))
    }
}

/// Removes the events up to and including the sequence number `last`.
pub(crate) fn remove_upto(writer: &mut Writer<'_>, last: u64) -> Result<()> {
    let mut delivered = Vec::new();
    for entry in index_of(&writer.index, EVENTS)? {
        let (entry, _) = entry?;
        let (_, sequence, key, id) = entry.value();
        if sequence > last {
            break;
        }
        delivered.push((key.to_vec(), id.to_vec()));
    }
    for (key, id) in delivered {
        writer.remove((EVENTS, &key, &id))?;
    }
    Ok(())
}
