//! [`WriteGroup`]: the encoded batches of one group commit, which share one write and one sync.
//!
//! The submitting thread encodes each batch, because the entries are in its CPU cache. The writer
//! thread, which is usually in a sync at that time, only adds the header with the batch's position.
//! If the log has rotated to another segment in between, the writer also recomputes the operation
//! checksums ([`WriteGroup::write_header`]).
//!
//! A *segment* is one file of the log. A *part* is one operation, or consecutive entries that the
//! index records together.

use quorate_consensus_api::{Batch, WriteSeq};

use crate::format::batch::{self, BatchPosition, Body, HEADER_BYTES};
use crate::format::operation::{LogOp, Seed};
use crate::index::parts::{self, Part};

/// Buffer capacity in bytes that is kept for reuse. A larger buffer is shrunk.
const BUFFER_KEPT_BYTES: usize = 1 << 20;

/// Encoded batches for one write, in segment order.
#[derive(Default)]
pub(crate) struct WriteGroup {
    bytes: Vec<u8>,
    /// The operations of all batches, in the form that updates the log summaries and the index.
    parts: Vec<Part>,
    batches: Vec<EncodedBatch>,
    /// Number of batches written. The remaining batches wait for disk space.
    written: usize,
}

/// Location and checksum state of one batch in a [`WriteGroup`].
#[derive(Clone, Copy)]
pub(crate) struct EncodedBatch {
    pub(crate) seq: WriteSeq,
    /// Start offset in the group's buffer. Equal to `end` if the batch has no operations.
    pub(crate) start: usize,
    pub(crate) end: usize,
    /// The batch's parts are `first_part..end_of_parts` of the group's parts.
    first_part: usize,
    end_of_parts: usize,
    /// The seed with which the checksums of the operations were computed.
    seed: Seed,
    /// The count and the checksum of the operations, for the batch header.
    body: Body,
}

impl EncodedBatch {
    pub(crate) const fn is_empty(&self) -> bool {
        self.start == self.end
    }
}

impl WriteGroup {
    /// Appends `batch`, with checksums for a segment with `seed`. `log_op`, which selects or
    /// removes the log of a consensus group, precedes the batch's operations. The batch header
    /// stays zeroed until `write_header`.
    pub(crate) fn push(&mut self, seq: WriteSeq, log_op: Option<LogOp>, batch: &Batch, seed: Seed) {
        let start = self.bytes.len();
        let first_part = self.parts.len();
        let mut body = Body::default();
        if !batch.is_empty() || log_op.is_some() {
            self.bytes.resize(start + HEADER_BYTES, 0);
            if let Some(log_op) = log_op {
                body.push_log_op(log_op, seed, &mut self.bytes);
                self.parts.push(Part::Log(log_op));
            }
            let mut ops = batch.ops();
            while !ops.is_empty() {
                let at = self.bytes.len();
                let (encoded_ops, following) = ops.split_at(body.push(ops, seed, &mut self.bytes));
                let offset = at - start - HEADER_BYTES;
                let bytes = self.bytes.len() - at;
                parts::push(
                    &mut self.parts,
                    first_part,
                    encoded_ops,
                    offset as u64,
                    bytes,
                );
                ops = following;
            }
        }
        let end = self.bytes.len();
        let end_of_parts = self.parts.len();
        self.batches.push(EncodedBatch {
            seq,
            start,
            end,
            first_part,
            end_of_parts,
            seed,
            body,
        });
    }

    /// Writes the header of the batch `number` once its position is known. Returns the header's
    /// checksum.
    pub(crate) fn write_header(&mut self, number: usize, position: &BatchPosition) -> u32 {
        let batch = &mut self.batches[number];
        let bytes = &mut self.bytes[batch.start..batch.end];
        if batch.seed != position.seed {
            // The log has rotated to another segment since the batch was encoded.
            batch.body = Body::reseed(&mut bytes[HEADER_BYTES..], position.seed);
            batch.seed = position.seed;
        }
        batch.body.write_header(bytes, position)
    }

    /// Appends a batch without operations, padded with `zeros` zeros. Returns the header's
    /// checksum.
    pub(crate) fn push_padding_batch(&mut self, zeros: usize, position: &BatchPosition) -> u32 {
        batch::encode(&[], zeros, position, &mut self.bytes)
    }

    /// Appends zeros that belong to no batch, to extend the write to the end of a page.
    pub(crate) fn push_zeros(&mut self, zeros: usize) {
        self.bytes.resize(self.bytes.len() + zeros, 0);
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns all batches, including those already written.
    pub(crate) fn batches(&self) -> &[EncodedBatch] {
        &self.batches
    }

    /// Returns the parts of `batch`, with offsets relative to the batch body.
    pub(crate) fn parts(&self, batch: &EncodedBatch) -> &[Part] {
        &self.parts[batch.first_part..batch.end_of_parts]
    }

    pub(crate) const fn written(&self) -> usize {
        self.written
    }

    pub(crate) fn set_written(&mut self, count: usize) {
        self.written = count;
    }

    /// Returns whether all batches are written.
    pub(crate) fn is_done(&self) -> bool {
        self.written == self.batches.len()
    }

    /// Empties the group for reuse.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(BUFFER_KEPT_BYTES);
        self.parts.clear();
        self.batches.clear();
        self.written = 0;
    }
}

#[cfg(test)]
mod tests;
