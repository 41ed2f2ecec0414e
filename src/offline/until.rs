//! [`restore_until`]: bootstraps a new cluster with the state that a history had at a position or a
//! time.

use consensus_api::StateMachine;
use node::EngineKind;
use node::internal::{History, Until};

use crate::offline::database::DatabaseCopy;
use crate::offline::error::OfflineError;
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
    let _ = (history, until, engine, member, machine);
    todo!()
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
    let _ = (history, until, engine, member, database);
    todo!()
}
