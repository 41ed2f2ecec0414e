//! [`Replay`]: steps through the commands of a history, with the applier that a node uses.
//!
//! A history is a stopped directory, a backup or an archive.

mod cursor;
mod error;
mod rehearsal;
mod responses;
mod start;

use std::fmt;

use bytes::Bytes;
use quorate_consensus_api::{
    ApplyContext, ChangePosition, Failure, LogTime, Payload, StateMachine,
};
use quorate_replica::Applier;
use quorate_replica::internal::Trace;

use self::cursor::{Cursor, Stride};
pub use self::error::{FailedCommand, ReplayError};
pub use self::rehearsal::{Difference, Rehearsal, RehearsalReport};
pub use self::start::{ReplayStart, wait_for_history};
use crate::recovery::history::{HistoryError, HistoryInfo, Until, WallTimes};

/// A command that the cluster has applied, with its response.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Step<C, R> {
    /// The position of the command. A replay or a restore until this position excludes the command.
    pub position: ChangePosition,
    /// The log time at which the command was applied.
    pub time: LogTime,
    /// The wall time at which the command was proposed, as [`Until::Time`] means it.
    pub wall: LogTime,
    /// The command.
    pub command: C,
    /// The state machine's response.
    pub response: R,
}

type StepOf<S> = Step<<S as StateMachine>::Command, <S as StateMachine>::Response>;
type ErrorOf<S> = ReplayError<<S as StateMachine>::Command>;

/// A state machine that applies the commands of a stopped directory, a backup or an archive, which
/// it does not change. `quorate::offline::replay` opens it. All methods block.
///
/// The steps are the commands of a [change stream](crate::Node::changes): they omit the retries of
/// sessions, and include the commands of timers. The commands of
/// [`members_changed`](StateMachine::members_changed) are applied, but are no steps.
///
/// After an error the state may hold a part of a command, and the replay fails again at each call.
pub struct Replay<S: StateMachine> {
    applier: Applier<S>,
    info: HistoryInfo,
    cursor: Cursor,
    wall_times: WallTimes,
    /// The error that has ended the replay, and the command that has caused it.
    failed: Option<(HistoryError, Option<(ApplyContext, Bytes)>)>,
}

impl<S: StateMachine> Replay<S> {
    /// Applies the next command, and returns it. Returns `None` at the end. [`state`](Self::state)
    /// is then the state just after that command.
    ///
    /// Each command is a batch of its own, for [`apply_batch`](StateMachine::apply_batch) and for a
    /// database. [`steps_until`](Self::steps_until) is faster, and keeps each entry in one batch.
    ///
    /// # Errors
    /// [`ReplayError`] if the history cannot be read, or if the command fails or panics.
    pub fn step(&mut self) -> Result<Option<StepOf<S>>, ErrorOf<S>> {
        let mut step = None;
        while step.is_none() {
            let mut keep = |next| {
                step = Some(next);
                Ok::<_, ErrorOf<S>>(())
            };
            if !self.visit_next(Until::End, Stride::Command, &mut keep)? {
                break;
            }
        }
        Ok(step)
    }

    /// Applies the commands before `until`, and passes each of them to `visit`. Stops earlier at the
    /// end of the replay.
    ///
    /// # Errors
    /// As for [`step`](Self::step), after `visit` has got all earlier commands. Or the error of
    /// `visit`, after which the replay may have applied commands that `visit` did not get.
    pub fn steps_until<E: From<ErrorOf<S>>>(
        &mut self,
        until: impl Into<Until>,
        mut visit: impl FnMut(StepOf<S>) -> Result<(), E>,
    ) -> Result<(), E> {
        let until = self.wall_times.translate(until.into());
        let until = until.map_err(ErrorOf::<S>::from)?;
        while self.visit_next(until, Stride::Entries, &mut visit)? {}
        Ok(())
    }

    /// Applies the commands before `until` as fast as possible. Stops earlier at the end of the
    /// replay.
    ///
    /// # Errors
    /// As for [`step`](Self::step).
    pub fn skip_until(&mut self, until: impl Into<Until>) -> Result<(), ErrorOf<S>> {
        let until = self.wall_times.translate(until.into())?;
        while self.advance(until, Stride::Entries, &mut Trace::new(false))? {}
        Ok(())
    }

    /// Returns the state before [`position`](Self::position).
    pub const fn state(&self) -> &S {
        self.applier.machine()
    }

    /// Ends the replay, and returns its [`state`](Self::state).
    pub fn into_state(self) -> S {
        self.applier.into_machine()
    }

    /// Returns the first position that has not been applied.
    pub fn position(&self) -> ChangePosition {
        self.cursor.position()
    }

    /// Returns the description of the history.
    pub const fn info(&self) -> &HistoryInfo {
        &self.info
    }

    /// Advances the replay once, and passes the commands to `visit`. Returns false at `until`.
    fn visit_next<E: From<ErrorOf<S>>>(
        &mut self,
        until: Until,
        stride: Stride,
        visit: &mut impl FnMut(StepOf<S>) -> Result<(), E>,
    ) -> Result<bool, E> {
        let mut trace = Trace::new(true);
        let has_advanced = self.advance(until, stride, &mut trace);
        for (at, command, mut response) in trace.take_executed() {
            // The state machine has consumed the command that the applier decoded.
            let command = S::Command::decode(command)
                .map_err(|error| ErrorOf::<S>::from(Failure(error.to_string())))?;
            visit(Step {
                position: at.into(),
                time: at.time,
                wall: self.wall_times.wall_of(at.time),
                command,
                response: response.take(),
            })?;
        }
        Ok(has_advanced?)
    }

    fn advance(
        &mut self,
        until: Until,
        stride: Stride,
        trace: &mut Trace,
    ) -> Result<bool, ErrorOf<S>> {
        let (error, command) = match &self.failed {
            Some(failed) => failed,
            None => match self
                .cursor
                .advance(self.applier.erased_mut(), until, stride, trace)
            {
                Ok(has_advanced) => return Ok(has_advanced),
                Err(error) => &*self.failed.insert((error, trace.failed.take())),
            },
        };
        Err(ReplayError::new(error.clone(), command.clone()))
    }
}

impl<S: StateMachine> fmt::Debug for Replay<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replay")
            .field("position", &self.position())
            .finish_non_exhaustive()
    }
}
