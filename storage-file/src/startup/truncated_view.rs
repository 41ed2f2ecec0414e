//! [`TruncatedView`]: a log's directory as a truncation would leave it. The view changes no file.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::disk::{File, Folder, Lock};
use crate::format::segment;

/// A position at which a log is cut off. Earlier positions compare as less.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Cut {
    /// The number of the segment.
    pub(super) seq: u64,
    /// The position in the segment, in bytes. A cut within the header removes the segment.
    pub(super) offset: u64,
}

impl Cut {
    /// A position after every log.
    pub(super) const NONE: Self = Self {
        seq: u64::MAX,
        offset: u64::MAX,
    };

    /// Returns whether any part of the segment `seq` remains.
    pub(super) const fn keeps(self, seq: u64) -> bool {
        seq < self.seq || (seq == self.seq && self.offset >= segment::HEADER_BYTES)
    }
}

/// A read-only view of `directory` without the data from `cut` on.
pub(super) struct TruncatedView {
    pub(super) directory: Arc<dyn Folder>,
    pub(super) cut: Cut,
}

fn read_only_error<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Folder for TruncatedView {
    fn path(&self) -> &Path {
        self.directory.path()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = self.directory.list()?;
        names.retain(|name| segment::seq_of(name).is_none_or(|seq| self.cut.keeps(seq)));
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = self.directory.open(name)?;
        if segment::seq_of(name) != Some(self.cut.seq) {
            return Ok(file);
        }
        let size = file.size()?;
        let mut kept = vec![0; size.min(self.cut.offset) as usize];
        file.read_at(&mut kept, 0)?;
        let size = segment::stated_bytes(&kept).max(size);
        Ok(Arc::new(TruncatedSegment { kept, size }))
    }

    fn create(&self, _: &str) -> io::Result<Arc<dyn File>> {
        read_only_error()
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        read_only_error()
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        read_only_error()
    }

    fn sync(&self) -> io::Result<()> {
        read_only_error()
    }

    fn folder(&self, _: &str) -> io::Result<Arc<dyn Folder>> {
        read_only_error()
    }

    fn lock(&self, _: &str) -> io::Result<Option<Box<dyn Lock>>> {
        read_only_error()
    }

    fn file_number(&self, name: &str) -> io::Result<Option<u128>> {
        self.directory.file_number(name)
    }

    fn random(&self) -> io::Result<u128> {
        self.directory.random()
    }
}

/// A segment of `size` bytes, which has only zeros after the bytes in `kept`.
struct TruncatedSegment {
    kept: Vec<u8>,
    size: u64,
}

impl File for TruncatedSegment {
    fn size(&self) -> io::Result<u64> {
        Ok(self.size)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let kept = self.kept.get(offset as usize..).unwrap_or_default();
        let (front, rest) = into.split_at_mut(kept.len().min(into.len()));
        front.copy_from_slice(&kept[..front.len()]);
        rest.fill(0);
        Ok(())
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        read_only_error()
    }

    fn set_size(&self, _: u64) -> io::Result<()> {
        read_only_error()
    }

    fn sync(&self) -> io::Result<()> {
        read_only_error()
    }
}
