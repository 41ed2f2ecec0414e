//! Decodes text files as editors and shells save them: in UTF-8 or UTF-16, with or without a byte
//! order mark.

use std::borrow::Cow;

/// The byte order mark that editors on Windows put before UTF-8.
const UTF_8_BOM: &[u8] = &[0xef, 0xbb, 0xbf];

/// Decodes the contents of a file as UTF-8 or UTF-16, without the byte order mark. Returns `None`
/// for binary data.
pub fn text(bytes: &[u8]) -> Option<Cow<'_, str>> {
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes),
        // Without a byte order mark, UTF-16 is recognised only for ASCII text, in which every other
        // byte is zero.
        [1..=0xff, 0, ..] => utf_16(bytes, u16::from_le_bytes).filter(|text| text.is_ascii()),
        [0, 1..=0xff, ..] => utf_16(bytes, u16::from_be_bytes).filter(|text| text.is_ascii()),
        _ => std::str::from_utf8(without_bom(bytes))
            .ok()
            .map(Cow::Borrowed),
    }
}

/// Returns `bytes` without a leading byte order mark of UTF-8.
pub(crate) fn without_bom(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(UTF_8_BOM).unwrap_or(bytes)
}

/// Decodes UTF-16. `unit` converts two bytes to a code unit, and so determines the byte order.
fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<Cow<'static, str>> {
    let (pairs, rest) = bytes.as_chunks();
    let units = pairs.iter().map(|pair| unit(*pair));
    let text = char::decode_utf16(units)
        .collect::<Result<String, _>>()
        .ok()?;
    rest.is_empty().then_some(text.into())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns `text` in every supported encoding.
    pub(crate) fn encodings(text: &str) -> Vec<Vec<u8>> {
        let in_units =
            |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        let little = in_units(u16::to_le_bytes);
        let big = in_units(u16::to_be_bytes);
        vec![
            text.into(),
            [UTF_8_BOM, text.as_bytes()].concat(),
            [&[0xff, 0xfe][..], &little].concat(),
            [&[0xfe, 0xff][..], &big].concat(),
            little,
            big,
        ]
    }

    #[test]
    fn text_in_any_encoding_decodes_equally() {
        for saved in encodings("a secret\r\n") {
            assert_eq!(text(&saved).as_deref(), Some("a secret\r\n"), "{saved:?}");
        }
        for saved in &encodings("Müller & Söhne")[..4] {
            assert_eq!(
                text(saved).as_deref(),
                Some("Müller & Söhne"),
                "non-ASCII text with a byte order mark: {saved:?}"
            );
        }
        assert_eq!(text(b"").as_deref(), Some(""));
        for none in [
            &[0xff, 0xfe, 1][..],
            &[0xff, 0xfe, 0, 0xd8],
            &[0x80, 1, 2],
            &[0xff],
            &[1, 0, 1, 1],
        ] {
            assert_eq!(text(none), None);
        }
    }
}
