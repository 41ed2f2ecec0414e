//! [`Batch`]: encoded frames that are sent in a single vectored write.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;

use bytes::{Buf, Bytes, BytesMut};
use quorate_consensus_api::{Frame, Lane};
use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::frame::{FrameEncoder, HEADER_BYTES, Kind};
use crate::idle_timer::IdleTimer;
use crate::rate_limit::RateLimit;

/// Size up to which a head or body is copied into the shared buffer; larger parts are written
/// without a copy. Copying 16 KiB costs about as much as an additional slice in the system call.
const COPY_BYTES_MAX: usize = 16 << 10;
/// Maximum number of slices per system call.
const SLICES_MAX: usize = 64;

/// Encoded frames to be written to a socket. Small frames share a buffer; large parts are
/// referenced without a copy. The batch is sent in a single vectored write if the socket accepts
/// that much.
#[derive(Debug)]
pub(crate) struct Batch {
    encoder: FrameEncoder,
    /// The write queue: the unwritten bytes, in order.
    pieces: VecDeque<Bytes>,
    /// Headers and small parts that follow `pieces`.
    shared_buffer: BytesMut,
}

impl Batch {
    pub(crate) fn new(encoder: FrameEncoder) -> Self {
        Self {
            encoder,
            pieces: VecDeque::new(),
            shared_buffer: BytesMut::new(),
        }
    }

    /// Encodes and appends a frame.
    pub(crate) fn push(&mut self, kind: Kind, lane: Lane, frame: &Frame) {
        let header = self.encoder.next_header(kind, lane, frame);
        self.shared_buffer.reserve(HEADER_BYTES);
        self.shared_buffer.extend_from_slice(&header);
        for part in [&frame.head, &frame.body] {
            if part.len() <= COPY_BYTES_MAX {
                self.shared_buffer.extend_from_slice(part);
            } else {
                self.flush_shared();
                self.pieces.push_back(part.clone());
            }
        }
    }

    /// Moves the contents of the shared buffer to the write queue, which keeps the frames in order.
    fn flush_shared(&mut self) {
        if !self.shared_buffer.is_empty() {
            self.pieces.push_back(self.shared_buffer.split().freeze());
        }
    }

    /// Writes all frames, within `rate` if given. Progress on a full socket resets `idle`, because
    /// the peer's OS must have acknowledged data.
    pub(crate) async fn write_to(
        &mut self,
        to: &mut (impl AsyncWrite + Unpin),
        idle: &IdleTimer,
        mut rate: Option<&mut RateLimit>,
    ) -> io::Result<()> {
        self.flush_shared();
        while !self.pieces.is_empty() {
            let mut bytes_max = usize::MAX;
            if let Some(rate) = &rate {
                bytes_max = rate.piece_bytes_max();
                // Time spent on the local rate limit must not count as idle time of the peer.
                if rate.wait().await {
                    idle.reset();
                }
            }
            let mut waited = false;
            let written = poll_fn(|cx| {
                let mut slices = [IoSlice::new(&[]); SLICES_MAX];
                let mut count = 0;
                let mut bytes = 0;
                for (slice, piece) in slices.iter_mut().zip(&self.pieces) {
                    if bytes == bytes_max {
                        break;
                    }
                    let piece = &piece[..piece.len().min(bytes_max - bytes)];
                    *slice = IoSlice::new(piece);
                    count += 1;
                    bytes += piece.len();
                }
                let written = Pin::new(&mut *to).poll_write_vectored(cx, &slices[..count]);
                waited |= written.is_pending();
                written
            })
            .await?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            if waited {
                idle.reset();
            }
            if let Some(rate) = &mut rate {
                rate.spend(written);
            }
            self.advance(written);
        }
        to.flush().await
    }

    /// Removes `written` bytes from the front of the write queue.
    fn advance(&mut self, mut written: usize) {
        while let Some(piece) = self.pieces.front_mut() {
            if written < piece.len() {
                piece.advance(written);
                return;
            }
            written -= piece.len();
            self.pieces.pop_front();
        }
    }
}

#[cfg(test)]
mod tests;
