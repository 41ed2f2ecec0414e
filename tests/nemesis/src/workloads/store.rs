//! [`Store`]: the interface through which the registers and the lists use any system.

use std::fmt::Display;
use std::time::Duration;

/// Maximum time for which a client without exactly-once semantics waits for a response.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// An action on a key whose value is a text. A missing key has the empty text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    Read,
    /// Replaces the text with the number.
    Write(u64),
    /// Appends a space and the number.
    Append(u64),
}

impl Action {
    /// Returns true if the action does not depend on the text of the key.
    pub(crate) const fn is_blind(self) -> bool {
        matches!(self, Self::Write(_))
    }

    /// Returns the new text of a key, or `None` for a read.
    pub(crate) fn apply(self, text: &str) -> Option<String> {
        match self {
            Self::Read => None,
            Self::Write(value) => Some(value.to_string()),
            Self::Append(value) => Some(format!("{text} {value}")),
        }
    }
}

/// A part of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Step {
    pub(crate) key: String,
    pub(crate) action: Action,
}

/// Returns true if no step writes.
pub(crate) fn is_read_only(steps: &[Step]) -> bool {
    steps.iter().all(|step| step.action == Action::Read)
}

/// The error of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Failure {
    /// If false, the system has promised that the transaction never takes effect.
    pub(crate) may_have_happened: bool,
    pub(crate) cause: String,
}

impl Failure {
    pub(crate) fn new(may_have_happened: bool, cause: impl Display) -> Self {
        Self {
            may_have_happened,
            cause: format!("{cause:#}"),
        }
    }

    pub(crate) fn refused(cause: impl Display) -> Self {
        Self::new(false, cause)
    }

    pub(crate) fn unknown(cause: impl Display) -> Self {
        Self::new(true, cause)
    }
}

/// A client of the system under test.
pub(crate) trait Store {
    /// Executes steps on distinct keys as one transaction. Returns a text for each step. Only the
    /// texts of reads have a meaning.
    fn execute(&mut self, steps: &[Step]) -> Result<Vec<String>, Failure>;

    /// Divides steps into as few transactions as the system allows.
    fn divide(&self, steps: Vec<Step>) -> Vec<Vec<Step>> {
        vec![steps]
    }
}
