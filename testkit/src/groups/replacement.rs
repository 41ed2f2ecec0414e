//! [`Replacement`]: an operator removes a replica with its log, and adds a new replica. Any step
//! may fail or have an unknown outcome, so each attempt first reads the membership.

use std::time::Duration;

use quorate_consensus_api::{Engine, Error, GroupId, NodeId, StoreId};

use super::clients::no_replica_error;
use super::service::Service;
use super::state::{ClusterState, Placement};
use crate::hosts::{Simulation, Task};
use crate::shared::Shared;

/// Timeout of one attempt. The next attempt goes to another member.
const STEP_TIME_MAX: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_millis(200);

/// The replacement to perform.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplacementGoal {
    pub(super) group: GroupId,
    pub(super) old: NodeId,
    /// The log id that the membership records for `old`.
    pub(super) store: StoreId,
    pub(super) new: NodeId,
}

/// A stage in the replacement of a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// The old replica's log is removed without a membership change. The replica restarts with its
    /// earlier settings.
    Lose,
    /// The old replica is removed from the membership.
    Leave,
    /// The old replica's host removes the log.
    Wipe,
    /// The new replica becomes a learner, and then a voter.
    Join,
    Done,
}

/// An operator's replacement of a replica, while it is in progress.
pub(super) struct Replacement {
    goal: ReplacementGoal,
    pub(super) step: Step,
    /// The current attempt. It returns whether the step is complete.
    task: Option<Task<bool>>,
    attempts: usize,
    /// The old replica's settings from before its log was lost.
    placement: Option<Placement>,
}

impl Replacement {
    pub(super) const fn new(goal: ReplacementGoal, step: Step) -> Self {
        Self {
            goal,
            step,
            task: None,
            attempts: 0,
            placement: None,
        }
    }

    /// Starts the next attempt, unless an attempt is in progress.
    pub(super) fn proceed<E: Engine>(
        &mut self,
        simulation: &mut Simulation<Service<E>>,
        state: &Shared<ClusterState>,
    ) {
        if self.step == Step::Done || self.task.as_ref().is_some_and(|task| !task.is_over()) {
            return;
        }
        let goal = self.goal;
        let mut state = state.lock();
        if self.task.take().and_then(|task| task.take()) == Some(true) {
            simulation.log(format_args!("{goal:?}: {:?} is done", self.step));
            self.complete_step(&mut state);
        }
        let group = state.group(goal.group);
        let step = self.step;
        group.is_changing = step != Step::Done;
        self.attempts += 1;
        let node = match step {
            Step::Done => return,
            Step::Lose | Step::Wipe => {
                self.placement = group.placements.remove(&goal.old).or(self.placement);
                goal.old
            }
            Step::Leave | Step::Join => {
                let others = group
                    .placements
                    .keys()
                    .filter(|node| ![goal.old, goal.new].contains(node));
                let others: Vec<NodeId> = others.copied().collect();
                others[self.attempts % others.len()]
            }
        };
        self.task = Some(simulation.spawn(node, move |service, process| async move {
            let done = process
                .timeout(STEP_TIME_MAX, service.attempt(goal, step))
                .await;
            if let Some(Err(error)) = &done {
                process.log(format_args!("{goal:?}: {step:?} fails: {error}"));
                process.sleep(RETRY).await;
            }
            done == Some(Ok(true))
        }));
    }

    fn complete_step(&mut self, state: &mut ClusterState) {
        let ReplacementGoal {
            group, old, new, ..
        } = self.goal;
        self.step = match self.step {
            Step::Lose => {
                state.findings.count("logs lost");
                state
                    .group(group)
                    .placements
                    .extend(self.placement.map(|placement| (old, placement)));
                Step::Leave
            }
            Step::Leave => Step::Wipe,
            Step::Wipe => {
                state.group(group).placements.insert(
                    new,
                    Placement {
                        joins: true,
                        ..Placement::default()
                    },
                );
                Step::Join
            }
            Step::Join | Step::Done => {
                state.findings.count("replicas replaced");
                Step::Done
            }
        };
    }
}

impl<E: Engine> Service<E> {
    /// Returns whether the step is complete.
    async fn attempt(
        &self,
        ReplacementGoal {
            group,
            old,
            store,
            new,
        }: ReplacementGoal,
        step: Step,
    ) -> Result<bool, Error> {
        if matches!(step, Step::Lose | Step::Wipe) {
            return self.remove(group).await.map(|()| true);
        }
        let replica = self.replica(group).ok_or_else(no_replica_error)?;
        let members = replica.members().await?;
        if members.contains(old) && members.store(old) == Some(store) {
            replica.remove(old).await?;
        } else if step == Step::Join && !members.contains(new) {
            replica.add_learner(new, "").await?;
        } else if step == Step::Join && !members.is_voter(new) {
            replica.promote(new).await?;
        } else {
            // A membership is visible before it is committed. A later committed write proves that
            // it is committed.
            self.write(group, 0).await?;
            return Ok(!members.is_joint() && replica.members().await? == members);
        }
        Ok(false)
    }

    /// Stops a replica and removes its log.
    pub(super) async fn remove(&self, group: GroupId) -> Result<(), Error> {
        // Keep the handle until the removal ends, so that the host stops the replica, and not the
        // drop of the handle.
        let _replica = self.release(group);
        self.host().remove(group).await
    }
}
