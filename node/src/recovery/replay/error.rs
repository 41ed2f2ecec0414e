//! [`ReplayError`]: the reason why a replay has ended early.

use std::fmt::{self, Debug};

use bytes::Bytes;
use quorate_consensus_api::internal::{Explain, Explanation};
use quorate_consensus_api::{ApplyContext, ChangePosition, Failure, LogTime, Payload};

use crate::recovery::history::HistoryError;

/// The reason why a [`Replay`](super::Replay) of commands of the type `C` has ended early. Its
/// `Display` output names the cause.
#[derive(Clone)]
#[non_exhaustive]
pub enum ReplayError<C> {
    /// The state machine has failed or panicked at a command.
    Command(Box<FailedCommand<C>>),
    /// The history or a record of responses cannot be used, or the state machine has failed outside
    /// a command of the log, for example in a migration.
    History(HistoryError),
}

/// A command that the state machine cannot apply.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct FailedCommand<C> {
    /// The position of the command. Replay until this position to inspect the state before it.
    pub position: ChangePosition,
    /// The log time of the command.
    pub time: LogTime,
    /// The command, or `None` if this program cannot decode it.
    pub command: Option<C>,
    /// The message with which a node stops at this command.
    pub cause: String,
}

impl<C: Payload> ReplayError<C> {
    /// Returns `error`, with the command that has caused it, if any.
    pub(super) fn new(error: HistoryError, command: Option<(ApplyContext, Bytes)>) -> Self {
        match (error, command) {
            (HistoryError::State(Failure(cause)), Some((at, command))) => {
                Self::Command(Box::new(FailedCommand {
                    position: at.into(),
                    time: at.time,
                    command: C::decode(command).ok(),
                    cause,
                }))
            }
            (error, _) => Self::History(error),
        }
    }
}

impl<C> From<HistoryError> for ReplayError<C> {
    fn from(error: HistoryError) -> Self {
        Self::History(error)
    }
}

impl<C> From<Failure> for ReplayError<C> {
    fn from(failure: Failure) -> Self {
        Self::History(failure.into())
    }
}

impl<C: Debug> Explain for ReplayError<C> {
    fn explain(&self) -> Explanation {
        let failed = match self {
            Self::Command(failed) => failed,
            Self::History(error) => return error.explain(),
        };
        let position = failed.position;
        Explanation::new(&failed.cause).with_context(match &failed.command {
            Some(command) => format!("the command at {position} is {command:?}"),
            None => format!("the command at {position}"),
        })
    }
}

impl<C: Debug> fmt::Display for ReplayError<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.explain(), f)
    }
}

/// A `main` that returns an error prints it with `Debug`.
impl<C: Debug> Debug for ReplayError<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl<C: Debug> std::error::Error for ReplayError<C> {}
