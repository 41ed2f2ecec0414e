//! Helpers that build ballots and disk images.

use quorate_consensus_api::{Entry, Generation, NodeId, Op};
use quorate_testkit::protocol::Image;

pub(crate) const fn ballot(round: u64, node: u64) -> Generation {
    Generation::new(round, NodeId(node))
}

/// Returns a disk image with these entries and no hard state. On recovery, the ballots of the
/// entries count as promised.
pub(crate) fn log_of(entries: &[Entry]) -> Image {
    let mut image = Image::default();
    image.write(entries.iter().cloned().map(Op::Put).collect());
    image
}
