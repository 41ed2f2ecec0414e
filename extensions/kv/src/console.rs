//! The output of kv for its operator. A full disk, or a closed pipe, must not end the service: output that cannot be written is dropped.

use std::fmt::Display;
use std::io::{Write, stderr, stdout};

/// A line of the output.
pub fn print(line: impl Display) {
    let _ = writeln!(stdout(), "{line}");
}

/// A warning, or an error.
pub fn warn(sentence: impl Display) {
    let _ = writeln!(stderr(), "kv: {}", in_options(sentence.to_string()));
}

/// The library's errors name its API. This replaces that by the options of this program.
const OPTIONS: [(&str, &str); 5] = [
    ("open it with `RecoveryMode::AcceptMoved`", "start it with --accept-moved-data"),
    ("open it with `FileLogConfig::files_renumbered`", "start it with --accept-moved-data each time"),
    ("open the folder with RecoveryMode::Quarantine", "start it with --rejoin-if-damaged"),
    ("set one with `ClientAccess`", "set --client-secret-file"),
    ("set one with `StatusPageConfig::password`", "set --requirepass-file"),
];

fn in_options(sentence: String) -> String {
    OPTIONS.iter().fold(sentence, |sentence, (code, option)| sentence.replace(code, option))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn whatever_a_library_has_a_programmer_write_is_an_option_here() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
        let source = |name| fs::read_to_string(folder.join(name)).expect("the source is there");
        let said = source("storage-file/src/copy_guard.rs")
            + &source("storage-file/src/segment.rs")
            + &source("client/src/listener.rs")
            + &source("extensions/status-page/src/server.rs");
        for (code, option) in OPTIONS {
            assert!(said.contains(code), "nobody says {code}");
            assert_eq!(in_options(format!("{code}, and go on")), format!("{option}, and go on"));
        }
    }
}
