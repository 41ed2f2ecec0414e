//! [`printable`]: escapes the characters with which text could forge a log line or control a
//! terminal.

use std::fmt::Write;
use std::path::Path;

/// Returns `text` with its control characters escaped as in JSON, such as `\n` and `\u001b`. The
/// result is a single line, and a line of JSON stays valid.
pub fn printable(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for sign in text.chars() {
        match sign {
            '\n' => line.push_str("\\n"),
            '\r' => line.push_str("\\r"),
            '\t' => line.push_str("\\t"),
            _ if needs_escape(sign) => {
                let _ = write!(line, "\\u{:04x}", u32::from(sign));
            }
            _ => line.push(sign),
        }
    }
    line
}

/// Returns `path` as [`printable`] text.
pub fn printable_path(path: &Path) -> String {
    printable(&path.to_string_lossy())
}

/// Returns whether `sign` is a control character or a Unicode line separator, or changes the
/// direction of the following text.
pub(crate) fn needs_escape(sign: char) -> bool {
    sign.is_control() || matches!(sign, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_others_are_kept() {
        assert_eq!(
            printable("å \"a\"\n\u{1b}[2J\u{9b}\u{202e}"),
            r#"å "a"\n\u001b[2J\u009b\u202e"#
        );
    }
}
