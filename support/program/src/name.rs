//! The parser for names, such as those of clusters and zones.

/// Parses a name. Ignores surrounding whitespace, such as the carriage return of a file with
/// Windows line endings.
///
/// To give a name that really has such whitespace, write it as messages print it: in double quotes,
/// with `\r`, `\n` or `\t`.
pub fn parse(text: &str) -> String {
    let text = text.trim();
    let quoted = text
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    let exact = quoted.map(|name| {
        name.replace("\\r", "\r")
            .replace("\\n", "\n")
            .replace("\\t", "\t")
    });
    // Any other quotes are part of the name.
    exact
        .filter(|exact| exact.trim() != exact)
        .unwrap_or_else(|| text.to_owned())
}
