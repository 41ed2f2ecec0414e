//! Parses the keys of the command line.

use quorate_partitions::Key;

/// Parses hexadecimal digits if `is_hex`. Otherwise parses text, with the escapes that the table of
/// partitions prints.
pub fn parse(text: &str, is_hex: bool) -> Result<Key, String> {
    if is_hex {
        let digits = text.strip_prefix("0x").unwrap_or(text).as_bytes();
        let key: Option<Vec<u8>> = digits.chunks(2).map(hex_byte).collect();
        return key.map(Key::from).ok_or_else(|| {
            format!("invalid key {text:?}: with --hex, write two hexadecimal digits for each byte")
        });
    }
    let key = unescape(text.as_bytes());
    key.map(Key::from).ok_or_else(|| {
        format!(r#"invalid key "{text}": the escapes are \xNN, \n, \r, \t, \", \' and \\"#)
    })
}

fn unescape(mut text: &[u8]) -> Option<Vec<u8>> {
    let mut key = Vec::new();
    loop {
        // The next byte of the key, and the length of its notation in `text`.
        let (byte, len) = match text {
            [] => return Some(key),
            [b'\\', b'x', digits @ ..] => (hex_byte(digits.get(..2)?)?, 4),
            [b'\\', b'n', ..] => (b'\n', 2),
            [b'\\', b'r', ..] => (b'\r', 2),
            [b'\\', b't', ..] => (b'\t', 2),
            [b'\\', quoted @ (b'\\' | b'"' | b'\''), ..] => (*quoted, 2),
            [b'\\', ..] => return None,
            [byte, ..] => (*byte, 1),
        };
        key.push(byte);
        text = &text[len..];
    }
}

fn hex_byte(digits: &[u8]) -> Option<u8> {
    let &[high, low] = digits else { return None };
    u8::try_from(char::from(high).to_digit(16)? * 16 + char::from(low).to_digit(16)?).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parse_text_and_hex_give_same_bytes() {
        let key = Ok(Key::from(&b"a\xc3\xbc\x00\\"[..]));
        assert_eq!(
            [
                parse(r"aü\x00\\", false),
                parse("61c3BC005c", true),
                parse("0x61c3bc005c", true)
            ],
            [(); 3].map(|()| key.clone())
        );
    }

    #[test]
    fn parse_invalid_escape_or_digit_fails() {
        assert!(
            [r"a\", r"\q", r"\x1", r"\x+1", r"\xü"]
                .iter()
                .all(|text| parse(text, false).is_err())
        );
        assert!(
            ["6", "6g", "+1", "ü"]
                .iter()
                .all(|text| parse(text, true).is_err())
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn parse_printed_key_round_trips(bytes: Vec<u8>) {
            let key = Key::from(bytes);
            let printed = key.to_string();
            prop_assert_eq!(parse(&printed[1..printed.len() - 1], false), Ok(key));
        }

        #[test]
        fn parse_arbitrary_text_never_panics(text in r"[\\x0-9a-gü]{0,12}", is_hex: bool) {
            let _ = parse(&text, is_hex);
        }
    }
}
