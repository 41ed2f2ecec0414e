//! The parser for the ID of a node.

/// Parses the ID of a node. Every `u64` is valid, so that the pods of a StatefulSet, which are
/// numbered from 0, can use their numbers.
pub fn node_id(text: &str) -> Result<u64, &'static str> {
    text.trim()
        .parse()
        .map_err(|_| "a member is named by its number, such as 1")
}
