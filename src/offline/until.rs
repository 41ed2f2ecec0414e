//! [`restore_until`]: bootstraps a new cluster with the state that a history had at a position or a
//! time.

use quorate_consensus_api::StateMachine;
use quorate_node::EngineKind;
use quorate_node::internal::{History, Until};

use crate::offline::destination::Destination;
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
    let destination = Destination::begin(&member.directory, None)?;
    destination
        .restore(history, until, engine, member, machine)
        .await
}
