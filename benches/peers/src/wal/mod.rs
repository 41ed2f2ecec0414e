//! Adapters for durable logs, and the comparison of their detection of [`damage`].

pub mod damage;
mod okaywal;
mod ours;
mod raft_engine;

use std::path::Path;

use bytes::Bytes;

use crate::Failure;

/// An opened log, with the payloads of its recovered entries in order.
type Opened<L> = Result<(L, Vec<Bytes>), Failure>;
/// A function that opens the log in a directory.
type Open<L> = fn(&Path) -> Opened<L>;

/// A durable log under test.
trait Log: Sized {
    /// The entries of one append, in the type that a service would pass to this log.
    type Batch;
    /// Encodes a payload as the body of an entry.
    fn body(payload: Bytes) -> Result<Bytes, Failure> {
        Ok(payload)
    }
    /// Builds the next batch, with one entry for each of `bodies`.
    fn batch(&mut self, bodies: &[Bytes]) -> Result<Self::Batch, Failure>;
    /// Appends the next batch, and returns once it is durable.
    fn append(&mut self, batch: Self::Batch) -> Result<(), Failure>;
    /// Closes the log cleanly.
    fn close(self) -> Result<(), Failure>;
}

/// Returns an incompressible payload that is different for each index.
pub(crate) fn payload(index: u64) -> Bytes {
    let mut state = index.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let word = |_| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    };
    (0..PAYLOAD / 8).flat_map(word).collect()
}

pub(crate) const PAYLOAD: usize = 256;
