//! Scans the batches of a segment, and collects the evidence that distinguishes a torn tail from
//! damage.
//!
//! A crash leaves a *torn* tail: unfinished writes, in any mixture of old and new sectors. Those
//! writes were never reported durable, so they may be truncated. *Damage* looks the same but
//! affects acknowledged data, which must not be truncated. Each batch records the last batch that
//! was durable when it was written. If a later batch records the invalid batch as durable, the log
//! is damaged. The last write has no later batch, so the node is told of the entries that it may
//! have lost.
//!
//! A recycled file still holds old batches. Their checksums have another seed and their numbers are
//! lower, so they are never mistaken for current batches.

use std::collections::{BTreeMap, VecDeque};

use quorate_consensus_api::{Index, StorageError};

use crate::disk::Folder;
use crate::error::ReadError;
use crate::format::batch::{self, ALIGNMENT, BatchHeader, HEADER_BYTES};
use crate::format::decode_error::DecodeError;
use crate::format::operation::DecodedOp;
use crate::format::segment::{self, Segment, SegmentHeader};
use crate::recovery::lost_tail::{self, LostEntries};
use crate::recovery::read_buffer::{READ_BYTES, ReadBuffer};

/// Reason why a scan cannot advance.
#[derive(Debug)]
pub(crate) enum ScanError {
    /// No valid batch begins at the current offset.
    InvalidBatch(DecodeError),
    /// The file cannot be read.
    Failed(StorageError),
}

impl From<StorageError> for ScanError {
    fn from(error: StorageError) -> Self {
        Self::Failed(error)
    }
}

impl From<DecodeError> for ScanError {
    fn from(error: DecodeError) -> Self {
        Self::InvalidBatch(error)
    }
}

impl From<String> for ScanError {
    fn from(fault: String) -> Self {
        Self::InvalidBatch(fault.into())
    }
}

/// Reads the batches of a segment in order.
pub(crate) struct Scan<'a> {
    segment: &'a Segment,
    buffer: ReadBuffer<'a>,
    /// Offset of the next batch.
    pub(crate) offset: u64,
    /// Number that the next batch must have.
    pub(crate) expected: u64,
    /// Checksum of the last valid header.
    pub(crate) prev_checksum: u32,
    /// Number and end offset of each batch that no later batch confirms as durable.
    unconfirmed_batches: VecDeque<(u64, u64)>,
    /// Highest batch that a valid batch records as durable.
    pub(crate) confirmed_batch: u64,
    /// Offset up to which later batches confirm the segment as durable.
    confirmed_end: u64,
    /// Bytes read from `confirmed_end` on, if the caller wants to rewrite them.
    unconfirmed: Option<Vec<u8>>,
    /// Highest durable file length that a batch records, in pages.
    pub(crate) file_pages: u32,
    /// Latest nonzero [`BatchHeader::segments_needed`]. More recent than the value in the segment
    /// header.
    segments_needed: u32,
    /// True if the last valid batch closed the log.
    pub(crate) is_closed: bool,
    /// True if the last valid batches are an end marker: two empty batches that confirm all earlier
    /// batches as durable.
    pub(crate) has_end_marker: bool,
    /// Number of consecutive batches without operations before `offset`.
    empty_batches: u64,
    /// Scratch buffer for operation headers.
    headers: Vec<u8>,
}

impl<'a> Scan<'a> {
    pub(crate) fn new(segment: &'a Segment, directory: &dyn Folder) -> Result<Self, StorageError> {
        let expected = segment.header.first_batch;
        let prev_checksum = segment.checksum;
        Ok(Self {
            segment,
            buffer: ReadBuffer::new(segment, directory)?,
            offset: segment::HEADER_BYTES,
            expected,
            prev_checksum,
            unconfirmed_batches: VecDeque::new(),
            confirmed_batch: 0,
            confirmed_end: 0,
            unconfirmed: None,
            file_pages: 0,
            segments_needed: 0,
            is_closed: false,
            // Segment 1 has only a header and no predecessor, so it needs no end marker. Every
            // other segment was written to.
            has_end_marker: segment.header.seq == 1,
            empty_batches: 0,
            headers: Vec::new(),
        })
    }

    /// Starts collecting the bytes that may not be durable. Call before the first batch is read.
    pub(crate) fn keep_unconfirmed(&mut self) -> Result<(), ReadError> {
        let page = self.buffer.at(0, segment::HEADER_BYTES as usize)?;
        if SegmentHeader::decode(page) != Ok((self.segment.header, self.segment.checksum)) {
            return Err(segment::damaged(
                self.segment.path.clone(),
                "its header differs between two reads",
            ));
        }
        self.unconfirmed = Some(page.to_vec());
        Ok(())
    }

    /// Returns the collected bytes that may not be durable. They end at the current offset.
    pub(crate) fn take_unconfirmed(&mut self) -> Vec<u8> {
        self.unconfirmed.take().unwrap_or_default()
    }

    pub(crate) const fn file_bytes(&self) -> u64 {
        self.buffer.file_bytes()
    }

    /// Reads the next batch, and calls `each` with every operation, its file offset and its length.
    /// If the batch is invalid, the scan does not advance, and the caller must discard the
    /// operations passed to `each`.
    pub(crate) fn next(
        &mut self,
        mut each: impl FnMut(DecodedOp<'_>, u64, u32),
    ) -> Result<(), ScanError> {
        let seed = self.segment.seed;
        let offset = self.offset;
        let at = self.buffer.at(offset, HEADER_BYTES)?;
        let decoded = BatchHeader::decode(at, seed, offset);
        let (header, checksum) =
            decoded.ok_or_else(|| "there is no batch header here".to_owned())?;
        if !self.follows(&header) {
            return Err(format!(
                "found batch {}, which does not follow the previous batch",
                header.seq
            )
            .into());
        }
        let bytes = HEADER_BYTES.saturating_add(header.body_bytes as usize);
        let whole = self.buffer.at(offset, bytes)?;
        if whole.len() < bytes || !bytes.is_multiple_of(ALIGNMENT as usize) {
            return Err("the batch is cut short".to_owned().into());
        }
        let body_at = offset + HEADER_BYTES as u64;
        batch::decode_body(
            &header,
            &whole[HEADER_BYTES..],
            seed,
            &mut self.headers,
            |op, at, bytes| {
                each(op, body_at + at as u64, bytes as u32);
            },
        )?;
        if let Some(unconfirmed) = &mut self.unconfirmed {
            unconfirmed.extend_from_slice(whole);
        }
        self.offset += bytes as u64;
        self.expected = self.expected.saturating_add(1);
        self.prev_checksum = checksum;
        self.record_batch(&header);
        Ok(())
    }

    /// Updates the scan state with the header of the valid batch that was just read.
    fn record_batch(&mut self, header: &BatchHeader) {
        self.confirmed_batch = self.confirmed_batch.max(header.durable_seq);
        let before = self.confirmed_end;
        while let Some(&(seq, end)) = self.unconfirmed_batches.front()
            && seq <= header.durable_seq
        {
            self.confirmed_end = end;
            self.unconfirmed_batches.pop_front();
        }
        if let Some(unconfirmed) = &mut self.unconfirmed {
            unconfirmed.drain(..(self.confirmed_end - before) as usize);
        }
        self.unconfirmed_batches
            .push_back((header.seq, self.offset));
        self.file_pages = self.file_pages.max(header.file_pages);
        if header.segments_needed > 0 {
            self.segments_needed = header.segments_needed;
        }
        self.is_closed = header.is_end;
        self.empty_batches = if header.op_count == 0 {
            self.empty_batches + 1
        } else {
            0
        };
        // A single empty batch only pads a sector. An end marker has two.
        self.has_end_marker = self.empty_batches > 1;
    }

    /// Returns the oldest segment that must exist, according to this segment.
    pub(crate) fn oldest_needed(&self) -> u64 {
        let SegmentHeader {
            seq, oldest_needed, ..
        } = self.segment.header;
        if self.segments_needed == 0 {
            return oldest_needed;
        }
        // The count includes this segment.
        let earlier_segments = u64::from(self.segments_needed - 1);
        seq.saturating_sub(earlier_segments).max(oldest_needed)
    }

    /// Returns header and body of the invalid batch at the current offset, if the header is valid
    /// and has the expected number.
    fn invalid_batch(&mut self) -> Result<Option<(BatchHeader, &[u8])>, StorageError> {
        let header = BatchHeader::decode(
            self.buffer.at(self.offset, HEADER_BYTES)?,
            self.segment.seed,
            self.offset,
        );
        let Some((header, _)) = header.filter(|(header, _)| header.seq == self.expected) else {
            return Ok(None);
        };
        let body = self.buffer.at(
            self.offset + HEADER_BYTES as u64,
            header.body_bytes as usize,
        )?;
        Ok(Some((header, body)))
    }

    /// Returns the lowest and highest index of the entries that can be identified in the invalid
    /// batch.
    pub(crate) fn salvage(&mut self) -> Result<Option<(Index, Index)>, StorageError> {
        let seed = self.segment.seed;
        Ok(self
            .invalid_batch()?
            .and_then(|(_, body)| batch::salvage_indices(body, seed)))
    }

    /// Returns whether all checksums of the invalid batch match. A torn write never leaves such a
    /// batch.
    pub(crate) fn has_valid_checksums(&mut self) -> Result<bool, StorageError> {
        let seed = self.segment.seed;
        let prev_checksum = self.prev_checksum;
        Ok(self.invalid_batch()?.is_some_and(|(header, body)| {
            header.prev_checksum == prev_checksum
                && body.len() == header.body_bytes as usize
                && batch::has_valid_checksums(&header, body, seed)
        }))
    }

    /// Returns whether a batch with `header` directly follows the last valid batch.
    const fn follows(&self, header: &BatchHeader) -> bool {
        header.seq == self.expected && header.prev_checksum == self.prev_checksum
    }

    /// Searches the rest of the file for batch headers. Only meaningful in the last segment.
    pub(crate) fn tail(&mut self) -> Result<Tail, StorageError> {
        let mut tail = Tail::blank(self.expected);
        let seed = self.segment.seed;
        let file_bytes = self.file_bytes();
        let mut from = self.offset;
        let header_bytes = self.buffer.at(from, HEADER_BYTES)?;
        tail.begins_blank = header_bytes.iter().all(|byte| *byte == 0);
        let batch_number_limit = self
            .expected
            .saturating_add(file_bytes / HEADER_BYTES as u64);
        while from < file_bytes {
            let chunk = self.buffer.at(from, READ_BYTES)?;
            let is_end = from + chunk.len() as u64 == file_bytes;
            if chunk.iter().all(|byte| *byte == 0) {
                from += chunk.len() as u64;
                continue;
            }
            tail.is_blank = false;
            // A header that begins near the end of this chunk is found with the next chunk.
            let scanned_bytes = if is_end {
                chunk.len()
            } else {
                chunk.len() - HEADER_BYTES
            };
            for at in (0..scanned_bytes).step_by(ALIGNMENT as usize) {
                let offset = from + at as u64;
                let Some((header, _)) = BatchHeader::decode(&chunk[at..], seed, offset) else {
                    continue;
                };
                // A number higher than the file could hold shows that the bytes only look like a
                // header.
                if header.seq >= batch_number_limit {
                    continue;
                }
                tail.is_torn = true;
                tail.highest_seq = tail.highest_seq.max(header.seq);
                tail.file_pages = tail.file_pages.max(header.file_pages);
                if header.durable_seq >= self.expected {
                    tail.proof.get_or_insert(offset);
                }
            }
            from += scanned_bytes as u64;
        }
        if tail.is_torn {
            tail.entries = self.identify_entries(tail.highest_seq)?;
        }
        Ok(tail)
    }

    /// Identifies the entries from the invalid batch up to the batch `last`. That needs the headers
    /// of all batches and operations, including the empty batch that ends a write.
    fn identify_entries(&mut self, last: u64) -> Result<LostEntries, StorageError> {
        let seed = self.segment.seed;
        let mut tails = BTreeMap::new();
        let mut offset = self.offset;
        for seq in self.expected..=last {
            let decoded = BatchHeader::decode(self.buffer.at(offset, HEADER_BYTES)?, seed, offset);
            let Some((header, _)) = decoded.filter(|(header, _)| header.seq == seq) else {
                break;
            };
            offset += HEADER_BYTES as u64;
            let body = self.buffer.at(offset, header.body_bytes as usize)?;
            if lost_tail::identify(&header, body, seed, &mut tails).is_none() {
                break;
            }
            if seq == last && header.op_count == 0 {
                return Ok(LostEntries::Known(tails));
            }
            offset += u64::from(header.body_bytes);
        }
        Ok(LostEntries::Unknown)
    }
}

/// Findings about the bytes after the last valid batch.
pub(crate) struct Tail {
    /// Highest number of any batch found, valid or torn.
    pub(crate) highest_seq: u64,
    /// Offset of a header that records the invalid batch as durable, which proves damage.
    pub(crate) proof: Option<u64>,
    /// Highest durable file length that a header in the tail records, in pages.
    pub(crate) file_pages: u32,
    /// True if the tail is all zeros.
    pub(crate) is_blank: bool,
    /// True if the tail has a batch header of the current segment. Other nonzero bytes may be a
    /// torn batch or stale data of a recycled file.
    pub(crate) is_torn: bool,
    /// True if the place of the next batch header has only zeros.
    pub(crate) begins_blank: bool,
    /// The entries that a write in the tail may have had.
    pub(crate) entries: LostEntries,
}

impl Tail {
    /// Returns an all-zero tail after the batch `expected - 1`.
    pub(crate) const fn blank(expected: u64) -> Self {
        let highest_seq = expected.saturating_sub(1);
        Self {
            highest_seq,
            proof: None,
            file_pages: 0,
            is_blank: true,
            is_torn: false,
            begins_blank: true,
            entries: LostEntries::Unknown,
        }
    }
}
