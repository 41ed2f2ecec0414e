//! The state that a node starts with: its newest snapshot, or the state that it bootstraps a cluster with.

use consensus_api::{
    Engine, Failure, Index, NodeId, SnapshotMark, SnapshotStorage, StartError, StateMachine,
};
use tokio::sync::watch;

use crate::applier::Applier;
use crate::applier::fallback_runtime::FallbackRuntime;
use crate::applier::worker::{restore, write_out};
use crate::origin::initial_state::InitialState;
use crate::replica::joining::unsaved;
use crate::replica::{ApplyWork, Replica};

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Connects this replica with the applier of its node, before any other call. The applier has restored the newest snapshot.
    /// `keeps_snapshots` says whether the node's storage can keep snapshots.
    ///
    /// # Errors
    /// [`StartError`] when the snapshot or the state machine's data belongs to another cluster than the log, or when the only initial member
    /// was given a state that it cannot write.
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
        self.set_machine_version(applier.runs().machine);
        self.version_agreed(applier.cluster_version());
        let is_alone = self.engine().membership().voters() == [node];
        let has_given_state = applier.has_given_state() && !applier.is_labeled();
        let given = match has_given_state.then(|| applier.given_state(keeps_snapshots)) {
            Some(Ok((state, checksum))) => {
                self.set_given_state(&state, checksum);
                Some(state)
            }
            Some(Err(failure)) if keeps_snapshots && is_alone && self.is_bootstrapping() => {
                return Err(StartError::Log { node, problem: unsaved(&failure.0) });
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

/// The only initial member waits for no answer, so its initial state is durable when its start returns.
pub(super) fn save_initial_state<S: StateMachine, E: Engine, P, R>(
    replica: &mut Replica<E, P, R>,
    applier: &mut Applier<S>,
    snapshots: &dyn SnapshotStorage,
    fallback: &FallbackRuntime,
) -> Result<(), StartError> {
    if !replica.is_saving_initial_state() {
        return Ok(());
    }
    for work in std::mem::take(&mut replica.work().apply) {
        if let ApplyWork::Bootstrapped(members) = work {
            applier.bootstrapped(members);
        }
    }
    let (_owner, owned) = watch::channel(());
    let saved =
        applier.snapshot().and_then(|point| Ok(fallback.within(|| write_out(point, snapshots, owned))??));
    replica.snapshot_taken(replica.now(), saved.map_err(|failure| failure.0));
    let node = replica.identity().node;
    replica.stopped().map_or(Ok(()), |cause| Err(StartError::Log { node, problem: cause.to_owned() }))
}

/// Restores the newest snapshot, if there is one.
pub(super) fn restore_newest<S: StateMachine>(
    applier: &mut Applier<S>,
    snapshots: &dyn SnapshotStorage,
    node: NodeId,
    fallback: &FallbackRuntime,
) -> Result<Option<SnapshotMark>, StartError> {
    let unanswered = |failure: Failure| StartError::Log { node, problem: failure.0 };
    let Some(newest) = fallback.wait(|| snapshots.latest()).map_err(unanswered)?? else { return Ok(None) };
    let mark = newest.mark().clone();
    let problem = |failure: Failure| StartError::Log {
        node,
        problem: format!("the snapshot of entry {} cannot be restored: {failure}", mark.index),
    };
    restore(applier, snapshots, &mark, fallback).map_err(problem)?;
    Ok(Some(mark))
}
