//! Strict parsing of decimal integers, as in Redis.

/// Parses an integer in canonical form. Rejects whitespace, a plus sign, leading zeros and `-0`.
pub(crate) fn parse(bytes: &[u8]) -> Option<i64> {
    let digits = bytes.strip_prefix(b"-").unwrap_or(bytes);
    let canonical = match digits {
        [b'0'] => bytes.len() == 1,
        [first, ..] => (b'1'..=b'9').contains(first),
        [] => false,
    };
    if !canonical {
        return None;
    }
    std::str::from_utf8(bytes).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_non_canonical_integer_fails() {
        for good in [0, 7, -7, 10, i64::MAX, i64::MIN] {
            assert_eq!(parse(good.to_string().as_bytes()), Some(good));
        }
        let bad = [
            "",
            "-",
            "+1",
            " 1",
            "1 ",
            "01",
            "-0",
            "-01",
            "1.0",
            "1a",
            "9223372036854775808",
            "\u{661}",
        ];
        for bad in bad {
            assert_eq!(parse(bad.as_bytes()), None, "{bad:?}");
        }
    }
}
