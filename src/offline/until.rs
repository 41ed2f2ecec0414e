//! [`restore_until`]: bootstraps a new cluster with the state that a history had at a position or a
//! time.

use std::path::Path;

use quorate_consensus_api::{GroupId, NodeId, StateMachine};
use quorate_node::EngineKind;
use quorate_node::internal::{History, Until};

use crate::offline::database::DatabaseCopy;
use crate::offline::destination::Destination;
use crate::offline::error::OfflineError;
use crate::offline::group_destination::GroupDestination;
use crate::offline::new_member::NewMember;

/// Restores a past state into a data directory, for a program that has the state machine.
///
/// Creates the log of `member` with the state that `history` had at `until`, and returns `machine`
/// with that state. [`Loss`](super::Loss) says what is left out. `machine` must be in its initial
/// state. If the history [needs a database](super::Base::needs_database), open `machine` on a
/// **copy** of that database.
///
/// # Errors
/// [`OfflineError`] with the cause. The files of the log that were created are removed again.
pub async fn restore_until<S: StateMachine>(
    history: impl History + 'static,
    until: Until,
    engine: EngineKind,
    member: &NewMember,
    machine: S,
) -> Result<S, OfflineError> {
    let destination = Destination::begin(&member.directory, None)?;
    destination
        .restore(history, until, engine, member, machine)
        .await
}

/// Restores a past state into a data directory, for a tool that lacks the state machine.
///
/// Creates the log of `member` like [`restore_until`], but the member applies the entries at its
/// first start. Pass `database` if the history [needs it](super::Base::needs_database).
///
/// # Errors
/// [`OfflineError`] with the cause. The files that were created are removed again.
pub async fn restore_until_deferred(
    history: impl History + 'static,
    until: Until,
    engine: EngineKind,
    member: &NewMember,
    database: Option<&DatabaseCopy>,
) -> Result<(), OfflineError> {
    let destination = Destination::begin(&member.directory, database)?;
    destination
        .restore_deferred(history, until, engine, member)
        .await
}

/// Restores a past state into one group of a stopped host, and leaves its other groups unchanged.
///
/// Replaces the log of `group` in the data directory `host`, and bootstraps the group anew, like
/// [`restore_until_deferred`]. A copy of the old log stays in the subdirectory
/// `replaced-group-GROUP.N`. Call it for the host of each of the initial `members`, with the
/// same history. The group gets a new cluster ID, and refuses its old replicas. To restore from the
/// host's own log, open a copy of its directory as the history.
///
/// Never restore a group of partitions: their logs have no common position.
///
/// # Errors
/// [`OfflineError`] with the cause, such as a history of another group or cluster. The host then
/// has its old log, or refuses to start until the call is repeated.
pub async fn restore_group_until(
    history: impl History + 'static,
    until: Until,
    (host, group): (&Path, GroupId),
    members: &[NodeId],
    database: Option<&DatabaseCopy>,
) -> Result<(), OfflineError> {
    let destination = GroupDestination::new(host, group)?;
    destination.check_source(history.info())?;
    let restored = destination.restore(history, until, members, database);
    restored.await.map(drop)
}
