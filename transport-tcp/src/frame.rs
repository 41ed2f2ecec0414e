//! The frame format: a fixed header, then the head and the body of the payload.
//! `FORMAT.md` is the specification.
//!
//! ```text
//!  0  u16  magic, the bytes "qF"
//!  2  u8   protocol version; 0 until the handshake has negotiated a version
//!  3  u8   kind
//!  4  u16  flags; bit 0: a receiver that does not know the kind must close
//!  6  u8   lane         7  u8  reserved, 0
//!  8  u32  length of the head
//! 12  u32  length of the body
//! 16  u32  group; always 0 so far
//! 20  u32  sequence: the frames sent before on this connection
//! 24  u32  CRC32C over head and body
//! 28  u32  CRC32C over bytes 0 .. 28
//! 32  ..   head, then body
//! ```

use bytes::{Buf, BufMut, Bytes};
use quorate_consensus_api::{Frame, Lane};
use thiserror::Error;

pub(crate) const HEADER_BYTES: usize = 32;
/// Maximum payload size that a node accepts, regardless of its own `frame_bytes_max`: members may
/// have different options, and the log holds entries of all members.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;
pub(crate) const MAGIC: [u8; 2] = *b"qF";
/// The version in the header of handshake frames, whose layout never changes.
pub(crate) const VERSION_UNAGREED: u8 = 0;
/// The consensus group of a frame; only group 0 exists so far.
pub(crate) const GROUP: u32 = 0;
/// Flag: a receiver that does not know the kind must close the connection.
const MANDATORY: u16 = 1;
/// The offset of the header's own checksum, which covers the bytes before it.
const CHECKSUM_AT: usize = 28;

/// The frame type, with its wire number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// The sender's identity; the first frame in each direction.
    Hello = 1,
    /// The reason for refusing the peer's hello; the last frame of the connection.
    Refusal = 2,
    /// A frame that the node sent through the `Transport` trait.
    Message = 3,
    Ping = 4,
    Pong = 5,
    /// A message of the Noise handshake, or a MAC of release 0.1.3. Follows the hello if both sides
    /// have a secret.
    Proof = 6,
    /// Tells the caller that its bytes keep arriving, although a frame is still incomplete.
    Receiving = 7,
}

impl Kind {
    fn from_u8(kind: u8) -> Option<Self> {
        [
            Self::Hello,
            Self::Refusal,
            Self::Message,
            Self::Ping,
            Self::Pong,
            Self::Proof,
            Self::Receiving,
        ]
        .into_iter()
        .find(|known| *known as u8 == kind)
    }

    /// Returns the header flags. A receiver that does not know the kind may skip only the frames
    /// that show a peer to be alive.
    fn flags(self) -> u16 {
        if matches!(self, Self::Ping | Self::Pong | Self::Receiving) {
            0
        } else {
            MANDATORY
        }
    }
}

/// A corrupt or invalid frame. The connection is closed, because the start of the next frame is
/// unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(crate) enum FrameError {
    #[error("it does not speak this protocol{}", likely_protocol(*first))]
    Magic { first: [u8; 2] },
    #[error("a frame's header is damaged: checksum {found:08x} instead of {stored:08x}")]
    HeaderChecksum { found: u32, stored: u32 },
    #[error("a frame's payload is damaged: checksum {found:08x} instead of {stored:08x}")]
    PayloadChecksum { found: u32, stored: u32 },
    #[error("a frame of protocol version {found} on a connection of version {agreed}")]
    Version { found: u8, agreed: u8 },
    #[error("a frame of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge { bytes: u64, bytes_max: usize },
    #[error("frame {found} arrived where frame {expected} was due")]
    Sequence { found: u32, expected: u32 },
    #[error(
        "a frame of the unknown kind {kind}, which must not be skipped: it is from a newer version"
    )]
    Kind { kind: u8 },
    #[error(
        "a frame uses the field {field}, which this version keeps at 0: it is from a newer version"
    )]
    Reserved { field: &'static str },
    #[error("a frame of kind {kind:?} has no place here")]
    Unexpected { kind: Kind },
    #[error("its {what} cannot be read")]
    Malformed { what: &'static str },
}

/// Guesses the protocol of another service, for the operator who configured its address.
fn likely_protocol(first: [u8; 2]) -> &'static str {
    match &first {
        b"HT" | b"GE" | b"PO" | b"PU" | b"HE" | b"DE" | b"OP" | b"CO" | b"PR" => {
            "; it may speak HTTP"
        }
        [0x16, 0x03] => "; it may speak TLS",
        b"SS" => "; it may speak SSH",
        _ => "",
    }
}

/// A decoded frame header. The module documentation describes the fields.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Header {
    pub(crate) version: u8,
    pub(crate) kind: u8,
    pub(crate) flags: u16,
    pub(crate) lane: u8,
    pub(crate) head_len: u32,
    pub(crate) body_len: u32,
    pub(crate) group: u32,
    pub(crate) sequence: u32,
    pub(crate) payload_checksum: u32,
}

impl Header {
    /// Returns the payload length as `u64`, because the sum of two 32-bit lengths may overflow.
    pub(crate) fn payload_len(&self) -> u64 {
        u64::from(self.head_len) + u64::from(self.body_len)
    }

    /// Returns whether a receiver that does not know the kind must close the connection.
    pub(crate) fn is_mandatory(&self) -> bool {
        self.flags & MANDATORY != 0
    }

    pub(crate) fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let mut out = &mut bytes[..];
        out.put_slice(&MAGIC);
        out.put_u8(self.version);
        out.put_u8(self.kind);
        out.put_u16_le(self.flags);
        out.put_u8(self.lane);
        out.put_u8(0);
        out.put_u32_le(self.head_len);
        out.put_u32_le(self.body_len);
        out.put_u32_le(self.group);
        out.put_u32_le(self.sequence);
        out.put_u32_le(self.payload_checksum);
        let checksum = crc32c::crc32c(&bytes[..CHECKSUM_AT]);
        bytes[CHECKSUM_AT..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Decodes a header, with all checks that do not depend on the connection's state.
    pub(crate) fn decode(bytes: &[u8; HEADER_BYTES]) -> Result<Self, FrameError> {
        let mut from = &bytes[..];
        let first = [from.get_u8(), from.get_u8()];
        if first != MAGIC {
            return Err(FrameError::Magic { first });
        }
        let version = from.get_u8();
        let kind = from.get_u8();
        let flags = from.get_u16_le();
        let lane = from.get_u8();
        let reserved = from.get_u8();
        let head_len = from.get_u32_le();
        let body_len = from.get_u32_le();
        let group = from.get_u32_le();
        let sequence = from.get_u32_le();
        let payload_checksum = from.get_u32_le();
        let stored = from.get_u32_le();
        let found = crc32c::crc32c(&bytes[..CHECKSUM_AT]);
        if found != stored {
            return Err(FrameError::HeaderChecksum { found, stored });
        }
        for (field, in_use) in [
            ("reserved", reserved != 0),
            ("flags", flags & !MANDATORY != 0),
            ("lane", lane > Lane::Bulk as u8),
        ] {
            if in_use {
                return Err(FrameError::Reserved { field });
            }
        }
        Ok(Self {
            version,
            kind,
            flags,
            lane,
            head_len,
            body_len,
            group,
            sequence,
            payload_checksum,
        })
    }

    pub(crate) fn known_kind(&self) -> Option<Kind> {
        Kind::from_u8(self.kind)
    }
}

/// Adds sequence numbers and checksums to the frames of one direction of a connection.
#[derive(Clone, Debug)]
pub(crate) struct FrameEncoder {
    version: u8,
    sequence: u32,
}

impl FrameEncoder {
    /// Creates an encoder for the handshake.
    pub(crate) const fn new() -> Self {
        Self {
            version: VERSION_UNAGREED,
            sequence: 0,
        }
    }

    pub(crate) fn agree(&mut self, version: u8) {
        self.version = version;
    }

    /// Returns the header of the next frame, and advances the sequence number. The caller has
    /// checked that the lengths are below 2^32.
    pub(crate) fn next_header(
        &mut self,
        kind: Kind,
        lane: Lane,
        frame: &Frame,
    ) -> [u8; HEADER_BYTES] {
        let sequence = self.sequence;
        self.sequence = sequence.wrapping_add(1);
        Header {
            version: self.version,
            kind: kind as u8,
            flags: kind.flags(),
            lane: lane as u8,
            head_len: frame.head.len() as u32,
            body_len: frame.body.len() as u32,
            group: GROUP,
            sequence,
            payload_checksum: crc32c::crc32c_append(crc32c::crc32c(&frame.head), &frame.body),
        }
        .encode()
    }

    /// Encodes a complete frame without a body, such as a hello, a refusal or a pong.
    pub(crate) fn encode_frame(&mut self, kind: Kind, head: Bytes) -> Vec<u8> {
        let frame = Frame {
            head,
            body: Bytes::new(),
        };
        let mut bytes = self.next_header(kind, Lane::Control, &frame).to_vec();
        bytes.extend_from_slice(&frame.head);
        bytes
    }
}

#[cfg(test)]
mod tests;
