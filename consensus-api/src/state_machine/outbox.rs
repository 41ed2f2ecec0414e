//! [`Outbox`]: a state with events for another system, and how a node finds these events.

use std::marker::PhantomData;
use std::ops::RangeInclusive;

use super::acknowledgement::is_acknowledgement;
use crate::{Failure, Payload};

/// Any error. It is the same type as `quorate::disk::DiskError`.
type ReadError = Box<dyn std::error::Error + Send + Sync>;

/// A state with a queue of events for another system, such as webhooks or mails. `C` is the state
/// machine's command.
///
/// A command adds an event to the queue, atomically with its other changes. `Node::deliver_outbox`
/// delivers the events. A state in memory can keep them in an `OutboxQueue`, and a database in a
/// table.
///
/// A state machine without [`snapshot_with_serde!`](crate::snapshot_with_serde) also needs
/// [`declare_outbox!`](crate::declare_outbox).
pub trait Outbox<C> {
    /// The type of the events.
    type Event: Send + 'static;

    /// Returns the `count_max` oldest events, or all events if there are fewer. Each has its
    /// sequence number. Sequence numbers begin at 1 or above, increase, and are never used again.
    ///
    /// The first start of a restored cluster reads all events once, before any migration. So read
    /// every older schema too, and return no events if the schema has no outbox yet.
    ///
    /// # Errors
    /// An error of the database. The deliverer logs it and retries. At the first start of a
    /// restored cluster, it stops the node.
    fn pending(&self, count_max: usize) -> Result<Vec<(u64, Self::Event)>, ReadError>;

    /// Returns the command that removes all events up to and including `sequence`. The command may
    /// find no such events.
    ///
    /// A node refuses the results of this function from its clients. It recognises a result that
    /// depends only on `sequence`, and holds that number unchanged. Declare any other result
    /// [internal](crate::StateMachine::is_internal_command). The node calls this function with
    /// arbitrary numbers.
    fn acknowledge(sequence: u64) -> C;
}

/// Returns the sequence numbers of the oldest and the newest event in the [`Outbox`] of `S`, or
/// `None` if the outbox is empty.
type PendingEvents<S> = fn(&S) -> Result<Option<RangeInclusive<u64>>, Failure>;

/// The functions by which a node uses the [`Outbox`] of the state `S` with the command `C`.
#[derive(Debug)]
pub struct OutboxHooks<S: ?Sized, C> {
    /// Returns the range of the sequence numbers in the outbox, or `None` if the outbox is empty.
    pub pending: PendingEvents<S>,
    /// Returns whether a command is a result of [`Outbox::acknowledge`].
    pub is_acknowledgement: fn(&C) -> bool,
}

/// Finds out whether the state `S` with the command `C` has an outbox. The inherent constant takes
/// precedence over that of [`WithoutOutbox`] if its bound holds.
#[derive(Debug)]
pub struct OutboxOf<S, C>(PhantomData<(S, C)>);

impl<S: Outbox<C>, C: Payload> OutboxOf<S, C> {
    /// The functions that use the outbox.
    pub const HOOKS: Option<OutboxHooks<S, C>> = Some(OutboxHooks {
        pending: pending_events::<S, C>,
        is_acknowledgement: |command| is_acknowledgement(command, S::acknowledge),
    });
}

/// The fallback of [`OutboxOf`].
pub trait WithoutOutbox<S, C> {
    /// `None`, because there is no outbox to read.
    const HOOKS: Option<OutboxHooks<S, C>> = None;
}

impl<S, C> WithoutOutbox<S, C> for OutboxOf<S, C> {}

fn pending_events<S: Outbox<C>, C>(state: &S) -> Result<Option<RangeInclusive<u64>>, Failure> {
    // A database may refuse `usize::MAX` as a limit, or allocate for the limit.
    let mut count_max = 256;
    loop {
        let events = state.pending(count_max);
        let events = events.map_err(|error| Failure::with_sources(&*error))?;
        if events.len() < count_max {
            let ends = events.first().zip(events.last());
            return Ok(ends.map(|((first, _), (last, _))| *first..=*last));
        }
        count_max = count_max.saturating_mul(4);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Events(RangeInclusive<u64>);

    impl Outbox<()> for Events {
        type Event = ();

        fn pending(&self, count_max: usize) -> Result<Vec<(u64, ())>, ReadError> {
            let events = self.0.clone().map(|sequence| (sequence, ()));
            Ok(events.take(count_max).collect())
        }

        fn acknowledge(_: u64) {}
    }

    #[test]
    fn outbox_of_any_length_gives_its_first_and_last_number() {
        let pending = <OutboxOf<Events, ()>>::HOOKS.unwrap().pending;
        for last in [5, 259, 260, 261, 5000] {
            assert_eq!(pending(&Events(5..=last)), Ok(Some(5..=last)));
        }
        assert_eq!(pending(&Events(RangeInclusive::new(5, 4))), Ok(None));
        assert!(<OutboxOf<u8, ()>>::HOOKS.is_none());
    }
}
