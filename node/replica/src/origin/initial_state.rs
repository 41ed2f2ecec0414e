//! [`InitialState`]: a digest of the state that a log begins with.

use std::io::{self, Read, Write};

use quorate_consensus_api::{Index, wire};
use sha2::{Digest, Sha256};

use crate::origin::truncated;

/// The content digest of a blank state, and the stored digest of a state that was not restored.
pub(super) const NO_DIGEST: [u8; 16] = [0; 16];

/// A digest of the state that precedes a cluster's first entry. Initial members compare it during
/// the bootstrap.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct InitialState {
    /// The index of the snapshot that holds the state. Zero if the state is blank, or if the
    /// storage keeps no snapshots.
    pub(crate) index: Index,
    /// The digest of the [canonical form](quorate_consensus_api::Snapshot::write_canonical) of the state,
    /// with its sessions and its log time.
    pub(crate) content: [u8; 16],
    /// The digest of the snapshot that the state was restored from, or 0. Two restores of the same
    /// backup have the same digest, even if the state machine's snapshots are not deterministic.
    pub(crate) stored: [u8; 16],
}

impl InitialState {
    /// The state whose snapshot consists only of zeros.
    pub(crate) const BLANK: Self = Self {
        index: Index::ZERO,
        content: NO_DIGEST,
        stored: NO_DIGEST,
    };
    /// Stands for a state that the state machine failed to write.
    pub(crate) const UNWRITABLE: Self = Self {
        content: [0xff; 16],
        ..Self::BLANK
    };

    /// Returns whether a change of engine has begun the log. Both digests are then its fingerprint.
    pub(crate) fn is_of_continuation(&self) -> bool {
        self.content == self.stored && self.stored != NO_DIGEST
    }

    /// Returns this restored state at the index `start` of the new log. The digests cover the old
    /// index, so that only restores of the same position match.
    pub(crate) fn moved_to(self, start: Index) -> Self {
        let with_index = |digest| match digest {
            NO_DIGEST => NO_DIGEST,
            _ => {
                truncated(Sha256::new_with_prefix(self.index.0.to_le_bytes()).chain_update(digest))
            }
        };
        Self {
            index: self.index.next().skip_issued(start),
            content: with_index(self.content),
            stored: with_index(self.stored),
        }
    }

    /// Returns whether both describe the same state at the same index.
    pub(crate) fn matches(&self, other: &Self) -> bool {
        let is_same_snapshot = self.stored == other.stored && self.stored != NO_DIGEST;
        self.index == other.index && (self.content == other.content || is_same_snapshot)
    }
}

wire!(InitialState {
    index,
    content,
    stored
});

/// Computes the digest of the bytes that are written to it, or read through it from `R`.
#[derive(Debug)]
pub struct Digesting<R = ()> {
    sha: Sha256,
    reader: R,
}

impl<R> Digesting<R> {
    /// Returns a digest of no bytes.
    pub fn new(from: R) -> Self {
        Self {
            sha: Sha256::new(),
            reader: from,
        }
    }

    /// Returns the first 128 bits of the SHA-256 digest.
    pub fn finish(self) -> [u8; 16] {
        truncated(self.sha)
    }
}

impl Write for Digesting {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.sha.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<R: Read> Read for Digesting<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.reader.read(into)?;
        self.sha.update(&into[..read]);
        Ok(read)
    }
}
