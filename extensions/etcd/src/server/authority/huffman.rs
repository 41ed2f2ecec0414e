//! Decodes the part of HPACK's Huffman code (RFC 7541, appendix B) that covers all characters of a
//! valid authority.

/// The symbols whose codes have 1, 2, ... 13 bits. The code is canonical: it counts up through
/// these symbols, and doubles with each bit.
pub(super) const SYMBOLS: [&[u8]; 13] = [
    b"",
    b"",
    b"",
    b"",
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
];

/// Decodes a string, without checking its padding. Returns `None` if a symbol has a longer code
/// than those in [`SYMBOLS`].
pub(super) fn decode(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    // The bits that belong to no symbol yet: their number, and their value minus the first code of
    // that length.
    let mut length = 0;
    let mut offset = 0;
    for bit in bytes.iter().flat_map(|byte| {
        (0..8)
            .rev()
            .map(move |shift| usize::from(byte >> shift & 1))
    }) {
        let symbols = SYMBOLS.get(length)?;
        offset = offset * 2 + bit;
        if let Some(symbol) = symbols.get(offset) {
            text.push(*symbol);
            length = 0;
            offset = 0;
        } else {
            length += 1;
            offset -= symbols.len();
        }
    }
    // The padding is shorter than a byte.
    (length < 8).then_some(text)
}
