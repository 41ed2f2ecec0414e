//! [`print_error`]: the message with which a program tells a person why it exits.

use std::error::Error;
use std::io::{self, Write};

use quorate_consensus_api::internal::Explanation;

use crate::logging::LogFormat;
use crate::printable;

/// Prints `error` to standard error: its cause and its outcome on one line, and its remedy on the
/// next line. Each line begins with the name of the `program`.
///
/// ```text
/// orders: /var/lib/orders is in use by another process
/// orders: remedy: stop that one, or choose another directory
/// ```
///
/// An error that does not keep its remedy apart takes one line, see [`Explanation::of`]. Control
/// characters are escaped, so that a name in the message cannot forge a line.
pub fn print_error(program: &str, error: &(dyn Error + 'static)) {
    let lines = exit_message(program, Explanation::of(error));
    // The exit code still reports the failure if standard error is full or closed.
    let _ = io::stderr().write_all(lines.as_bytes());
}

/// Reports the error with which the process exits, as [`print_error`] does. A JSON log gets a log
/// line instead, so that all its lines parse.
pub fn report_error(program: &str, error: &(dyn Error + 'static)) {
    if LogFormat::installed() == Some(LogFormat::Json) && tracing::enabled!(tracing::Level::ERROR) {
        tracing::error!("{error}");
    } else {
        print_error(program, error);
    }
}

fn exit_message(program: &str, mut explanation: Explanation) -> String {
    let remedy = explanation.remedy.take();
    let first_line = format!("{program}: {}\n", printable(&explanation.to_string()));
    match remedy {
        Some(remedy) => format!("{first_line}{program}: remedy: {}\n", printable(&remedy)),
        None => first_line,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remedy_has_its_own_line() {
        let message = exit_message("kv", quorate_consensus_api::Error::StorageFull.into());
        assert_eq!(
            message,
            "kv: the disk is full; it did not happen\nkv: remedy: make room and try again\n"
        );
    }

    #[test]
    fn cause_with_semicolon_or_line_break_stays_on_one_line() {
        assert_eq!(
            exit_message("kv", Explanation::new("a; b\nc")),
            "kv: a; b\\nc\n"
        );
    }
}
