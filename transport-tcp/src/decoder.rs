//! [`Decoder`]: turns the inbound bytes of a connection into checked frames.

use std::io;

use bytes::{Buf, Bytes, BytesMut};
use quorate_consensus_api::Frame;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::frame::{FrameError, GROUP, HEADER_BYTES, Header, Kind, MAGIC, VERSION_UNAGREED};

/// Read size during the handshake; small, so that an unauthenticated connection costs little
/// memory.
const HANDSHAKE_READ_BYTES: usize = 1 << 10;
/// Read size after the handshake.
const READ_BYTES: usize = 64 << 10;
/// Size up to which a payload is copied into its own allocation. A larger payload keeps the read
/// buffer, which is at most twice its size.
const COPIED_BYTES_MAX: usize = READ_BYTES / 2;

/// Splits a byte stream into frames. No payload is allocated or awaited before its header has
/// passed every check.
///
/// The node may keep a frame for a long time and accounts only for the frame's own bytes. A frame
/// must therefore not keep a shared buffer alive: a large frame takes over the read buffer, and a
/// small frame is copied.
#[derive(Debug)]
pub(crate) struct Decoder {
    bytes: BytesMut,
    /// The header of the frame whose payload is incomplete.
    header: Option<Header>,
    /// The protocol version that each frame must have.
    version: u8,
    /// The sequence number that the next frame must have.
    sequence: u32,
    payload_bytes_max: usize,
    /// Minimum capacity of the read buffer.
    read_bytes: usize,
}

impl Decoder {
    /// Creates a decoder for the handshake, which uses small frames of version 0.
    pub(crate) fn new(payload_bytes_max: usize) -> Self {
        Self {
            bytes: BytesMut::new(),
            header: None,
            version: VERSION_UNAGREED,
            sequence: 0,
            payload_bytes_max,
            read_bytes: HANDSHAKE_READ_BYTES,
        }
    }

    /// Switches to the negotiated version and payload limit.
    pub(crate) fn agree(&mut self, version: u8, payload_bytes_max: usize) {
        self.version = version;
        self.payload_bytes_max = payload_bytes_max;
        self.read_bytes = READ_BYTES;
    }

    /// Returns the next complete frame, or `None` if more bytes are needed. After an error the
    /// stream is unusable.
    pub(crate) fn next(&mut self) -> Result<Option<(Kind, Frame)>, FrameError> {
        loop {
            let Some(header) = self.header()? else {
                return Ok(None);
            };
            let payload_len = header.payload_len() as usize; // checked against the limit, which is a usize
            if self.bytes.len() < payload_len {
                return Ok(None);
            }
            self.header = None;
            let payload = self.bytes.split_to(payload_len);
            let found = crc32c::crc32c(&payload);
            if found != header.payload_checksum {
                return Err(FrameError::PayloadChecksum {
                    found,
                    stored: header.payload_checksum,
                });
            }
            let Some(kind) = header.known_kind() else {
                continue;
            };
            if header.group != GROUP {
                continue; // frames of other consensus groups are skipped
            }
            let mut body = self.detach(payload);
            let head = body.split_to(header.head_len as usize);
            return Ok(Some((kind, Frame { head, body })));
        }
    }

    /// Returns whether a frame has begun to arrive, after [`next`](Self::next) has returned `None`.
    pub(crate) fn has_partial_frame(&self) -> bool {
        self.header.is_some() || !self.bytes.is_empty()
    }

    /// Detaches a payload from the shared buffer.
    fn detach(&mut self, payload: BytesMut) -> Bytes {
        if payload.len() <= COPIED_BYTES_MAX {
            return Bytes::copy_from_slice(&payload);
        }
        // The payload takes over this buffer; the bytes after the payload move to a new buffer.
        let following =
            std::mem::replace(&mut self.bytes, BytesMut::with_capacity(self.read_bytes));
        self.bytes.extend_from_slice(&following);
        payload.freeze()
    }

    /// Returns the validated header of the current frame, or `None` while the header is incomplete.
    fn header(&mut self) -> Result<Option<Header>, FrameError> {
        if self.header.is_some() {
            return Ok(self.header);
        }
        // Another service may send less than a header, so the first two bytes are checked early.
        if let Some(&first) = self.bytes.first_chunk::<2>()
            && first != MAGIC
        {
            return Err(FrameError::Magic { first });
        }
        let Some(bytes) = self.bytes.first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let header = Header::decode(bytes)?;
        if header.version != self.version {
            return Err(FrameError::Version {
                found: header.version,
                agreed: self.version,
            });
        }
        if header.payload_len() > self.payload_bytes_max as u64 {
            return Err(FrameError::TooLarge {
                bytes: header.payload_len(),
                bytes_max: self.payload_bytes_max,
            });
        }
        if header.sequence != self.sequence {
            return Err(FrameError::Sequence {
                found: header.sequence,
                expected: self.sequence,
            });
        }
        if header.known_kind().is_none() && header.is_mandatory() {
            return Err(FrameError::Kind { kind: header.kind });
        }
        self.sequence = self.sequence.wrapping_add(1);
        self.bytes.advance(HEADER_BYTES);
        self.header = Some(header);
        Ok(self.header)
    }

    /// Reads once from the socket. Returns the number of bytes; 0 if the peer has closed the
    /// connection.
    pub(crate) async fn fill(&mut self, from: &mut (impl AsyncRead + Unpin)) -> io::Result<usize> {
        self.reserve();
        from.read_buf(&mut self.bytes).await
    }

    /// Adds bytes as if they had been read from a socket.
    #[cfg(test)]
    pub(crate) fn feed(&mut self, bytes: &[u8]) {
        self.reserve();
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the capacity of the buffer.
    #[cfg(test)]
    pub(crate) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Reserves capacity for the remainder of the current payload, or else for a read of useful
    /// size.
    fn reserve(&mut self) {
        let free_bytes = self.bytes.capacity() - self.bytes.len();
        let (missing, read_bytes_min) = match &self.header {
            Some(header) => (
                (header.payload_len() as usize).saturating_sub(self.bytes.len()),
                1,
            ),
            None => (HEADER_BYTES, self.read_bytes / 8),
        };
        if free_bytes >= missing.max(read_bytes_min) {
            return;
        }
        // Allocate as little as possible, because a payload may keep the buffer. The space of
        // consumed payloads is reused.
        let needed = (self.bytes.len() + missing).max(self.read_bytes);
        if !self.bytes.try_reclaim(needed - self.bytes.len()) {
            let mut buffer = BytesMut::with_capacity(needed);
            buffer.extend_from_slice(&self.bytes);
            self.bytes = buffer;
        }
    }
}

#[cfg(test)]
mod tests;
