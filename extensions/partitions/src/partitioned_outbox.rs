//! [`PartitionedOutbox`]: an outbox whose events belong to keys.

use quorate_consensus_api::Outbox;
use quorate_node::{DiskStateMachine, OnDisk};

/// An [`Outbox`] whose events each belong to a key, so that
/// [`deliver_outbox`](crate::Partitions::deliver_outbox) can deliver them.
/// `C` is the state machine's command.
///
/// An implementation must guarantee the following, in addition to the contract of [`Outbox`]:
/// 1. **Declared keys.** A command adds only events whose keys are among its own keys. The command
///    of [`Outbox::acknowledge`] needs no key, and changes nothing but the outbox.
/// 2. **Stable numbers.** An event keeps its sequence number in a split and in a restore. The
///    numbers in an outbox may have gaps, and different partitions use the same numbers.
/// 3. **In memory,** [`split_off`](crate::Partition::split_off) gives the upper half a clone of the
///    [`OutboxQueue`](quorate_node::OutboxQueue). Each half then delivers only the events of its
///    own keys, and acknowledges the others. A split that changes the pending events is abandoned.
/// 4. **On disk,** events are state of their keys. A [page](crate::Page) carries the pending events
///    of its keys with their numbers, also for a key that has no other state, and the command of
///    [`delete_range`](crate::DiskPartition::delete_range) deletes them. A split or a backup whose
///    pages lack the oldest or the newest event fails.
/// 5. **Rising numbers.** A new event has a higher number than every event that the state has ever
///    held. So a database raises its counter to the highest number in each page that it applies,
///    and never lowers the counter. A page need not carry the counter itself. The delivery stops at
///    an event whose number is too low.
#[diagnostic::on_unimplemented(
    message = "the events of `{Self}` have no keys",
    note = "implement `PartitionedOutbox` for it: `event_key`"
)]
pub trait PartitionedOutbox<C>: Outbox<C> {
    /// Returns the key that `event` belongs to. It depends only on `event`, in every version of the
    /// program.
    fn event_key(event: &Self::Event) -> impl AsRef<[u8]>;
}

impl<D> PartitionedOutbox<D::Command> for OnDisk<D>
where
    D: DiskStateMachine + PartitionedOutbox<D::Command>,
{
    fn event_key(event: &D::Event) -> impl AsRef<[u8]> {
        D::event_key(event)
    }
}
