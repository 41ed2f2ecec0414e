//! The preparation of one spare, from its first byte to its final name.

use std::io;
use std::sync::Arc;

use consensus_api::StorageError;
use consensus_api::mutation::mutated;

use crate::disk::{File, Folder};
use crate::recycled::Recycled;
use crate::segment::{self, UNFINISHED};

/// A file is filled in pieces of this size, each synced before the next: a sync of the log waits for one piece at most.
pub(super) const PIECE_BYTES: u64 = 256 << 10;
/// If much is wanted at once, the log is writing a lot itself, and larger pieces take less disk time.
const PIECE_BYTES_MAX: u64 = 1 << 20;
static ZEROS: [u8; PIECE_BYTES_MAX as usize] = [0; PIECE_BYTES_MAX as usize];

/// A file that is becoming a spare. Until then it has a temporary name, so that the next start removes it.
pub(crate) struct Allocation {
    seq: u64,
    bytes: u64,
    file: Arc<dyn File>,
    /// Filled durably up to here.
    filled: u64,
}

/// Prepares a spare of this length in one go.
pub(crate) fn prepare(folder: &dyn Folder, seq: u64, bytes: u64) -> Result<Arc<dyn File>, StorageError> {
    Allocation::begin(folder, seq, bytes, None)?.fill(folder, || bytes)?.finish(folder)
}

/// The spare for segment `seq` that an earlier process has prepared, if it exists and has this length.
pub(crate) fn adopt(
    folder: &dyn Folder,
    seq: u64,
    bytes: u64,
) -> Result<Option<Arc<dyn File>>, StorageError> {
    let look = || {
        let file = folder.open(&segment::file_name(seq))?;
        let mut page = segment::page(&[]);
        if file.size()? != bytes {
            return Ok(None);
        }
        file.read_at(&mut page, 0)?;
        Ok((page == segment::page(&segment::SPARE_MAGIC)).then_some(file))
    };
    look().map_err(StorageError::io("cannot read", folder.path().join(segment::file_name(seq))))
}

fn unfinished_name(seq: u64) -> String {
    format!("{seq:016x}{UNFINISHED}")
}

/// Does a step of the preparation of segment `seq`. Removes the file after an error.
fn attempt<T>(
    folder: &dyn Folder,
    seq: u64,
    work: impl FnOnce() -> io::Result<T>,
) -> Result<T, StorageError> {
    work().map_err(|error| {
        // Frees the space. If the removal fails, the next start repeats it.
        drop(folder.remove(&unfinished_name(seq)));
        StorageError::io("cannot prepare a segment", folder.path().join(segment::file_name(seq)))(error)
    })
}

impl Allocation {
    /// Begins a file of this length; from a `recycled` one, if there is any, whose blocks are already allocated.
    pub(crate) fn begin(
        folder: &dyn Folder,
        seq: u64,
        bytes: u64,
        recycled: Option<&Recycled>,
    ) -> Result<Self, StorageError> {
        attempt(folder, seq, || {
            let name = unfinished_name(seq);
            let is_recycled = recycled.map_or(Ok(false), |recycled| recycled.take(&name))?;
            let file = if is_recycled { folder.open(&name)? } else { folder.create(&name)? };
            if !mutated("file/spare-not-marked") {
                file.write_at(&segment::page(&segment::SPARE_MAGIC), 0)?;
            }
            let filled = if is_recycled { bytes } else { segment::HEADER_BYTES };
            Ok(Self { seq, bytes, file, filled })
        })
    }

    /// Fills the file with zeros until `wanted_bytes` are filled.
    pub(crate) fn fill(
        mut self,
        folder: &dyn Folder,
        wanted_bytes: impl Fn() -> u64,
    ) -> Result<Self, StorageError> {
        while let missing @ 1.. = wanted_bytes().min(self.bytes).saturating_sub(self.filled) {
            let piece = missing.min(PIECE_BYTES_MAX);
            attempt(folder, self.seq, || {
                self.file.fill_at(&ZEROS[..piece as usize], self.filled)?;
                self.file.sync()
            })?;
            self.filled += piece;
        }
        Ok(self)
    }

    pub(crate) const fn file(&self) -> &Arc<dyn File> {
        &self.file
    }

    pub(crate) fn write(&self, folder: &dyn Folder, bytes: &[u8]) -> Result<(), StorageError> {
        attempt(folder, self.seq, || {
            self.file.write_at(bytes, 0)?;
            self.file.sync()
        })
    }

    pub(super) const fn is_filled(&self) -> bool {
        self.filled == self.bytes
    }

    pub(crate) fn finish(self, folder: &dyn Folder) -> Result<Arc<dyn File>, StorageError> {
        attempt(folder, self.seq, || {
            // The content must be durable before the file has its name: it tells whether the file is a segment or a spare.
            self.file.sync()?;
            folder.rename(&unfinished_name(self.seq), &segment::file_name(self.seq))?;
            if !mutated("file/segment-name-not-synced") {
                folder.sync()?;
            }
            Ok(self.file)
        })
    }
}
