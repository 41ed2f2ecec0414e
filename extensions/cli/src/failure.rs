//! [`Failure`]: why a command has failed, and whether it may have changed something.

use quorate::Error;
use serde_json::json;

use crate::text::printable;

/// Why a command has failed.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) text: String,
    /// Whether the change may have been made, wholly or in part. If not, all is as before.
    pub(crate) may_have_happened: bool,
}

impl Failure {
    /// A failure after a change, or a part of it, was made.
    pub(crate) const fn after_change(text: String) -> Self {
        Self { text, may_have_happened: true }
    }

    /// The failure of a request for a change.
    pub(crate) fn of_change(error: Error) -> Self {
        Self { text: error.to_string(), may_have_happened: error.may_have_happened() }
    }

    /// Prints it to standard error: as one line of JSON, or line by line.
    pub(crate) fn complain(&self, is_json: bool) {
        if is_json {
            eprintln!("{}", json!({ "error": self.text, "may_have_happened": self.may_have_happened }));
        } else {
            self.text.lines().for_each(|line| eprintln!("quorate: {}", printable(line)));
        }
    }
}

/// A failure before anything was changed.
impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self { text, may_have_happened: false }
    }
}
