//! Random network partitions. Each function returns the links to cut.

use quorate_consensus_api::NodeId;

use crate::Random;

/// A sender and a receiver.
pub(crate) type DirectedLink = (NodeId, NodeId);

/// Returns the links for which `selects` is true. `selects` gets the positions in `nodes` of all
/// senders and receivers, equal ones included.
pub(crate) fn links_where(
    nodes: &[NodeId],
    mut selects: impl FnMut(usize, usize) -> bool,
) -> Vec<DirectedLink> {
    let pairs = (0..nodes.len()).flat_map(|from| (0..nodes.len()).map(move |to| (from, to)));
    pairs
        .filter(|(from, to)| selects(*from, *to) && from != to)
        .map(|(from, to)| (nodes[from], nodes[to]))
        .collect()
}

/// Draws a partition of any of six shapes. Returns the name of the shape, too.
pub(crate) fn any_shape(
    nodes: &[NodeId],
    random: &mut Random,
) -> (&'static str, Vec<DirectedLink>) {
    let count = nodes.len();
    let shape = random.below(6);
    let chosen = random.below(count as u64) as usize;
    let side: Vec<bool> = nodes.iter().map(|_| random.one_in(2)).collect();
    match shape {
        0 => ("halves", links_where(nodes, |i, j| side[i] != side[j])),
        1 => (
            "one node off",
            links_where(nodes, |i, j| (i == chosen) != (j == chosen)),
        ),
        2 => ("one way", links_where(nodes, |i, _| i == chosen)),
        3 => (
            "bridge",
            links_where(nodes, |i, j| {
                side[i] != side[j] && i != chosen && j != chosen
            }),
        ),
        4 => (
            "ring",
            links_where(nodes, |i, j| (i + 1) % count != j && (j + 1) % count != i),
        ),
        _ => (
            "some one way",
            links_where(nodes, |i, j| {
                (i + chosen) % count < (j + chosen) % count && side[i]
            }),
        ),
    }
}

/// Draws a partition around `node`. If `is_complete`, the partition separates `node` and about a
/// quarter of the other nodes from all remaining nodes. If not, the partition cuts about half of
/// the links from and to `node`.
pub(crate) fn around(
    node: NodeId,
    nodes: &[NodeId],
    is_complete: bool,
    random: &mut Random,
) -> Vec<DirectedLink> {
    let side: Vec<bool> = nodes
        .iter()
        .map(|other| *other == node || random.one_in(4))
        .collect();
    if is_complete {
        links_where(nodes, |i, j| side[i] != side[j])
    } else {
        links_where(nodes, |i, j| {
            (nodes[i] == node) != (nodes[j] == node) && random.one_in(2)
        })
    }
}

/// Formats links as `1→2, 1→3`.
pub(crate) fn describe(links: &[DirectedLink]) -> String {
    links
        .iter()
        .map(|(from, to)| format!("{from}\u{2192}{to}"))
        .collect::<Vec<_>>()
        .join(", ")
}
