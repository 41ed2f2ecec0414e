//! [`Verifier`]: reads a snapshot back as it is written. An unreadable snapshot is then detected
//! before the log is compacted.

use std::io::{self, Read, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{Scope, ScopedJoinHandle};
use std::{mem, thread};

use quorate_consensus_api::{Failure, Snapshot};
use tracing::Span;

use crate::applier::catch_panic;

/// Size in bytes of the chunks that the verifying thread receives.
const CHUNK_BYTES: usize = 64 << 10;
/// Capacity of the channel to the verifying thread, in chunks.
const CHUNKS_MAX: usize = 4;

/// Size in bytes up to which every snapshot is verified. A larger snapshot needs much memory
/// beside the live state, and so needs an [`Admission`].
pub(crate) const VERIFY_BYTES_MAX: usize = 8 << 20;

/// The function [`StateMachine::proofread`](quorate_consensus_api::StateMachine::proofread), which checks
/// that a snapshot in the format of the given version can be restored.
pub(crate) type Proofread = fn(u32, &mut dyn Read) -> Result<(), Failure>;

/// Decides whether a snapshot above `VERIFY_BYTES_MAX` is verified. If so, it returns the function
/// to call once the snapshot has passed. It may block.
pub type Admission = Box<dyn FnOnce() -> Option<Box<dyn FnOnce()>> + Send>;

/// Verifies that a state machine can restore the snapshot that it writes.
pub(crate) struct Verifier {
    read: Reader,
    /// `None` if no large snapshot is verified.
    pub(super) admission: Option<Admission>,
}

/// Restores a snapshot in the format of `version`.
#[derive(Clone, Copy)]
struct Reader {
    proofread: Proofread,
    version: u32,
}

impl Reader {
    fn read(self, from: &mut dyn Read) -> io::Result<()> {
        catch_panic(|| (self.proofread)(self.version, from)).map_err(|Failure(cause)| {
            let problem = "the snapshot that the state machine wrote cannot be restored";
            io::Error::other(format!(
                "{problem}: {cause}; fix its snapshot() or restore()"
            ))
        })
    }
}

impl Verifier {
    /// Returns a verifier for snapshots in the format of `version`.
    pub(crate) const fn new(proofread: Proofread, version: u32) -> Self {
        Self {
            read: Reader { proofread, version },
            admission: None,
        }
    }

    /// Writes `state`, and fails if it cannot be read back. Only a large snapshot needs a thread,
    /// so simulations can use it.
    pub(crate) fn write(self, state: impl Snapshot, out: &mut dyn Write) -> io::Result<()> {
        thread::scope(|scope| {
            let mut tee = Tee {
                out,
                verifier: self,
                scope,
                copy: Vec::new(),
                stage: Stage::Small,
            };
            state.write_to(&mut tee)?;
            tee.finish()
        })
    }
}

/// A writer that also passes its bytes to the verification.
struct Tee<'a, 'scope, 'env> {
    out: &'a mut dyn Write,
    verifier: Verifier,
    scope: &'scope Scope<'scope, 'env>,
    /// The bytes that the verification has not received yet.
    copy: Vec<u8>,
    stage: Stage<'scope>,
}

/// What becomes of the bytes of a snapshot.
enum Stage<'scope> {
    /// They are kept, and read at the end.
    Small,
    /// A thread reads them while they are written.
    Large {
        chunks: SyncSender<Vec<u8>>,
        reading: ScopedJoinHandle<'scope, io::Result<()>>,
        on_passed: Box<dyn FnOnce()>,
    },
    Unverified,
}

impl<'scope> Tee<'_, 'scope, '_> {
    /// Returns the stage of a snapshot that exceeds [`VERIFY_BYTES_MAX`].
    fn begin_large(&mut self) -> io::Result<Stage<'scope>> {
        let Some(on_passed) = self.verifier.admission.take().and_then(|admit| admit()) else {
            self.copy = Vec::new();
            return Ok(Stage::Unverified);
        };
        let (chunks, received) = sync_channel(CHUNKS_MAX);
        let mut from = ChannelReader {
            received,
            chunk: Vec::new(),
            at: 0,
        };
        let reader = self.verifier.read;
        let span = Span::current();
        let reading = thread::Builder::new()
            .name("quorate-verify".to_owned())
            .spawn_scoped(self.scope, move || span.in_scope(|| reader.read(&mut from)))?;
        Ok(Stage::Large {
            chunks,
            reading,
            on_passed,
        })
    }

    fn finish(self) -> io::Result<()> {
        match self.stage {
            Stage::Small => self.verifier.read.read(&mut self.copy.as_slice()),
            Stage::Large {
                chunks,
                reading,
                on_passed,
            } => {
                let _ = chunks.send(self.copy);
                drop(chunks);
                let panicked = |_| io::Error::other("reading the snapshot panicked");
                reading.join().map_err(panicked)??;
                on_passed();
                Ok(())
            }
            Stage::Unverified => Ok(()),
        }
    }
}

impl Write for Tee<'_, '_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if matches!(self.stage, Stage::Small) && self.copy.len() + bytes.len() > VERIFY_BYTES_MAX {
            self.stage = self.begin_large()?;
        }
        match &self.stage {
            Stage::Small => self.copy.extend_from_slice(bytes),
            Stage::Large { chunks, .. } => {
                for part in bytes.chunks(CHUNK_BYTES) {
                    self.copy.extend_from_slice(part);
                    if self.copy.len() >= CHUNK_BYTES {
                        // The thread may have ended, and then has the result.
                        let _ = chunks.send(mem::take(&mut self.copy));
                    }
                }
            }
            Stage::Unverified => {}
        }
        self.out.write_all(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Reads the chunks that a [`Tee`] sends.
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
