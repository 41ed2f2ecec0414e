//! [`Exit`]: the failure of a command, with its exit code.

use std::process::ExitCode;

use quorate_cli::internal::Failure;
use quorate_program::Explanation;

/// The exit codes of `call`, for its help.
pub(super) const HELP: &str = "Exit codes:
  0  Every command was applied
  1  Nothing was applied
  2  Nothing was applied, because the input is invalid
  4  The last command may have been applied, or may be applied later. Repeat it only if it
     had an --idempotency-key
  5  The earlier lines were applied, and the line in the message was not";

/// The exit code of a failure. Code 3 means that a check has found a problem.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Code {
    Failed = 1,
    Invalid = 2,
    OutcomeUnknown = 4,
    PartlyApplied = 5,
}

/// The failure of a command.
#[derive(Debug)]
pub(super) struct Exit {
    pub(super) code: Code,
    pub(super) explanation: Explanation,
}

impl Exit {
    pub(super) fn new(code: Code, explanation: impl Into<Explanation>) -> Self {
        Self {
            code,
            explanation: explanation.into(),
        }
    }

    /// Prints the failure as the commands of `quorate` do.
    pub(super) fn report(self, is_json: bool) -> ExitCode {
        let failure = Failure {
            may_have_happened: matches!(self.code, Code::OutcomeUnknown | Code::PartlyApplied),
            ..self.explanation.into()
        };
        failure.report(is_json);
        ExitCode::from(self.code as u8)
    }
}

/// Converts a failure that has changed nothing.
impl From<Explanation> for Exit {
    fn from(explanation: Explanation) -> Self {
        Self::new(Code::Failed, explanation)
    }
}

/// Converts a failure that has changed nothing, and has no separate remedy.
impl From<String> for Exit {
    fn from(cause: String) -> Self {
        Self::new(Code::Failed, cause)
    }
}
