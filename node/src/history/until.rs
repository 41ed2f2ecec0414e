//! [`Until`]: the point at which a replay or a restore ends.
//!
//! *Log time* is the timestamp of entries, which is equal on all nodes.

use std::fmt;
use std::str::FromStr;

use consensus_api::{ChangePosition, Index, LogTime};
use thiserror::Error;

/// The point at which a replay or a restore ends. The point itself is always excluded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Until {
    /// Includes the whole history.
    #[default]
    End,
    /// Stops before the command at this position. `17.2` includes the entries up to 16, and the
    /// commands 0 and 1 of entry 17. `17.0` includes nothing of entry 17, whatever its kind. An
    /// offset beyond the last command includes the whole entry.
    Position(ChangePosition),
    /// Stops before the first entry whose log time is this time or later. All commands of an entry
    /// have the same time.
    Time(LogTime),
}

impl Until {
    /// Returns whether this end includes all of the entry `index`, or all of the state after that
    /// entry. `time` is its log time.
    pub fn includes(self, index: Index, time: LogTime) -> bool {
        match self {
            Self::End => true,
            Self::Position(position) => index < position.index,
            Self::Time(end) => time < end,
        }
    }
}

impl From<ChangePosition> for Until {
    fn from(position: ChangePosition) -> Self {
        Self::Position(position)
    }
}

impl From<LogTime> for Until {
    fn from(time: LogTime) -> Self {
        Self::Time(time)
    }
}

impl fmt::Display for Until {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::End => f.write_str("end"),
            Self::Position(position) => position.fmt(f),
            Self::Time(time) => crate::backup::Utc(*time).fmt(f),
        }
    }
}

/// The error for text that is not an [`Until`].
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("invalid position or time {text:?}: {remedy}")]
pub struct ParseUntilError {
    text: String,
    remedy: &'static str,
}

/// Parses `end`, a position (`17.2`, `17`), a time with its zone (`2027-01-02T08:58:44Z`), or an age
/// (`5m ago`).
impl FromStr for Until {
    type Err = ParseUntilError;

    fn from_str(text: &str) -> Result<Self, ParseUntilError> {
        text.parse()
            .map(Self::Position)
            .map_err(|_| ParseUntilError {
                text: text.to_owned(),
                remedy: "use a position, such as 17.2",
            })
    }
}
