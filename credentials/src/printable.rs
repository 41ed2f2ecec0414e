//! [`printable`]: escapes untrusted text for log lines and terminals.

/// Returns `text` with its control characters escaped, so that it cannot begin a new log line or
/// control a terminal.
pub fn printable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        // The ranges are the separators of lines and paragraphs, and the characters that change the
        // direction of text.
        if character.is_control()
            || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
        {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped_and_others_are_kept() {
        assert_eq!(
            printable("å \"a\"\n\u{1b}[2J\u{202e}"),
            r#"å "a"\n\u{1b}[2J\u{202e}"#
        );
    }
}
