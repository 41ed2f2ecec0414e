//! [`ApplyPlacement`]: whether a state machine runs on the node's task or on a worker thread.

use std::time::{Duration, Instant};

use quorate_replica::ApplyOn;
use quorate_replica::internal::AnyMachine;

/// The place where a state machine runs.
///
/// Unless an option sets the placement, a nonblocking state machine runs on the node's task from
/// its first command. It moves to a thread permanently after a batch that takes longer than half a
/// heartbeat, or once [`may_block`](quorate_consensus_api::StateMachine::may_block) returns `true`.
#[derive(Debug)]
pub(crate) struct ApplyPlacement {
    on: ApplyOn,
    /// Longest time that a batch may take on the node's task. `None` if the placement is final.
    batch_time_max: Option<Duration>,
}

impl ApplyPlacement {
    /// Returns the initial placement of `machine`. `configured` is
    /// [`NodeConfig::apply_on`](crate::NodeConfig::apply_on).
    pub(crate) fn of(
        machine: &dyn AnyMachine,
        configured: Option<ApplyOn>,
        heartbeat: Duration,
    ) -> Self {
        match configured {
            Some(on) => Self::fixed(on),
            None if machine.applied().is_some() || machine.may_block() => {
                Self::fixed(ApplyOn::Thread)
            }
            None => Self {
                on: ApplyOn::Inline,
                batch_time_max: Some(heartbeat / 2),
            },
        }
    }

    const fn fixed(on: ApplyOn) -> Self {
        Self {
            on,
            batch_time_max: None,
        }
    }

    /// Returns where the next batch runs.
    pub(crate) const fn on(&self) -> ApplyOn {
        self.on
    }

    /// Returns the start time of a batch on the node's task, unless the placement is final.
    pub(crate) fn start_batch(&self) -> Option<Instant> {
        self.batch_time_max.map(|_| Instant::now())
    }

    /// Moves the state machine to a thread if the batch that began at `started` took too long.
    pub(crate) fn end_batch(&mut self, started: Option<Instant>) {
        let (Some(started), Some(time_max)) = (started, self.batch_time_max) else {
            return;
        };
        let time = started.elapsed();
        if time > time_max {
            tracing::info!(
                "the state machine took {time:?} on the node's task; it runs on a thread from now on"
            );
            *self = Self::fixed(ApplyOn::Thread);
        }
    }

    /// Moves the state machine to a thread if it reports that it may block.
    pub(crate) fn check_may_block(&mut self, machine: &dyn AnyMachine) {
        if self.batch_time_max.is_some() && machine.may_block() {
            tracing::info!(
                "the state machine reports that it may block; it runs on a thread from now on"
            );
            *self = Self::fixed(ApplyOn::Thread);
        }
    }
}
