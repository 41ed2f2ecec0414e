//! Preallocation of one spare (an unused segment file): creation, zero-filling and the final
//! rename.

use std::io;
use std::sync::Arc;

use quorate_consensus_api::StorageError;
use quorate_mutation::mutated;

use crate::disk::{File, Folder};
use crate::format::segment::{self, UNFINISHED};
use crate::write::recycled::Recycled;

/// Granularity of zero-filling in bytes. Each chunk is synced before the next, so a sync of the log
/// waits for at most one chunk.
pub(super) const CHUNK_BYTES: u64 = 256 << 10;
/// Maximum chunk size in bytes. Larger chunks take less disk time, and are used when the log itself
/// writes a lot.
const CHUNK_BYTES_MAX: u64 = 1 << 20;
static ZEROS: [u8; CHUNK_BYTES_MAX as usize] = [0; CHUNK_BYTES_MAX as usize];

/// A spare in progress. The file has a temporary name, so that the next start removes it.
pub(crate) struct Allocation {
    /// Number of the segment that the spare will become.
    seq: u64,
    /// Length of the finished spare.
    bytes: u64,
    file: Arc<dyn File>,
    /// Offset up to which the file is durably filled.
    filled: u64,
}

/// Preallocates a spare of `bytes` bytes synchronously.
pub(crate) fn prepare(
    directory: &dyn Folder,
    seq: u64,
    bytes: u64,
) -> Result<Arc<dyn File>, StorageError> {
    Allocation::begin(directory, seq, bytes, None)?
        .fill(directory, || bytes)?
        .finish(directory)
}

/// Opens the spare for the segment `seq` that an earlier process preallocated. Returns `None`
/// unless the file is a spare of `bytes` bytes.
pub(crate) fn adopt(
    directory: &dyn Folder,
    seq: u64,
    bytes: u64,
) -> Result<Option<Arc<dyn File>>, StorageError> {
    let open = || {
        let file = directory.open(&segment::file_name(seq))?;
        let mut page = segment::page(&[]);
        if file.size()? != bytes {
            return Ok(None);
        }
        file.read_at(&mut page, 0)?;
        Ok((page == segment::page(&segment::SPARE_MAGIC)).then_some(file))
    };
    open().map_err(StorageError::io(
        "cannot read",
        directory.path().join(segment::file_name(seq)),
    ))
}

fn unfinished_name(seq: u64) -> String {
    format!("{seq:016x}{UNFINISHED}")
}

/// Runs one preallocation step for the segment `seq`. Removes the temporary file after an error.
fn attempt<T>(
    directory: &dyn Folder,
    seq: u64,
    work: impl FnOnce() -> io::Result<T>,
) -> Result<T, StorageError> {
    work().map_err(|error| {
        // Free the space. If the removal fails, the next start retries.
        drop(directory.remove(&unfinished_name(seq)));
        StorageError::io(
            "cannot prepare a segment",
            directory.path().join(segment::file_name(seq)),
        )(error)
    })
}

impl Allocation {
    /// Starts a spare of `bytes` bytes. Reuses a file from `recycled` if possible, because its
    /// blocks are already allocated.
    pub(crate) fn begin(
        directory: &dyn Folder,
        seq: u64,
        bytes: u64,
        recycled: Option<&Recycled>,
    ) -> Result<Self, StorageError> {
        attempt(directory, seq, || {
            let name = unfinished_name(seq);
            let is_recycled = match recycled {
                Some(recycled) => recycled.take(&name)?,
                None => false,
            };
            let file = if is_recycled {
                directory.open(&name)?
            } else {
                directory.create(&name)?
            };
            if !mutated("file/spare-not-marked") {
                file.write_at(&segment::page(&segment::SPARE_MAGIC), 0)?;
            }
            let filled = if is_recycled {
                bytes
            } else {
                segment::HEADER_BYTES
            };
            Ok(Self {
                seq,
                bytes,
                file,
                filled,
            })
        })
    }

    /// Fills the file with zeros up to `wanted_bytes()`, which is queried again after each chunk.
    pub(crate) fn fill(
        mut self,
        directory: &dyn Folder,
        wanted_bytes: impl Fn() -> u64,
    ) -> Result<Self, StorageError> {
        while let missing @ 1.. = wanted_bytes().min(self.bytes).saturating_sub(self.filled) {
            let chunk = missing.min(CHUNK_BYTES_MAX);
            attempt(directory, self.seq, || {
                self.file.fill_at(&ZEROS[..chunk as usize], self.filled)?;
                self.file.sync()
            })?;
            self.filled += chunk;
        }
        Ok(self)
    }

    pub(crate) const fn file(&self) -> &Arc<dyn File> {
        &self.file
    }

    /// Writes `bytes` at the start of the file, and syncs.
    pub(crate) fn write(&self, directory: &dyn Folder, bytes: &[u8]) -> Result<(), StorageError> {
        attempt(directory, self.seq, || {
            self.file.write_at(bytes, 0)?;
            self.file.sync()
        })
    }

    pub(super) const fn is_filled(&self) -> bool {
        self.filled == self.bytes
    }

    /// Syncs the file and durably renames it to its segment name.
    pub(crate) fn finish(self, directory: &dyn Folder) -> Result<Arc<dyn File>, StorageError> {
        attempt(directory, self.seq, || {
            // The content must be durable before the rename, because recovery tells a segment from
            // a spare by the content.
            self.file.sync()?;
            directory.rename(&unfinished_name(self.seq), &segment::file_name(self.seq))?;
            if !mutated("file/segment-name-not-synced") {
                directory.sync()?;
            }
            Ok(self.file)
        })
    }
}
