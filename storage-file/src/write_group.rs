//! [`WriteGroup`]: submitted batches, encoded as they will be written, with one write and one sync.
//!
//! The submitting thread encodes each batch, because the entries are in its processor's cache. So the log's thread, which has a sync
//! under way meanwhile, need not fetch them. It only adds the header with the batch's position. If the log has moved on to another
//! segment by then, it recomputes the checksums of the operations ([`WriteGroup::seal`]).

use consensus_api::{Batch, WriteSeq};

use crate::batch::{self, BatchPosition, Body, HEADER_BYTES};
use crate::operation::{LogOp, Seed};
use crate::parts::{self, Part};

/// A larger buffer, left by a huge group, is shrunk.
const BUFFER_KEPT_BYTES: usize = 1 << 20;

/// Batches for one write, encoded in the order in which they will be in the segment.
#[derive(Default)]
pub(crate) struct WriteGroup {
    bytes: Vec<u8>,
    parts: Vec<Part>,
    batches: Vec<Encoded>,
    /// The number of batches written. The others wait for disk space.
    written: usize,
}

/// One batch of a group.
#[derive(Clone, Copy)]
pub(crate) struct Encoded {
    pub(crate) seq: WriteSeq,
    /// Its start and end in the group's bytes; equal if it has no operations.
    pub(crate) start: usize,
    pub(crate) end: usize,
    first_part: usize,
    end_of_parts: usize,
    seed: Seed,
    body: Body,
}

impl Encoded {
    pub(crate) const fn is_empty(&self) -> bool {
        self.start == self.end
    }
}

impl WriteGroup {
    /// Encodes a batch at the end, for a segment with this seed. `log_op` precedes its operations. Its header stays blank.
    pub(crate) fn push(&mut self, seq: WriteSeq, log_op: Option<LogOp>, batch: &Batch, seed: Seed) {
        let (start, first_part) = (self.bytes.len(), self.parts.len());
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
                let (together, behind) = ops.split_at(body.push(ops, seed, &mut self.bytes));
                let (offset, bytes) = (at - start - HEADER_BYTES, self.bytes.len() - at);
                parts::push(&mut self.parts, first_part, together, offset as u64, bytes);
                ops = behind;
            }
        }
        let (end, end_of_parts) = (self.bytes.len(), self.parts.len());
        self.batches.push(Encoded { seq, start, end, first_part, end_of_parts, seed, body });
    }

    /// Writes the header of a batch, now that its position is known. Returns the header's checksum.
    pub(crate) fn seal(&mut self, number: usize, position: &BatchPosition) -> u32 {
        let batch = &mut self.batches[number];
        let bytes = &mut self.bytes[batch.start..batch.end];
        if batch.seed != position.seed {
            // The log has moved on to another segment in the meantime.
            batch.body = Body::seed_again(&mut bytes[HEADER_BYTES..], position.seed);
            batch.seed = position.seed;
        }
        batch.body.seal(bytes, position)
    }

    /// Appends a batch without operations, padded with this many zeros. Returns its header's checksum.
    pub(crate) fn fill(&mut self, zeros: usize, position: &BatchPosition) -> u32 {
        batch::encode(&[], zeros, position, &mut self.bytes)
    }

    pub(crate) fn leave_blank(&mut self, zeros: usize) {
        self.bytes.resize(self.bytes.len() + zeros, 0);
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// All batches, including written ones.
    pub(crate) fn batches(&self) -> &[Encoded] {
        &self.batches
    }

    /// The changes in a batch. Offsets count from the start of its body.
    pub(crate) fn parts(&self, batch: &Encoded) -> &[Part] {
        &self.parts[batch.first_part..batch.end_of_parts]
    }

    pub(crate) const fn written(&self) -> usize {
        self.written
    }

    pub(crate) fn set_written(&mut self, count: usize) {
        self.written = count;
    }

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
