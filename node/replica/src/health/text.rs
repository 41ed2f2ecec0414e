//! Formats the durations, sizes and lists in the texts of problems.

use std::time::Duration;

use quorate_consensus_api::NodeId;

/// Maximum size of a text that a part of the node supplies, in bytes.
const TEXT_BYTES_MAX: usize = 700;

/// Formats a duration in the largest unit that gives a value of at least 2, such as `90 s` or
/// `12 days`.
pub fn approximate(duration: Duration) -> String {
    let units = [
        (86_400_000, "days"),
        (3_600_000, "h"),
        (60_000, "min"),
        (1000, "s"),
    ];
    let millis = duration.as_millis();
    let (size, unit) = units
        .into_iter()
        .find(|(size, _)| millis >= 2 * size)
        .unwrap_or((1, "ms"));
    format!("{} {unit}", millis / size)
}

/// Formats a size with a binary unit, such as `1.5 GiB`.
pub fn byte_size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => {
            let tenths = (u128::from(bytes) * 10) >> shift;
            format!("{}.{} {unit}", tenths / 10, tenths % 10)
        }
        None => format!("{bytes} B"),
    }
}

/// Formats nodes as `node 1` or `nodes 1, 2 and 3`.
pub(crate) fn node_list(nodes: &[NodeId]) -> String {
    match nodes {
        [] => "no node".to_owned(),
        [node] => format!("node {node}"),
        [others @ .., last] => {
            let others: Vec<String> = others.iter().map(ToString::to_string).collect();
            format!("nodes {} and {last}", others.join(", "))
        }
    }
}

/// Capitalizes `text` and ends it with a full stop. An empty text stays empty.
pub fn sentence(text: &str) -> String {
    let mut letters = text.chars();
    let first: String = letters
        .next()
        .into_iter()
        .flat_map(char::to_uppercase)
        .collect();
    let end = if text.is_empty() || text.ends_with('.') {
        ""
    } else {
        "."
    };
    format!("{first}{}{end}", letters.as_str())
}

/// Shortens `text` to at most [`TEXT_BYTES_MAX`] bytes.
pub(crate) fn truncate(text: &mut String) {
    if let Some(end) = (0..=TEXT_BYTES_MAX)
        .rev()
        .find(|end| text.is_char_boundary(*end))
    {
        text.truncate(end);
    }
}
