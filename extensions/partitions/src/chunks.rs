//! A byte string as a list of chunks, so that a large snapshot needs no contiguous buffer, and can
//! be freed while it is consumed.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::mem;

use bytes::{Buf, Bytes};
use quorate_consensus_api::Snapshot;

/// Writes `snapshot` into chunks of `chunk_bytes` bytes. Only the last chunk may be shorter. There
/// is at least one chunk.
pub(crate) fn chunks_of(snapshot: impl Snapshot, chunk_bytes: usize) -> io::Result<Vec<Bytes>> {
    let mut writer = ChunkWriter {
        chunk_bytes: chunk_bytes.max(1),
        full: Vec::new(),
        last: Vec::new(),
    };
    snapshot.write_to(&mut writer)?;
    writer.full.push(writer.last.into());
    Ok(writer.full)
}

/// Divides `bytes` into chunks like [`chunks_of`], without a copy.
pub(crate) fn divide(bytes: &Bytes, chunk_bytes: usize) -> Vec<Bytes> {
    if bytes.is_empty() {
        return vec![Bytes::new()];
    }
    bytes
        .chunks(chunk_bytes.max(1))
        .map(|chunk| bytes.slice_ref(chunk))
        .collect()
}

/// A writer that collects its bytes in chunks of `chunk_bytes`.
struct ChunkWriter {
    chunk_bytes: usize,
    full: Vec<Bytes>,
    last: Vec<u8>,
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.last.len() == self.chunk_bytes && !bytes.is_empty() {
            self.full
                .push(mem::replace(&mut self.last, Vec::with_capacity(self.chunk_bytes)).into());
        }
        let len = bytes.len().min(self.chunk_bytes - self.last.len());
        self.last.extend_from_slice(&bytes[..len]);
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a list of chunks, and drops each chunk once it is read.
pub(crate) struct ChunkReader(VecDeque<Bytes>);

impl ChunkReader {
    pub(crate) fn new(chunks: Vec<Bytes>) -> Self {
        Self(chunks.into())
    }
}

impl Read for ChunkReader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.0.front().is_some_and(Bytes::is_empty) {
            self.0.pop_front();
        }
        self.0
            .front_mut()
            .map_or(Ok(0), |chunk| chunk.reader().read(out))
    }
}
