//! [`ids_in_hex`]: a released function that guesses the member IDs in a finished text. Nothing in
//! this crate uses it.

use std::fmt::Write;

/// Minimum number of digits of an ID. A shorter number may be a count, a time, or a hexadecimal ID
/// without letters. Member IDs are 64-bit hashes, so one ID in 1,800 is shorter, and stays decimal.
const DIGITS_MIN: usize = 17;

/// Replaces each member ID in a message or a log line by its hexadecimal form. In a JSON line, a
/// number becomes a string.
#[deprecated(
    note = "it also changes long numbers that are no IDs; format an ID with `{:x}` and `NodeId::0`"
)]
pub fn ids_in_hex(text: String) -> String {
    let is_word = |letter: char| letter.is_alphanumeric() || matches!(letter, '_' | '-' | '/');
    let mut rewritten = String::new();
    let mut copied = 0;
    let mut start = 0;
    for piece in text.split_inclusive(|letter| !is_word(letter)) {
        let word = piece.trim_end_matches(|letter| !is_word(letter));
        // The debug format of an ID starts with "n".
        let digits = word.strip_prefix('n').unwrap_or(word);
        if let Some(id) = parse_id(digits) {
            let before = &text[..start + word.len() - digits.len()];
            let quote = if text.starts_with('{') && !ends_in_string(before) {
                "\""
            } else {
                ""
            };
            let _ = write!(rewritten, "{}{quote}{id:x}{quote}", &before[copied..]);
            copied = start + word.len();
        }
        start += piece.len();
    }
    if copied == 0 {
        text
    } else {
        rewritten + &text[copied..]
    }
}

/// Returns true if the start of a JSON text ends inside a string.
fn ends_in_string(json: &str) -> bool {
    json.replace("\\\\", "")
        .replace("\\\"", "")
        .matches('"')
        .count()
        % 2
        == 1
}

fn parse_id(digits: &str) -> Option<u64> {
    let is_candidate = digits.len() >= DIGITS_MIN && !digits.starts_with('0');
    is_candidate
        .then(|| digits.parse().ok())?
        .filter(|id| *id != u64::MAX)
}

#[cfg(test)]
#[allow(deprecated, reason = "the tests of the released function")]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ids_in_text_and_json_become_hexadecimal() {
        for (line, expected) in [
            (
                "node{id=ID}: follows leader ID, generation=3.ID [nID]",
                "node{id=HEX}: follows leader HEX, generation=3.HEX [nHEX]",
            ),
            (
                r#"{"node":ID,"peer":"ID","message":"é \"a\":ID"}"#,
                r#"{"node":"HEX","peer":"HEX","message":"é \"a\":HEX"}"#,
            ),
            (
                "/data/ID/log pod-ID 1234567890123456 1798727000000",
                "/data/ID/log pod-ID 1234567890123456 1798727000000",
            ),
        ] {
            let filled = |text: &str| {
                text.replace("ID", "10276657743932975437")
                    .replace("HEX", "8e9e05c52164694d")
            };
            assert_eq!(ids_in_hex(filled(line)), filled(expected));
        }
    }

    proptest! {
        #[test]
        fn json_line_stays_valid(id: u64, message in "([0-9]{15,21}|[n\":\\\\ é.]){0,8}") {
            let line = ids_in_hex(serde_json::json!({ "node": id, "message": message }).to_string());
            prop_assert!(serde_json::from_str::<serde_json::Value>(&line).is_ok(), "{}", line);
        }
    }
}
