//! Output for the operator. Write errors are ignored, because a full disk or a closed pipe must not
//! stop the service.

use std::fmt::Display;
use std::io::{Write, stderr, stdout};

use quorate_program::{Explanation, LogFormat, printable, report_error};

/// The name at the beginning of each line on standard error.
const PROGRAM: &str = "quorate-kv";

/// Prints a line to standard output.
pub(crate) fn print(line: impl Display) {
    let lines: Vec<String> = line.to_string().split('\n').map(printable).collect();
    let _ = writeln!(stdout(), "{}", lines.join("\n"));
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
