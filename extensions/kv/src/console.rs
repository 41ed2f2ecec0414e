//! Output for the operator. Write errors are ignored, because a full disk or a closed pipe must not stop the service.

use std::fmt::Display;
use std::io::{Write, stderr, stdout};

/// Prints a line to standard output.
pub(crate) fn print(line: impl Display) {
    let _ = writeln!(stdout(), "{line}");
}

/// Prints a warning or an error to standard error.
pub(crate) fn warn(message: impl Display) {
    let _ = writeln!(stderr(), "kv: {}", with_cli_remedies(message.to_string()));
}

/// Remedies in library messages that name the Rust API, each with its replacement that names a command-line option.
const REMEDIES: [(&str, &str); 5] = [
    ("open it with `RecoveryMode::AcceptMoved`", "start it with --accept-moved-data"),
    ("open it with `FileLogConfig::files_renumbered`", "start it with --accept-moved-data each time"),
    ("open the directory with RecoveryMode::Quarantine", "start it with --rejoin-if-damaged"),
    ("set one with `ClientAccess`", "set --client-secret-file"),
    ("set one with `StatusPageConfig::password`", "set --requirepass-file"),
];

fn with_cli_remedies(message: String) -> String {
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
        let library_sources = source("storage-file/src/format/copy_guard.rs")
            + &source("storage-file/src/format/segment.rs")
            + &source("client/src/server/listener.rs")
            + &source("extensions/status-page/src/server.rs");
        for (code, option) in REMEDIES {
            assert!(library_sources.contains(code), "no library message contains {code}");
            assert_eq!(with_cli_remedies(format!("{code}, and go on")), format!("{option}, and go on"));
        }
    }
}
