//! The exit codes other than those of success and failure.

use std::process::ExitCode;

/// The exit code for an invalid command line, as in clap.
pub const USAGE: u8 = 2;
/// The exit code for a cluster that serves, but has a problem.
const PROBLEM: u8 = 3;

/// Returns the exit code of a command that has checked the cluster, such as `status --check`.
pub(crate) fn of_check(has_passed: bool) -> ExitCode {
    if has_passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(PROBLEM)
    }
}
