//! Decodes text as editors and shells save it: in UTF-8 with or without a byte order mark, or in
//! UTF-16 with that mark.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// Decodes the contents of a file, without the byte order mark. Returns `None` for binary data and
/// for other encodings.
pub fn text(bytes: &[u8]) -> Option<Cow<'_, str>> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    // A parser of YAML would take a zero for the end of the file.
    (!is_malformed && !text.contains('\0')).then_some(text)
}

/// Returns `bytes` without a leading byte order mark of UTF-8, for input that may be binary.
pub fn without_bom(bytes: &[u8]) -> &[u8] {
    match Encoding::for_bom(bytes) {
        Some((encoding, length)) if encoding == UTF_8 => &bytes[length..],
        _ => bytes,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns `text` in every supported encoding.
    pub(crate) fn encodings(text: &str) -> Vec<Vec<u8>> {
        let marked = format!("\u{feff}{text}");
        vec![
            text.into(),
            marked.clone().into(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ]
    }

    #[test]
    fn text_in_any_encoding_decodes_equally() {
        for content in ["", "Müller & Söhne\r\n"] {
            for saved in encodings(content) {
                assert_eq!(text(&saved).as_deref(), Some(content), "{saved:?}");
            }
        }
    }

    #[test]
    fn binary_data_and_other_encodings_are_not_text() {
        for bytes in [
            &b"\xff\xfe\x01"[..],
            b"\xff\xfe\x00\xd8",
            b"M\xfcller",
            b"a\0b\0",
            b"\0a\0b",
        ] {
            assert_eq!(text(bytes), None, "{bytes:?}");
        }
    }
}
