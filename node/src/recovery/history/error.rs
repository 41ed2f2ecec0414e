//! [`HistoryError`]: the reason why a history cannot be read or replayed.

use std::fmt;

use quorate_consensus_api::internal::{Explain, Explanation};
use quorate_consensus_api::{ChangePosition, Failure, NodeId, StartError, StorageError};

use crate::recovery::backup::BackupError;

/// The reason why a [`History`](super::History) cannot be read or replayed. Its `Display` output
/// names the cause and the remedy.
#[derive(Clone)]
#[non_exhaustive]
pub enum HistoryError {
    /// The history does not hold the state at the requested end.
    Unreachable {
        /// The cause, such as "entry 17 is compacted" or "the file 0017.log is damaged".
        cause: String,
        /// The first and the last position of each range that can be reached, in ascending order.
        ranges: Vec<(ChangePosition, ChangePosition)>,
        /// What to do apart from choosing a position in `ranges`, if anything.
        remedy: Option<String>,
    },
    /// A backup cannot be read.
    Backup(BackupError),
    /// A log cannot be read or written, or the new cluster is invalid.
    Log(StartError),
    /// Another source cannot be read. The text has the cause and the remedy.
    Source(String),
    /// The state machine cannot restore the base, or cannot apply an entry.
    State(Failure),
}

impl HistoryError {
    /// Converts this error for the functions that return a [`StartError`] about the log of `node`.
    pub(crate) fn into_start_error(self, node: NodeId) -> StartError {
        match self {
            Self::Log(error) => error,
            error => StartError::Log {
                node,
                problem: error.to_string(),
            },
        }
    }
}

impl Explain for HistoryError {
    fn explain(&self) -> Explanation {
        match self {
            Self::Unreachable {
                cause,
                ranges,
                remedy,
            } => {
                let describe = |(first, last): &(ChangePosition, ChangePosition)| {
                    if first == last {
                        format!("the position {first}")
                    } else {
                        format!("a position from {first} to {last}")
                    }
                };
                let choices: Vec<_> = ranges.iter().map(describe).collect();
                let choice =
                    (!choices.is_empty()).then(|| format!("use {}", choices.join(", or ")));
                let remedies: Vec<_> = choice.into_iter().chain(remedy.clone()).collect();
                let mut explanation = Explanation::new(cause);
                explanation.remedy = (!remedies.is_empty()).then(|| remedies.join(", or "));
                explanation
            }
            Self::Backup(error) => error.explain(),
            Self::Log(error) => error.explain(),
            Self::Source(problem) | Self::State(Failure(problem)) => Explanation::new(problem),
        }
    }
}

impl From<BackupError> for HistoryError {
    fn from(error: BackupError) -> Self {
        Self::Backup(error)
    }
}

impl From<StartError> for HistoryError {
    fn from(error: StartError) -> Self {
        Self::Log(error)
    }
}

impl From<StorageError> for HistoryError {
    fn from(error: StorageError) -> Self {
        Self::Log(error.into())
    }
}

impl From<Failure> for HistoryError {
    fn from(failure: Failure) -> Self {
        Self::State(failure)
    }
}

impl fmt::Display for HistoryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.explain(), f)
    }
}

/// A `main` that returns an error prints it with `Debug`.
impl fmt::Debug for HistoryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for HistoryError {}
