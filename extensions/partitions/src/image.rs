//! [`Image`]: the description of a partition's state at one position of its log, as a backup stores
//! it. [`Spool`] holds its chunks.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::sync::Mutex;

use bytes::Bytes;
use quorate_lock::lock;
use serde::{Deserialize, Serialize};

use crate::span::Span;

/// The description of an *image*: a partition's state at one position of its log. Backups and logs
/// store this struct.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Image {
    /// The keys that the image covers.
    pub(crate) span: Span,
    /// The version of the user's state machine that the chunks need: the agreed version, unless a
    /// page needs a later version.
    pub(crate) version: u32,
    /// True if each chunk is the command of a [`Page`](crate::Page). Otherwise the chunks together
    /// are a snapshot.
    pub(crate) is_on_disk: bool,
    /// Number of chunks.
    pub(crate) chunks: u64,
    /// Total size of the chunks.
    pub(crate) bytes: u64,
    /// The CRC32C of all chunks.
    pub(crate) checksum: u32,
}

impl Image {
    pub(crate) const fn format(&self) -> ImageFormat {
        ImageFormat {
            version: self.version,
            is_on_disk: self.is_on_disk,
        }
    }

    /// Returns the image of the same keys whose chunks have `version`, and sum up to `tally`.
    pub(crate) fn migrated(&self, version: u32, tally: Tally) -> Self {
        Self {
            span: self.span.clone(),
            version,
            is_on_disk: self.is_on_disk,
            chunks: tally.chunks,
            bytes: tally.bytes,
            checksum: tally.checksum,
        }
    }

    pub(crate) const fn tally(&self) -> Tally {
        Tally {
            chunks: self.chunks,
            bytes: self.bytes,
            checksum: self.checksum,
        }
    }
}

/// What a program must support to import an [`Image`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct ImageFormat {
    pub(crate) version: u32,
    pub(crate) is_on_disk: bool,
}

/// The number, total size and checksum of a sequence of chunks.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub(crate) chunks: u64,
    bytes: u64,
    checksum: u32,
}

impl Tally {
    pub(crate) fn add(&mut self, chunk: &[u8]) {
        self.chunks += 1;
        self.bytes += chunk.len() as u64;
        self.checksum = crc32c::crc32c_append(self.checksum, chunk);
    }
}

/// The chunks of an image: in memory for a partition in memory, and otherwise in a temporary file.
pub(crate) struct Spool {
    tally: Tally,
    chunks: Chunks,
}

/// The storage of the chunks of a [`Spool`].
enum Chunks {
    Memory(Vec<Bytes>),
    /// The file, and the offset and the length of each chunk.
    File(Mutex<File>, Vec<(u64, usize)>),
}

impl Spool {
    pub(crate) fn in_memory(chunks: Vec<Bytes>) -> Self {
        let mut tally = Tally::default();
        chunks.iter().for_each(|chunk| tally.add(chunk));
        Self {
            tally,
            chunks: Chunks::Memory(chunks),
        }
    }

    /// Writes `chunks` to the empty `file`.
    pub(crate) fn in_file<E: From<io::Error>>(
        mut file: File,
        chunks: impl Iterator<Item = Result<Bytes, E>>,
    ) -> Result<Self, E> {
        let mut tally = Tally::default();
        let mut extents = Vec::new();
        for chunk in chunks {
            let chunk = chunk?;
            file.write_all(&chunk)?;
            extents.push((tally.bytes, chunk.len()));
            tally.add(&chunk);
        }
        Ok(Self {
            tally,
            chunks: Chunks::File(Mutex::new(file), extents),
        })
    }

    /// Returns the description of these chunks, as the image of the keys `span`.
    pub(crate) const fn image(&self, span: Span, version: u32) -> Image {
        let Tally {
            chunks,
            bytes,
            checksum,
        } = self.tally;
        Image {
            span,
            version,
            is_on_disk: matches!(self.chunks, Chunks::File(..)),
            chunks,
            bytes,
            checksum,
        }
    }

    /// Returns the size in bytes of the largest chunk.
    pub(crate) fn chunk_bytes_max(&self) -> usize {
        match &self.chunks {
            Chunks::Memory(chunks) => chunks.iter().map(Bytes::len).max(),
            Chunks::File(_, extents) => extents.iter().map(|(_, len)| *len).max(),
        }
        .unwrap_or(0)
    }

    /// Returns a chunk. May block.
    pub(crate) fn chunk(&self, number: u64) -> io::Result<Bytes> {
        let missing = || io::Error::other(format!("the image has no chunk {number}"));
        let number = usize::try_from(number).map_err(|_| missing())?;
        match &self.chunks {
            Chunks::Memory(chunks) => chunks.get(number).cloned().ok_or_else(missing),
            Chunks::File(file, extents) => {
                let &(offset, len) = extents.get(number).ok_or_else(missing)?;
                let mut file = lock(file);
                let mut chunk = vec![0; len];
                file.seek(SeekFrom::Start(offset))?;
                file.read_exact(&mut chunk)?;
                Ok(chunk.into())
            }
        }
    }
}
