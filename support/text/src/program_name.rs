//! The name of the program that remedies tell the operator to run.

use std::sync::OnceLock;

static PROGRAM_NAME: OnceLock<String> = OnceLock::new();

/// Makes the remedies of this process name the program `name`, which must have the commands of
/// `quorate`. A program calls this before it opens a log or starts a node. Later calls have no
/// effect.
pub fn set_program_name(name: &str) {
    PROGRAM_NAME.get_or_init(|| name.to_owned());
}

/// Returns the first word of the commands in remedies: `quorate`, or the name from
/// [`set_program_name`]. Only `quorate` has the commands `groups` and `partitions`, so their
/// remedies do not call this function.
pub fn program_name() -> &'static str {
    PROGRAM_NAME.get().map_or("quorate", String::as_str)
}
