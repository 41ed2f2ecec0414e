//! [`AuthorityFilter`]: replaces an invalid `:authority` in HTTP/2 requests, before the HTTP/2
//! library rejects them.
//!
//! etcd's Go client 3.5.0 sends `#initially=[HOST:PORT]`, `etcdctl` 3.4 sends a URL, and some
//! clients send the path of a Unix socket. etcd accepts all of these.
//!
//! A client sends the same authority throughout a connection. So the filter turns itself off unless
//! the first request has an invalid authority, and other clients pay only for that request.
//!
//! The filter keeps no HPACK table (RFC 7541). The replacement is never longer than the original,
//! so the server evicts an entry of its table no earlier than the client does. Indexes count from
//! the newest entry, so each index still refers to the same field.

mod huffman;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, BytesMut};
use hyper::http::uri::Authority;
use tokio::io::{AsyncRead, ReadBuf};

/// The first bytes of an HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
/// Size of the payload length, with which a frame starts.
const FRAME_LENGTH_BYTES: usize = 3;
/// Maximum payload of a frame. The HTTP/2 library rejects longer frames.
const PAYLOAD_BYTES_MAX: usize = 16 << 10;
/// The frame type that starts a request.
const HEADERS: u8 = 1;
/// Flags of a `HEADERS` frame, which add 1 and 5 bytes before its fields.
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// Size of the stream dependency and the weight in a frame with the flag `PRIORITY`.
const PRIORITY_FIELDS_BYTES: usize = 5;
/// The index of `:authority` in HPACK's static table.
const AUTHORITY_INDEX: usize = 1;
/// The shortest valid authority, as an HPACK string.
const REPLACEMENT: &[u8] = b"\x01_";

/// A filter for the bytes that a client sends.
#[derive(Default)]
pub(crate) struct AuthorityFilter {
    next: Next,
    /// Whether any request has had an invalid authority, so that the filter must stay on.
    has_replaced: bool,
    /// The start of the preface or of a frame, whose rest has not arrived.
    input: BytesMut,
    output: BytesMut,
}

/// The meaning of the next input.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Next {
    #[default]
    Preface,
    Frame,
    /// This number of bytes remain of a frame that is not `HEADERS`.
    Payload(usize),
    /// The filter is off.
    Unfiltered,
}

impl AuthorityFilter {
    /// Reads filtered bytes from `stream`.
    pub(crate) fn poll_read(
        &mut self,
        mut stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.output.is_empty() {
            if self.next == Next::Unfiltered || into.remaining() == 0 {
                return stream.poll_read(cx, into);
            }
            let start = into.filled().len();
            ready!(stream.as_mut().poll_read(cx, into))?;
            if into.filled().len() == start {
                self.next = Next::Unfiltered;
            }
            self.input.extend_from_slice(&into.filled()[start..]);
            into.set_filled(start);
            while !self.input.is_empty() && self.advance().is_some() {}
        }
        into.put_slice(
            &self
                .output
                .split_to(into.remaining().min(self.output.len())),
        );
        if self.next == Next::Unfiltered && self.output.is_empty() {
            // Free the buffers.
            self.input = BytesMut::new();
            self.output = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }

    /// Processes the start of the input. Returns `None` if that needs more input.
    fn advance(&mut self) -> Option<()> {
        match self.next {
            Next::Preface if self.input.starts_with(PREFACE) => {
                self.pass(PREFACE.len(), Next::Frame);
            }
            Next::Preface if PREFACE.starts_with(&self.input) => return None,
            Next::Preface | Next::Unfiltered => self.pass(self.input.len(), Next::Unfiltered),
            Next::Payload(left) if left <= self.input.len() => self.pass(left, Next::Frame),
            Next::Payload(left) => {
                self.pass(self.input.len(), Next::Payload(left - self.input.len()));
            }
            Next::Frame => {
                let &[high, middle, low, kind, flags, ..] =
                    self.input.first_chunk::<FRAME_HEADER_BYTES>()?;
                let length = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
                if kind == HEADERS && length <= PAYLOAD_BYTES_MAX {
                    self.filter_headers(length, flags)?;
                } else {
                    self.pass(FRAME_HEADER_BYTES, Next::Payload(length));
                }
            }
        }
        Some(())
    }

    /// Processes a `HEADERS` frame with `length` bytes of payload. Returns `None` if the frame is
    /// incomplete.
    fn filter_headers(&mut self, length: usize, flags: u8) -> Option<()> {
        let frame = self.input.get(..FRAME_HEADER_BYTES + length)?;
        let Some(value) = invalid_authority(frame, flags) else {
            self.pass(
                frame.len(),
                if self.has_replaced {
                    Next::Frame
                } else {
                    Next::Unfiltered
                },
            );
            return Some(());
        };
        let new_length = length - value.len() + REPLACEMENT.len();
        self.output.put_uint(new_length as u64, FRAME_LENGTH_BYTES);
        for part in [
            &frame[FRAME_LENGTH_BYTES..value.start],
            REPLACEMENT,
            &frame[value.end..],
        ] {
            self.output.extend_from_slice(part);
        }
        self.input.advance(FRAME_HEADER_BYTES + length);
        self.has_replaced = true;
        Some(())
    }

    /// Moves `bytes` of input to the output unchanged.
    fn pass(&mut self, bytes: usize, next: Next) {
        self.output.extend_from_slice(&self.input[..bytes]);
        self.input.advance(bytes);
        self.next = next;
    }
}

/// Returns the position of the HPACK string in a `HEADERS` frame that holds an invalid authority.
/// Pseudo-header fields come first, so `CONTINUATION` frames need no search.
fn invalid_authority(frame: &[u8], flags: u8) -> Option<Range<usize>> {
    let mut fields = frame.get(FRAME_HEADER_BYTES..)?;
    let padding = if flags & PADDED == 0 {
        0
    } else {
        usize::from(*fields.split_off_first()?)
    };
    if flags & PRIORITY != 0 {
        fields = fields.get(PRIORITY_FIELDS_BYTES..)?;
    }
    fields = fields.get(..fields.len().checked_sub(padding)?)?;
    let position = |rest: &[u8]| frame.len() - padding - rest.len();
    loop {
        let (is_literal, prefix_bits) = match fields.first()? {
            0x80.. => (false, 7),      // an indexed field
            0x40..=0x7f => (true, 6),  // a literal that enters the table
            0x20..=0x3f => (false, 5), // a new size of the table
            ..=0x1f => (true, 4),      // any other literal
        };
        let index = take_integer(&mut fields, prefix_bits)?;
        if !is_literal {
            continue;
        }
        let is_authority = match index {
            0 => take_string(&mut fields)?
                .decode()
                .is_some_and(|name| *name == *b":authority"),
            _ => index == AUTHORITY_INDEX,
        };
        let start = position(fields);
        let value = take_string(&mut fields)?;
        if is_authority {
            let is_valid = value
                .decode()
                .is_some_and(|text| Authority::try_from(&*text).is_ok());
            // Any replacement would be longer than an empty value.
            return (!is_valid && !value.bytes.is_empty()).then(|| start..position(fields));
        }
    }
}

/// An HPACK string.
struct Encoded<'a> {
    bytes: &'a [u8],
    is_huffman: bool,
}

impl Encoded<'_> {
    /// Returns the text, or `None` if its Huffman code has a character that no authority has.
    fn decode(&self) -> Option<Cow<'_, [u8]>> {
        if self.is_huffman {
            huffman::decode(self.bytes).map(Cow::Owned)
        } else {
            Some(self.bytes.into())
        }
    }
}

fn take_string<'a>(from: &mut &'a [u8]) -> Option<Encoded<'a>> {
    let is_huffman = *from.first()? >= 0x80;
    let length = take_integer(from, 7)?;
    Some(Encoded {
        bytes: from.split_off(..length)?,
        is_huffman,
    })
}

/// Consumes an HPACK integer that starts in the lowest `prefix_bits` of a byte.
fn take_integer(from: &mut &[u8], prefix_bits: u8) -> Option<usize> {
    let prefix_max = (1 << prefix_bits) - 1;
    let mut integer = usize::from(*from.split_off_first()?) & prefix_max;
    if integer < prefix_max {
        return Some(integer);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *from.split_off_first()?;
        integer += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(integer);
        }
    }
    None
}
