//! Connects a [`Replica`] with its [`Applier`] at startup.

use consensus_api::{Engine, Failure, Index, StartError, StateMachine};

use crate::applier::Applier;
use crate::origin::initial_state::InitialState;
use crate::replica::Replica;
use crate::replica::members::joining::initial_state_error;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Connects this replica with the applier of its node. Call it before any other method, after the applier has restored the newest
    /// snapshot. `keeps_snapshots` says whether the node's storage supports snapshots.
    ///
    /// # Errors
    /// [`StartError`] if the snapshot or the state machine's data belongs to another cluster than the log, or if the only initial member
    /// cannot write its initial state.
    pub fn attach<S: StateMachine>(
        &mut self,
        applier: &mut Applier<S>,
        keeps_snapshots: bool,
    ) -> Result<(), StartError> {
        let node = self.identity().node;
        applier
            .share_origin(&self.shared_origin())
            .map_err(|Failure(problem)| StartError::Log { node, problem })?;
        applier.set_initial_members(self.committed_members());
        self.set_machine_version(applier.supported_version().machine);
        self.version_agreed(applier.cluster_version());
        let is_alone = self.engine().membership().voters() == [node];
        let has_given_state = applier.has_given_state() && !applier.has_stored_cluster_id();
        let given = match has_given_state.then(|| applier.given_state(keeps_snapshots)) {
            Some(Ok((state, checksum))) => {
                self.set_given_state(&state, checksum);
                Some(state)
            }
            Some(Err(failure)) if keeps_snapshots && is_alone && self.is_bootstrapping() => {
                return Err(StartError::Log { node, problem: initial_state_error(&failure.0) });
            }
            Some(Err(_)) => Some(InitialState::UNWRITABLE),
            None => None,
        };
        if self.is_bootstrapping() {
            self.bootstrap_with(given.or_else(|| (!is_alone).then(|| applier.restored_state())));
        } else if keeps_snapshots && given.is_none_or(|state| state.index > Index::ZERO) {
            self.guard_first_entry(applier.machine().applied().unwrap_or_default());
        }
        Ok(())
    }
}
