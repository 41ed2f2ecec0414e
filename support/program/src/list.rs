//! The parser for lists.

/// Splits a list at commas and whitespace, and drops empty items.
///
/// An item `KEY=VALUE` may have whitespace around its `=`. If a word next to such an item has no
/// `=`, it stays part of the item: a key may contain spaces.
pub fn split(text: &str) -> Vec<String> {
    let items = |part: &str| {
        let part = part.split('=').map(str::trim).collect::<Vec<_>>().join("=");
        if part.contains('=') && !part.split_whitespace().all(|word| word.contains('=')) {
            return vec![part];
        }
        part.split_whitespace().map(str::to_owned).collect()
    };
    text.split(',').flat_map(items).collect()
}
