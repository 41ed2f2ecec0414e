//! Output for the operator. Write errors are ignored, because a full disk or a closed pipe must not stop the service.

use std::fmt::Display;
use std::io::{Write, stderr, stdout};
use std::sync::OnceLock;

use program::{LogFormat, escaped};

/// The format of the log, once this process has a log.
static LOG_FORMAT: OnceLock<LogFormat> = OnceLock::new();

/// Records that the process has installed a subscriber.
pub(crate) fn log_from_now_on(format: LogFormat) {
    let _ = LOG_FORMAT.set(format);
}

/// Prints a line to standard output.
pub(crate) fn print(line: impl Display) {
    let lines: Vec<String> = line.to_string().split('\n').map(escaped).collect();
    let _ = writeln!(stdout(), "{}", lines.join("\n"));
}

/// Logs a warning. A command that has no log prints the warning to standard error.
pub(crate) fn warn(message: impl Display) {
    match LOG_FORMAT.get() {
        Some(_) => tracing::warn!(target: "quorate_kv", "{message}"),
        None => print_to_stderr(message),
    }
}

/// Prints the error with which the process exits. A JSON log gets a log line, so that all its lines parse.
pub(crate) fn fail(message: impl Display) {
    if LOG_FORMAT.get() == Some(&LogFormat::Json)
        && tracing::enabled!(target: "quorate_kv", tracing::Level::ERROR)
    {
        tracing::error!(target: "quorate_kv", "{message}");
    } else {
        print_to_stderr(message);
    }
}

fn print_to_stderr(message: impl Display) {
    let _ = writeln!(stderr(), "kv: {}", escaped(&with_cli_remedies(message.to_string())));
}

/// Remedies in library messages that name the Rust API, each with its replacement that names a command-line option.
const REMEDIES: [(&str, &str); 2] = [
    ("set one with `ClientAccess`", "set --client-secret-file"),
    ("set one with `StatusPageConfig::password`", "set --requirepass-file"),
];

/// Applies [`REMEDIES`] to `message`.
pub(crate) fn with_cli_remedies(message: String) -> String {
    REMEDIES.iter().fold(message, |message, (code, option)| message.replace(code, option))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn remedies_in_library_messages_become_cli_options() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let source = |name| fs::read_to_string(directory.join(name)).expect("the source file is readable");
        // Search the source files that contain the messages, so that rewording a message fails this test.
        let library_sources =
            source("client/src/server/listener.rs") + &source("extensions/status-page/src/server.rs");
        for (code, option) in REMEDIES {
            assert!(library_sources.contains(code), "no library message contains {code}");
            assert_eq!(with_cli_remedies(format!("{code}, and go on")), format!("{option}, and go on"));
        }
    }
}
