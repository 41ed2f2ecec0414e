//! [`Partition`]: a state machine that holds some of the keys.

use consensus_api::Queryable;

/// A state machine of which each partition has one, with the keys of that partition.
///
/// What it promises, besides what every [`StateMachine`](consensus_api::StateMachine) does:
/// 1. **It names its keys.** A command or a query touches no key but those that [`keys`](Self::keys) and
///    [`query_keys`](Self::query_keys) name. They depend on nothing but their argument, in every version of the program.
/// 2. **A split loses nothing.** After [`split_off`](Self::split_off) each half answers for its keys as the whole would have.
/// 3. **Its state is in its snapshots.** [`applied`](consensus_api::StateMachine::applied) is `None`.
///
/// It is given only commands and queries whose keys all belong to its partition at that position of the log.
///
/// A half that was split off continues in another log: there [`ApplyContext::index`](consensus_api::ApplyContext::index) begins anew, and
/// the time may be a little behind. A state that needs numbers or times that never go back keeps the highest one itself.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be partitioned",
    note = "implement `Partition` for it: `keys`, `query_keys` and `split_off`"
)]
pub trait Partition: Queryable + Sized {
    /// The keys of a command: one, or several of the same partition.
    fn keys(command: &Self::Command) -> impl IntoIterator<Item = impl AsRef<[u8]>>;

    /// The keys of a query: one, or several of the same partition. A query for [`scan`](crate::Partitions::scan) needs none.
    fn query_keys(query: &Self::Query) -> impl IntoIterator<Item = impl AsRef<[u8]>>;

    /// Takes out all that belongs to the keys from `at` on, and copies what both halves need. The result travels to its new group as a
    /// snapshot, and is restored there. Never called for fixed partitions.
    #[must_use]
    fn split_off(&mut self, at: &[u8]) -> Self;
}
