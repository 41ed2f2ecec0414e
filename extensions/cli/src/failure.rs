//! [`Failure`]: the error of a command, and whether the command may have changed something.

use quorate::Error;
use serde_json::json;

use crate::text::printable;

/// The error of a command.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) text: String,
    /// Whether the change may have been applied, wholly or in part. If false, nothing has changed.
    pub(crate) may_have_happened: bool,
}

impl Failure {
    /// Creates a failure that occurred after all or part of a change was applied.
    pub(crate) const fn after_change(text: String) -> Self {
        Self { text, may_have_happened: true }
    }

    /// Converts the error of a change request.
    pub(crate) fn of_change(error: Error) -> Self {
        Self { text: error.to_string(), may_have_happened: error.may_have_happened() }
    }

    /// Prints the failure to standard error, as a single line of JSON or as text.
    pub(crate) fn report(&self, is_json: bool) {
        if is_json {
            eprintln!("{}", json!({ "error": self.text, "may_have_happened": self.may_have_happened }));
        } else {
            self.text.lines().for_each(|line| eprintln!("quorate: {}", printable(line)));
        }
    }
}

/// Converts the message of a failure that occurred before any change.
impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self { text, may_have_happened: false }
    }
}
