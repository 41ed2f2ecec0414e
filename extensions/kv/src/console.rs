//! Output for the operator. Write errors are ignored, because a full disk or a closed pipe must not
//! stop the service.

use std::fmt::Display;
use std::io::{Write, stderr, stdout};

use quorate_program::{Explanation, LogFormat, printable, report_error};

/// The name at the beginning of each line on standard error.
const PROGRAM: &str = "quorate-kv";

/// Prints a single line to standard output, with its control characters escaped.
pub(crate) fn print(line: impl Display) {
    print_lines(printable(&line.to_string()));
}

/// Prints several lines to standard output. The caller has escaped each value in them.
pub(crate) fn print_lines(lines: impl Display) {
    let _ = writeln!(stdout(), "{lines}");
}

/// Logs a warning. A command that has no log prints the warning to standard error.
pub(crate) fn warn(message: impl Display) {
    if LogFormat::installed().is_some() {
        tracing::warn!(target: "quorate_kv", "{message}");
    } else {
        let _ = writeln!(stderr(), "{PROGRAM}: {}", printable(&message.to_string()));
    }
}

/// Prints the error with which the process exits.
pub(crate) fn fail(error: impl Into<Explanation>) {
    report_error(PROGRAM, &error.into());
}
