//! A snapshot is read back before it replaces the log: an unreadable one is noticed while the log still has everything.

use std::io::{self, Read, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::{mem, thread};

use consensus_api::{Failure, Snapshot, StateMachine};
use tracing::Span;

use crate::applier::catch_panic;

/// The reader gets the bytes in pieces of this size, and so many of them wait for it.
const PIECE_BYTES: usize = 64 << 10;
const PIECES_MAX: usize = 4;

/// A snapshot up to this size is always read back. A larger one would need too much memory beside the state.
pub(crate) const READ_BACK_BYTES_MAX: usize = 8 << 20;

/// How a snapshot is read back.
#[derive(Clone, Copy)]
pub(crate) struct Proofreading {
    pub(super) read: fn(u32, &mut dyn Read) -> Result<(), Failure>,
    pub(super) version: u32,
    /// Also above [`READ_BACK_BYTES_MAX`].
    pub(super) any_size: bool,
}

impl Proofreading {
    /// For snapshots of this state machine, in the format of this version.
    pub(crate) fn of<S: StateMachine>(version: u32) -> Self {
        Self { read: S::proofread, version, any_size: false }
    }

    /// Writes the state, and fails if it is read back with an error. Without `any_size` it needs no thread, so simulations use it too.
    pub(crate) fn write(self, state: impl Snapshot, out: &mut dyn Write) -> io::Result<()> {
        if self.any_size {
            return write_while_reading(state, self, out);
        }
        let mut tee = Tee { out, copy: Some(Vec::new()) };
        state.write_to(&mut tee)?;
        tee.copy.map_or(Ok(()), |copy| self.read(&mut copy.as_slice()))
    }

    fn read(self, from: &mut dyn Read) -> io::Result<()> {
        catch_panic(|| (self.read)(self.version, from)).map_err(|Failure(cause)| {
            let problem = "what the state machine wrote cannot be restored";
            io::Error::other(format!("{problem}: {cause}; fix its snapshot() or restore()"))
        })
    }
}

/// Writes to the storage, and keeps a copy.
struct Tee<'a> {
    out: &'a mut dyn Write,
    /// `None` once it would exceed [`READ_BACK_BYTES_MAX`].
    copy: Option<Vec<u8>>,
}

impl Write for Tee<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.copy {
            Some(copy) if copy.len() + bytes.len() <= READ_BACK_BYTES_MAX => copy.extend_from_slice(bytes),
            Some(_) => self.copy = None,
            None => {}
        }
        self.out.write_all(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Writes the state, while another thread reads it.
fn write_while_reading(
    state: impl Snapshot,
    proofreading: Proofreading,
    out: &mut dyn Write,
) -> io::Result<()> {
    let (pieces, received) = sync_channel(PIECES_MAX);
    let mut from = Pieces { received, piece: Vec::new(), at: 0 };
    let span = Span::current();
    let read = move || {
        let _of_the_node = span.entered();
        proofreading.read(&mut from)
    };
    thread::scope(|scope| {
        let reading =
            thread::Builder::new().name("quorate-proofread".to_owned()).spawn_scoped(scope, read)?;
        let mut both = Both { out, pieces: Some(pieces), piece: Vec::new() };
        let written = state.write_to(&mut both);
        both.send();
        drop(both);
        let read = reading.join().unwrap_or_else(|_| Err(io::Error::other("reading the snapshot panicked")));
        written.and(read)
    })
}

/// Writes to the storage and to the reader.
struct Both<'a> {
    out: &'a mut dyn Write,
    /// `None` once the reader has ended.
    pieces: Option<SyncSender<Vec<u8>>>,
    piece: Vec<u8>,
}

impl Both<'_> {
    fn send(&mut self) {
        let piece = mem::take(&mut self.piece);
        self.pieces = self.pieces.take().filter(|pieces| pieces.send(piece).is_ok());
    }
}

impl Write for Both<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        if self.pieces.is_some() {
            self.piece.extend_from_slice(&bytes[..written]);
            if self.piece.len() >= PIECE_BYTES {
                self.send();
            }
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// The bytes of a snapshot as they come.
struct Pieces {
    received: Receiver<Vec<u8>>,
    piece: Vec<u8>,
    at: usize,
}

impl Read for Pieces {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.at == self.piece.len() {
            match self.received.recv() {
                Ok(piece) => (self.piece, self.at) = (piece, 0),
                Err(_) => return Ok(0),
            }
        }
        let read = (&self.piece[self.at..]).read(into)?;
        self.at += read;
        Ok(read)
    }
}
