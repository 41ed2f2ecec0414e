//! [`Failure`]: the error of a command, and whether the command may have changed something.

use quorate::Error;
use quorate::internal::program_name;
use quorate_program::{Explain, Explanation, print_error};
use serde_json::json;

/// The error of a command.
#[derive(Debug)]
pub struct Failure {
    /// The lines before the message, such as a line for each endpoint.
    pub earlier_lines: Vec<String>,
    /// The message.
    pub explanation: Explanation,
    /// Whether the change may have been applied, wholly or in part. If false, nothing has changed.
    pub may_have_happened: bool,
}

impl Failure {
    /// Creates a failure that occurred after all or part of a change was applied.
    pub(crate) fn after_change(error: impl Into<Explanation>) -> Self {
        Self {
            earlier_lines: Vec::new(),
            explanation: error.into(),
            may_have_happened: true,
        }
    }

    /// Creates a failure of several lines that occurred before any change.
    pub(crate) fn of_lines(mut lines: Vec<String>) -> Self {
        Self::from(lines.pop().unwrap_or_default()).preceded_by(lines)
    }

    /// Puts `lines` in front of all other lines.
    pub(crate) fn preceded_by(mut self, lines: impl IntoIterator<Item = String>) -> Self {
        self.earlier_lines.splice(..0, lines);
        self
    }

    /// Converts the error of a change request.
    pub(crate) fn of_change(error: Error) -> Self {
        Self {
            earlier_lines: Vec::new(),
            explanation: explain(&error),
            may_have_happened: error.may_have_happened(),
        }
    }

    /// Prints the failure to standard error, as a single line of JSON or as text.
    pub fn report(&self, is_json: bool) {
        if is_json {
            let text = [&self.earlier_lines[..], &[self.explanation.to_string()]]
                .concat()
                .join("\n");
            let json = json!({ "error": text, "may_have_happened": self.may_have_happened });
            eprintln!("{}", quorate_program::printable(&json.to_string()));
            return;
        }
        for line in &self.earlier_lines {
            print_error(program_name(), &Explanation::new(line));
        }
        print_error(program_name(), &self.explanation);
    }
}

/// Explains the error of a request, with the flags to check if no node was reached.
pub(crate) fn explain(error: &Error) -> Explanation {
    with_connection_remedy(error.explain(), &[error])
}

/// Adds a single remedy for those of `errors` that are failures to connect. The library cannot name
/// the flags of this program.
pub(crate) fn with_connection_remedy(explanation: Explanation, errors: &[&Error]) -> Explanation {
    if errors.iter().any(|error| error.is_handshake_failure()) {
        explanation.with_remedy(
            "check that --endpoint names the node's client port, which is usually its \
             --client-listen, and check --secret-file, --cluster and the --tls-... flags",
        )
    } else if errors.iter().any(|error| error.is_unreachable()) {
        explanation.with_remedy(
            "check that the node runs, and that --endpoint names its client port, which is usually \
             its --client-listen",
        )
    } else {
        explanation
    }
}

/// Converts the message of a failure that occurred before any change.
impl From<Explanation> for Failure {
    fn from(explanation: Explanation) -> Self {
        Self {
            earlier_lines: Vec::new(),
            explanation,
            may_have_happened: false,
        }
    }
}

/// Converts the message of a failure that occurred before any change, and has no separate remedy.
impl From<String> for Failure {
    fn from(text: String) -> Self {
        Explanation::from(text).into()
    }
}
