//! [`NoiseStream`]: a byte stream in encrypted records.
//!
//! A record is a big-endian `u16` with its length, and a Noise transport message.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use snow::TransportState;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use crate::noise::Session;

const LENGTH_BYTES: usize = size_of::<u16>();
const TAG_BYTES: usize = 16;
/// Maximum plaintext of a record that this side sends. The receiver sees no byte of a record before
/// the last, so larger records would hide the progress on a slow link.
const RECORD_BYTES_MAX: usize = 16 << 10;
/// Maximum plaintext of a write, and the size of a read while much is arriving.
const LARGE_BUFFER_BYTES: usize = 64 << 10;
/// The capacity that a buffer keeps while the connection is idle.
const SMALL_BUFFER_BYTES: usize = 4 << 10;

/// A connection that is encrypted and authenticated with the keys of a [`Session`].
///
/// A read fails if bytes were changed, inserted, repeated or removed on the way. An attacker can
/// still end the stream between two records, so messages must carry their own lengths. As with TLS,
/// written bytes may stay in a buffer until they are flushed.
#[derive(Debug)]
pub struct NoiseStream<S> {
    inner: S,
    keys: Box<TransportState>,
    /// Received bytes that are not decrypted yet.
    received: BytesMut,
    /// Decrypted bytes that did not fit into the reader's buffer.
    decrypted: BytesMut,
    /// Records that `inner` has not accepted yet.
    unsent: BytesMut,
}

impl<S> NoiseStream<S> {
    pub(crate) fn new(inner: S, session: Session) -> Self {
        Self {
            inner,
            keys: session.0,
            received: BytesMut::new(),
            decrypted: BytesMut::new(),
            unsent: BytesMut::new(),
        }
    }

    /// Returns the underlying stream.
    pub const fn get_ref(&self) -> &S {
        &self.inner
    }

    /// Moves plaintext to `out` until `out` is full, or no complete record is left.
    fn decrypt_into(&mut self, out: &mut ReadBuf<'_>) -> io::Result<()> {
        loop {
            let buffered = self.decrypted.len().min(out.remaining());
            out.put_slice(&self.decrypted[..buffered]);
            self.decrypted.advance(buffered);
            let Some(record) = first_record(&self.received).filter(|_| out.remaining() > 0) else {
                return Ok(());
            };
            let len = record.len().saturating_sub(TAG_BYTES);
            let record_bytes = LENGTH_BYTES + record.len();
            if len <= out.remaining() {
                decrypt(&mut self.keys, record, out.initialize_unfilled_to(len))?;
                out.advance(len);
            } else {
                self.decrypted.resize(len, 0);
                decrypt(&mut self.keys, record, &mut self.decrypted)
                    .inspect_err(|_| self.decrypted.clear())?;
            }
            self.received.advance(record_bytes);
        }
    }

    /// Appends `plaintext` to the unsent records.
    fn encrypt(&mut self, plaintext: &[u8]) -> io::Result<()> {
        let records = plaintext.chunks(RECORD_BYTES_MAX);
        self.unsent
            .reserve(plaintext.len() + records.len() * (LENGTH_BYTES + TAG_BYTES));
        for part in records {
            let len = part.len() + TAG_BYTES;
            self.unsent.extend_from_slice(&(len as u16).to_be_bytes());
            let start = self.unsent.len();
            self.unsent.resize(start + len, 0);
            self.keys
                .write_message(part, &mut self.unsent[start..])
                .map_err(io::Error::other)?;
        }
        Ok(())
    }
}

/// Returns the first record without its length, if it is complete.
fn first_record(received: &[u8]) -> Option<&[u8]> {
    let (length, rest) = received.split_first_chunk()?;
    rest.get(..usize::from(u16::from_be_bytes(*length)))
}

fn decrypt(keys: &mut TransportState, record: &[u8], out: &mut [u8]) -> io::Result<()> {
    match keys.read_message(record, out) {
        Ok(_) => Ok(()),
        Err(_) => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the encrypted bytes were changed on the way; check the network and any proxy",
        )),
    }
}

/// Frees an empty buffer that has grown large.
fn shrink(buffer: &mut BytesMut) {
    if buffer.is_empty() && buffer.try_reclaim(2 * SMALL_BUFFER_BYTES) {
        *buffer = BytesMut::new();
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for NoiseStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let filled = out.filled().len();
        loop {
            let outcome = this.decrypt_into(out);
            // An invalid record stays in the buffer, so the next read fails again.
            if out.filled().len() > filled || out.remaining() == 0 {
                return Poll::Ready(Ok(()));
            }
            outcome?;
            this.received.reserve(if this.received.is_empty() {
                SMALL_BUFFER_BYTES
            } else {
                LARGE_BUFFER_BYTES
            });
            let read = pin!(this.inner.read_buf(&mut this.received)).poll(cx)?;
            match read {
                Poll::Ready(0) if this.received.is_empty() => return Poll::Ready(Ok(())),
                Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                Poll::Ready(_) => {}
                Poll::Pending => {
                    shrink(&mut this.received);
                    shrink(&mut this.decrypted);
                    return Poll::Pending;
                }
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> NoiseStream<S> {
    /// Writes all unsent records.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.inner).poll_write(cx, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unsent.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for NoiseStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        let joined;
        let plaintext = if let [slice] = slices {
            &slice[..slice.len().min(LARGE_BUFFER_BYTES)]
        } else {
            // Small slices share a record, because each record has a fixed cost.
            joined = join(slices);
            &joined[..]
        };
        this.encrypt(plaintext)?;
        // What the connection does not accept now waits for the next write or flush.
        let _ = this.poll_send(cx)?;
        Poll::Ready(Ok(plaintext.len()))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        shrink(&mut this.unsent);
        Pin::new(&mut this.inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.inner).poll_shutdown(cx)
    }
}

/// Returns the bytes of `slices` that one write takes.
fn join(slices: &[IoSlice<'_>]) -> Vec<u8> {
    let total: usize = slices.iter().map(|slice| slice.len()).sum();
    let len = total.min(LARGE_BUFFER_BYTES);
    let mut joined = Vec::with_capacity(len);
    for slice in slices {
        joined.extend_from_slice(&slice[..slice.len().min(len - joined.len())]);
    }
    joined
}
