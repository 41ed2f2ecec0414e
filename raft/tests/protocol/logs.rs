//! Builders of on-disk logs for the tests.

use bytes::Bytes;
use quorate_consensus_api::{Entry, Generation, Index, Membership, NodeId, Op, SnapshotMark};
use quorate_testkit::protocol::Image;

use crate::Cluster;

/// Returns a disk in `term` with an entry per element of `terms`, starting at index `base + 1`. If
/// `base > 0`, a snapshot covers the log up to `base`. The entries have the generations of
/// [`generation_of`].
pub(crate) fn log_of(base: u64, term: u64, terms: &[u64], membership: &Membership) -> Image {
    let mut image = Image::default();
    let mut ops = vec![hard_state(term, None)];
    if base > 0 {
        let index = Index(base);
        let generation = generation_of(1);
        let membership = membership.clone();
        ops.push(Op::SnapshotMark(SnapshotMark {
            index,
            generation,
            membership,
        }));
        ops.push(Op::Compact {
            upto: index,
            generation,
        });
    }
    for (at, term) in terms.iter().enumerate() {
        ops.push(Op::Put(Entry::noop(
            generation_of(*term),
            Index(base + 1 + at as u64),
        )));
    }
    image.write(ops.into_iter().collect());
    image
}

/// Starts member `id` on the log that [`log_of`] builds.
pub(crate) fn start_with_log(cluster: &mut Cluster, id: u64, base: u64, term: u64, terms: &[u64]) {
    let image = log_of(base, term, terms, &cluster.initial_members);
    cluster.add(id, image);
}

/// Returns the generation of `term` in the logs that [`log_of`] builds.
pub(crate) fn generation_of(term: u64) -> Generation {
    Generation::new(term, NodeId(term % 3 + 1))
}

/// Returns the write of an encoded term and vote.
pub(crate) fn hard_state(term: u64, vote: Option<u64>) -> Op {
    let mut bytes = vec![1];
    bytes.extend(term.to_le_bytes());
    bytes.push(u8::from(vote.is_some()));
    bytes.extend(vote.unwrap_or_default().to_le_bytes());
    Op::HardState(Bytes::from(bytes))
}
