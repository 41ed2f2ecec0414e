//! The syntax of a file with several secrets or passwords, for rotation.
//!
//! ```text
//! THE CURRENT SECRET
//! accept: ANOTHER SECRET
//! ```
//!
//! A line break alone does not separate secrets, because a single secret may have several lines or
//! be binary.

/// The word that begins each further secret.
const MARKER: &[u8] = b"accept:";
/// The mistake of a secret that is followed by `#` in its line.
pub(crate) const TRAILING_COMMENT: &str =
    "`#` begins no comment, and is taken as part of a secret; delete the text instead";

/// Splits the content of a file into the current secret and the further secrets. The parts keep
/// their white space.
///
/// A further secret begins after `accept:`, in any case, at the start of a line other than the
/// first. The line may be indented.
pub fn split(content: &[u8]) -> (&[u8], Vec<&[u8]>) {
    let mut parts = Vec::new();
    let mut part_start = 0;
    let mut line_start = 0;
    for line in content.split_inclusive(|byte| *byte == b'\n') {
        let line_end = line_start + line.len();
        if let Some((word, rest)) = line.trim_ascii_start().split_at_checked(MARKER.len())
            && word.eq_ignore_ascii_case(MARKER)
            && line_start > 0
        {
            parts.push(&content[part_start..line_start]);
            part_start = line_end - rest.len();
        }
        line_start = line_end;
    }
    parts.push(&content[part_start..]);
    (parts.remove(0), parts)
}

/// Returns a warning if `secret`, which is a part that [`split`] has returned, looks like a
/// mistyped list.
pub fn suspected_mistake(secret: &[u8]) -> Option<&'static str> {
    let secret = secret.trim_ascii();
    let is_text = str::from_utf8(secret).is_ok();
    if is_text && secret.windows(3).any(|signs| signs == b" # ") {
        Some(TRAILING_COMMENT)
    } else if secret
        .windows(MARKER.len())
        .any(|word| word.eq_ignore_ascii_case(MARKER))
    {
        Some(
            "`accept:` is taken as part of a secret; to add a further secret, put it on a new line after the current secret",
        )
    } else if secret.contains(&b'\n') && is_text {
        Some(
            "several lines are taken as a single secret; to add a further secret, begin its line with `accept:`",
        )
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_marker_at_start_of_later_line_separates() {
        assert_eq!(
            split(b"a\r\n  Accept:b\naccept: c"),
            (&b"a\r\n"[..], vec![&b"b\n"[..], b" c"])
        );
        for single in [&b"a\nb\n"[..], b"accept: a", b"a accept: b"] {
            assert_eq!(split(single), (single, Vec::new()));
            assert!(suspected_mistake(single).is_some());
        }
        assert_eq!(
            [&b" a\n"[..], b"\xff\n\xff"].map(suspected_mistake),
            [None; 2]
        );
    }

    proptest! {
        #[test]
        fn joined_binary_secrets_split_into_same_secrets(secrets in vec(vec(any::<u8>(), 0..80), 1..5)) {
            let content = secrets.join(&b"\naccept:"[..]);
            let (current, further) = split(&content);
            let parts: Vec<_> = [current].into_iter().chain(further).map(<[u8]>::trim_ascii).collect();
            prop_assert_eq!(parts, secrets.iter().map(|secret| secret.trim_ascii()).collect::<Vec<_>>());
        }
    }
}
