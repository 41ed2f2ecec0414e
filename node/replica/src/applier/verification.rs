//! [`Verifier`]: reads a snapshot back as it is written. An unreadable snapshot is then detected
//! before the log is compacted.

use std::io::{self, Read, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::{mem, thread};

use quorate_consensus_api::{Failure, Snapshot};
use tracing::Span;

use crate::applier::catch_panic;

/// Size in bytes of the chunks that the verifying thread receives.
const CHUNK_BYTES: usize = 64 << 10;
/// Capacity of the channel to the verifying thread, in chunks.
const CHUNKS_MAX: usize = 4;

/// Size in bytes up to which every snapshot is verified. A larger snapshot would need too much
/// memory beside the live state.
pub(crate) const VERIFY_BYTES_MAX: usize = 8 << 20;

/// The function [`StateMachine::proofread`](quorate_consensus_api::StateMachine::proofread), which checks
/// that a snapshot in the format of the given version can be restored.
pub(crate) type Proofread = fn(u32, &mut dyn Read) -> Result<(), Failure>;

/// Verifies that a state machine can restore the snapshot that it writes.
#[derive(Clone, Copy)]
pub(crate) struct Verifier {
    pub(super) read: Proofread,
    pub(super) version: u32,
    /// Whether snapshots above [`VERIFY_BYTES_MAX`] are verified too.
    pub(super) any_size: bool,
}

impl Verifier {
    /// Returns a verifier for snapshots in the format of `version`.
    pub(crate) const fn new(read: Proofread, version: u32) -> Self {
        Self {
            read,
            version,
            any_size: false,
        }
    }

    /// Writes `state`, and fails if it cannot be read back. Needs no thread unless `any_size` is
    /// set, so simulations can use it.
    pub(crate) fn write(self, state: impl Snapshot, out: &mut dyn Write) -> io::Result<()> {
        if self.any_size {
            return write_while_reading(state, self, out);
        }
        let mut tee = Tee {
            out,
            copy: Some(Vec::new()),
        };
        state.write_to(&mut tee)?;
        match tee.copy {
            Some(copy) => self.read(&mut copy.as_slice()),
            None => Ok(()), // too large to verify
        }
    }

    fn read(self, from: &mut dyn Read) -> io::Result<()> {
        catch_panic(|| (self.read)(self.version, from)).map_err(|Failure(cause)| {
            let problem = "the snapshot that the state machine wrote cannot be restored";
            io::Error::other(format!(
                "{problem}: {cause}; fix its snapshot() or restore()"
            ))
        })
    }
}

/// A writer that also keeps a copy in memory.
struct Tee<'a> {
    out: &'a mut dyn Write,
    /// The bytes written so far. `None` once they exceed [`VERIFY_BYTES_MAX`].
    copy: Option<Vec<u8>>,
}

impl Write for Tee<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.copy {
            Some(copy) if copy.len() + bytes.len() <= VERIFY_BYTES_MAX => {
                copy.extend_from_slice(bytes);
            }
            Some(_) => self.copy = None,
            None => {}
        }
        self.out.write_all(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Writes `state` while another thread verifies it.
fn write_while_reading(
    state: impl Snapshot,
    verifier: Verifier,
    out: &mut dyn Write,
) -> io::Result<()> {
    let (chunks, received) = sync_channel(CHUNKS_MAX);
    let mut from = ChannelReader {
        received,
        chunk: Vec::new(),
        at: 0,
    };
    let span = Span::current();
    let read = move || {
        let _span = span.entered();
        verifier.read(&mut from)
    };
    thread::scope(|scope| {
        let reading = thread::Builder::new()
            .name("quorate-verify".to_owned())
            .spawn_scoped(scope, read)?;
        let mut tee = ChannelTee {
            out,
            chunks: Some(chunks),
            chunk: Vec::new(),
        };
        let written = state.write_to(&mut tee);
        tee.send();
        drop(tee);
        let read = reading
            .join()
            .unwrap_or_else(|_| Err(io::Error::other("reading the snapshot panicked")));
        written.and(read)
    })
}

/// A writer that also sends its bytes to the verifying thread.
struct ChannelTee<'a> {
    out: &'a mut dyn Write,
    /// The channel to the verifying thread. `None` once that thread has ended.
    chunks: Option<SyncSender<Vec<u8>>>,
    chunk: Vec<u8>,
}

impl ChannelTee<'_> {
    fn send(&mut self) {
        let chunk = mem::take(&mut self.chunk);
        if let Some(chunks) = &self.chunks
            && chunks.send(chunk).is_err()
        {
            self.chunks = None;
        }
    }
}

impl Write for ChannelTee<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        if self.chunks.is_some() {
            self.chunk.extend_from_slice(&bytes[..written]);
            if self.chunk.len() >= CHUNK_BYTES {
                self.send();
            }
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Reads the chunks that a [`ChannelTee`] sends.
struct ChannelReader {
    received: Receiver<Vec<u8>>,
    chunk: Vec<u8>,
    /// Number of bytes of `chunk` that have been read.
    at: usize,
}

impl Read for ChannelReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.at == self.chunk.len() {
            let Ok(chunk) = self.received.recv() else {
                return Ok(0);
            };
            self.chunk = chunk;
            self.at = 0;
        }
        let read = (&self.chunk[self.at..]).read(into)?;
        self.at += read;
        Ok(read)
    }
}
