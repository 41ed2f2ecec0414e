//! [`shell_word`]: quotes a word of a command that the operator may paste into a shell.

use std::fmt::Write;

use crate::printable::needs_escape;

/// Quotes `text` for a POSIX shell, if necessary. The result has no character that
/// [`printable`](crate::printable) would escape, so the printed word still stands for `text`.
pub fn shell_word(text: &str) -> String {
    let is_plain = |sign: char| sign.is_alphanumeric() || "/._-+:@,".contains(sign);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else if text.contains(needs_escape) {
        with_escapes(text)
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Returns `text` in the form `$'...'`. Octal bytes mean the same in every locale.
fn with_escapes(text: &str) -> String {
    let mut word = String::from("$'");
    for sign in text.chars() {
        if needs_escape(sign) || matches!(sign, '\'' | '\\') {
            for byte in sign.encode_utf8(&mut [0; 4]).bytes() {
                let _ = write!(word, "\\{byte:03o}");
            }
        } else {
            word.push(sign);
        }
    }
    word + "'"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn word_is_quoted_only_as_far_as_needed() {
        for (text, word) in [
            ("/var/å-1", "/var/å-1"),
            ("", "''"),
            ("[::1]:7", "'[::1]:7'"),
            ("it's $a", r"'it'\''s $a'"),
            ("a\n1'\\\u{202e}", r"$'a\0121\047\134\342\200\256'"),
        ] {
            assert_eq!(shell_word(text), word);
            assert_eq!(crate::printable(word), word);
        }
    }
}
