//! Connects a [`Replica`] with its [`Applier`] at startup.
//!
//! The *applier* owns the state machine, and applies committed entries to it. The *origin* is the
//! cluster ID, with the digest of the cluster's initial state.

use quorate_consensus_api::{Engine, Failure, Index, StartError, StateMachine};

use crate::applier::{AnyApplier, Applier};
use crate::members::joining::initial_state_error;
use crate::origin::initial_state::InitialState;
use crate::replica::Replica;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Connects this replica with the applier of its node. Call it before any other method, after
    /// the applier has restored the newest snapshot. `keeps_snapshots` says whether the node's
    /// storage supports snapshots.
    ///
    /// # Errors
    /// [`StartError`] if the snapshot or the state machine's data belongs to another cluster than
    /// the log, or if the only initial member cannot write its initial state.
    pub fn attach<S: StateMachine>(
        &mut self,
        applier: &mut Applier<S>,
        keeps_snapshots: bool,
    ) -> Result<(), StartError> {
        self.attach_erased(applier.erased_mut(), keeps_snapshots)
    }

    /// Connects this replica with an applier like [`attach`](Self::attach).
    pub fn attach_erased(
        &mut self,
        applier: &mut AnyApplier,
        keeps_snapshots: bool,
    ) -> Result<(), StartError> {
        let node = self.identity().node;
        applier
            .share_origin(&self.shared_origin())
            .map_err(|Failure(problem)| StartError::Log { node, problem })?;
        applier.set_initial_members(self.committed_members());
        self.set_machine_version(applier.supported_version().machine);
        self.version_agreed(applier.cluster_version());
        let is_only_voter = self.engine().membership().voters() == [node];
        // The state that was passed to the builder needs a digest only if no snapshot, entry or
        // earlier start has replaced or checked it.
        let has_initial_state = applier.has_initial_state() && !applier.has_stored_cluster_id();
        let initial = if has_initial_state {
            match applier.initial_state(keeps_snapshots) {
                Ok(state) => {
                    self.members.before_log.set_initial(&state);
                    Some(state)
                }
                // The only voter has to save the state as a snapshot during this start, so report
                // the failure now.
                Err(Failure(cause))
                    if keeps_snapshots && is_only_voter && self.is_bootstrapping() =>
                {
                    return Err(StartError::Log {
                        node,
                        problem: initial_state_error(&cause),
                    });
                }
                Err(_) => Some(InitialState::UNWRITABLE),
            }
        } else {
            None
        };
        if self.is_bootstrapping() {
            self.members.versions.is_cluster_new = has_initial_state;
            // Initial members compare their states, also a state that was restored from a backup.
            // The only voter compares nothing.
            if initial.is_none() && !is_only_voter {
                self.bootstrap_with(Some(applier.restored_state()));
            } else {
                self.bootstrap_with(initial);
            }
        } else if keeps_snapshots && initial.is_none_or(|state| state.index > Index::ZERO) {
            // The state may hold data that no entry contains, so a new member may need a snapshot
            // instead of entry 1.
            self.guard_first_entry(applier.machine().applied().unwrap_or_default());
        }
        Ok(())
    }
}
