//! [`ReadBuffer`]: reads a segment file sequentially with large reads and little memory.

use std::sync::Arc;

use quorate_consensus_api::StorageError;

use crate::disk::{File, Folder};
use crate::format::segment::Segment;

/// Size of one read in bytes: efficient for a disk, and small enough for the CPU cache.
pub(crate) const READ_BYTES: usize = 512 << 10;

/// Sliding read buffer over a segment file.
pub(crate) struct ReadBuffer<'a> {
    segment: &'a Segment,
    file: Arc<dyn File>,
    file_bytes: u64,
    /// File offset of the buffer's first byte.
    start: u64,
    buffer: Vec<u8>,
    /// Number of valid bytes in the buffer.
    filled: usize,
}

impl<'a> ReadBuffer<'a> {
    pub(crate) fn new(segment: &'a Segment, directory: &dyn Folder) -> Result<Self, StorageError> {
        let opened = segment
            .file(directory)
            .and_then(|file| Ok((file.size()?, file)));
        let (file_bytes, file) = opened.map_err(StorageError::io("cannot read", &segment.path))?;
        Ok(Self {
            segment,
            file,
            file_bytes,
            start: 0,
            buffer: Vec::new(),
            filled: 0,
        })
    }

    /// Returns the length that the file had when it was opened.
    pub(crate) const fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Returns `bytes` bytes at `offset`, or fewer at the end of the file. Seeking backwards
    /// rereads the file.
    pub(crate) fn at(&mut self, offset: u64, bytes: usize) -> Result<&[u8], StorageError> {
        let remaining = self.file_bytes.saturating_sub(offset);
        let wanted = usize::try_from(remaining).unwrap_or(usize::MAX).min(bytes);
        if wanted == 0 {
            return Ok(&[]);
        }
        let end = offset + wanted as u64;
        if offset < self.start || end > self.start + self.filled as u64 {
            self.advance(offset, wanted)?;
        }
        let from = (offset - self.start) as usize;
        Ok(&self.buffer[from..from + wanted])
    }

    /// Moves the buffer to `offset` and fills it with at least `wanted` bytes. Bytes that are
    /// already buffered are not read again.
    fn advance(&mut self, offset: u64, wanted: usize) -> Result<(), StorageError> {
        let retained_bytes = match offset
            .checked_sub(self.start)
            .and_then(|skipped_bytes| usize::try_from(skipped_bytes).ok())
        {
            Some(skipped_bytes) if skipped_bytes < self.filled => {
                self.buffer.copy_within(skipped_bytes..self.filled, 0);
                self.filled - skipped_bytes
            }
            _ => 0,
        };
        self.start = offset;
        self.filled = retained_bytes;
        let remaining = usize::try_from(self.file_bytes - offset).unwrap_or(usize::MAX);
        let capacity = READ_BYTES.max(wanted).min(remaining);
        if self.buffer.len() < capacity {
            self.buffer.resize(capacity, 0);
        }
        let capacity = self.buffer.len().min(remaining);
        let read = self.file.read_at(
            &mut self.buffer[retained_bytes..capacity],
            offset + retained_bytes as u64,
        );
        read.map_err(StorageError::io("cannot read", &self.segment.path))?;
        self.filled = capacity;
        Ok(())
    }
}
