//! The baseline for durable logs: one write and one `fdatasync` per batch, to a preallocated file.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;

use super::{Log, Opened};
use crate::Failure;

/// Size of the file. It matches the space that the logs recycle.
const FILE_BYTES: usize = 384 << 20;
const CHUNK_BYTES: usize = 1 << 20;

/// A file that is written as a ring buffer.
pub struct Raw {
    file: File,
    offset: usize,
    buffer: Vec<u8>,
}

pub fn open(dir: &Path) -> Opened<Raw> {
    fs::create_dir_all(dir)?;
    let file = OpenOptions::new().create(true).truncate(true).write(true).open(dir.join("raw"))?;
    // Fill in pieces: in a file that was filled by one write, each batch takes 50 % longer.
    let zeros = vec![0; CHUNK_BYTES];
    (0..FILE_BYTES).step_by(CHUNK_BYTES).try_for_each(|offset| file.write_all_at(&zeros, offset as u64))?;
    file.sync_all()?;
    Ok((Raw { file, offset: 0, buffer: Vec::new() }, Vec::new()))
}

impl Log for Raw {
    /// The size of the batch in `buffer`, in bytes.
    type Batch = usize;

    fn batch(&mut self, bodies: &[Bytes]) -> Result<usize, Failure> {
        self.buffer = bodies.concat();
        Ok(self.buffer.len())
    }

    fn append(&mut self, bytes: usize) -> Result<(), Failure> {
        if self.offset + bytes > FILE_BYTES {
            self.offset = 0;
        }
        self.file.write_all_at(&self.buffer[..bytes], self.offset as u64)?;
        self.file.sync_data()?;
        self.offset += bytes;
        Ok(())
    }

    fn close(self) -> Result<(), Failure> {
        Ok(())
    }
}
