//! [`Parser`]: splits a client's byte stream into commands, and each command into words (its name
//! and arguments).
//!
//! A command is a RESP array of bulk strings. The crate `redis-protocol` decodes each string. This
//! module decodes the array, for three reasons: parsing resumes where partial input ended, nested
//! arrays cannot cause recursion, and limits are checked before anything is stored. The words are
//! zero-copy slices of the input buffer.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use redis_protocol::resp2::decode::decode_range;
use redis_protocol::resp2::types::RangeFrame;
use thiserror::Error;

use crate::protocol::inline;
use crate::protocol::limits::Limits;
use crate::protocol::reply::Reply;
use crate::state::integer;

/// Maximum number of words in a command.
const WORDS_MAX: i64 = 1024 * 1024;
/// Maximum size in bytes of a bulk string in RESP. A larger length is a protocol error.
const STRING_BYTES_MAX: usize = 512 << 20;
/// Maximum size of an inline command, in bytes.
const LINE_BYTES_MAX: usize = 64 << 10;
/// Maximum size in bytes of a header line with a length: a sign, 20 digits and a margin.
const HEADER_BYTES_MAX: usize = 32;
/// Maximum number of words in a command of an unauthenticated client. This limit and the limit for
/// the size of a word are those of Redis. The whole command is limited to [`LINE_BYTES_MAX`].
const UNAUTHENTICATED_WORDS_MAX: i64 = 10;
const UNAUTHENTICATED_STRING_BYTES_MAX: usize = 16 << 10;
/// Capacity, in words, to which the buffers shrink after a large command.
const WORDS_KEPT: usize = 64;

/// Input that violates the Redis protocol. The start of the next command is unknown, so the server
/// closes the connection.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("ERR Protocol error: {0}")]
pub(crate) struct ProtocolError(String);

/// The incremental parser of a connection.
#[derive(Debug)]
pub(crate) struct Parser {
    request_bytes_max: usize,
    /// Maximum size in bytes of a command that is parsed. At least `request_bytes_max`.
    input_bytes_max: usize,
    /// Whether the last complete command exceeds `request_bytes_max`.
    is_oversized: bool,
    /// Whether the stricter limits for a client without a password apply.
    pub is_unauthenticated: bool,
    /// The number of words that the header of the current array states. `None` between commands.
    array_len: Option<usize>,
    /// The words parsed so far, as ranges of the input buffer.
    word_ranges: Vec<Range<usize>>,
    /// Number of bytes of the input buffer that have been parsed.
    position: usize,
}

impl Parser {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            request_bytes_max: limits.request_bytes_max,
            input_bytes_max: limits.input_bytes_max(),
            is_oversized: false,
            is_unauthenticated: false,
            array_len: None,
            word_ranges: Vec::new(),
            position: 0,
        }
    }

    /// Removes the next complete command from `input`, and puts its words into `words`. Returns
    /// `false` if more input is needed.
    pub(crate) fn next(
        &mut self,
        input: &mut BytesMut,
        words: &mut Vec<Bytes>,
    ) -> Result<bool, ProtocolError> {
        words.clear();
        words.shrink_to(WORDS_KEPT);
        while words.is_empty() {
            self.is_oversized = false;
            let is_complete = match (self.array_len, input.first()) {
                (None, None) => false,
                (None, Some(b'*')) => {
                    self.parse_array_header(input)? && self.parse_strings(input, words)?
                }
                (None, Some(_)) => inline_command(input, words)?,
                (Some(_), _) => self.parse_strings(input, words)?,
            };
            if !is_complete {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the error for the command that [`next`](Self::next) has just returned, if that
    /// command is too large.
    pub(crate) fn rejection(&self) -> Option<Reply> {
        self.is_oversized
            .then(|| Reply::error(format!("ERR {}", self.size_limit())))
    }

    /// Parses an array header such as `*3\r\n`. Returns `false` if more input is needed.
    fn parse_array_header(&mut self, input: &[u8]) -> Result<bool, ProtocolError> {
        let Some(head) = header_line(input, "too big mbulk count string")? else {
            return Ok(false);
        };
        let count = integer::parse(&head[1..]).filter(|count| *count <= WORDS_MAX);
        let count = count.ok_or_else(|| ProtocolError("invalid multibulk length".into()))?;
        if self.is_unauthenticated && count > UNAUTHENTICATED_WORDS_MAX {
            return Err(ProtocolError("unauthenticated multibulk length".into()));
        }
        self.array_len = Some(usize::try_from(count).unwrap_or(0));
        self.position = head.len() + 2;
        Ok(true)
    }

    /// Parses the strings of the array. Once all strings have arrived, moves them from `input` to
    /// `words` and returns `true`.
    fn parse_strings(
        &mut self,
        input: &mut BytesMut,
        words: &mut Vec<Bytes>,
    ) -> Result<bool, ProtocolError> {
        while self.word_ranges.len() < self.array_len.unwrap_or(0) {
            let rest = &input[self.position..];
            if rest.first().is_some_and(|kind| *kind != b'$') {
                return Err(ProtocolError(format!(
                    "expected '$', got '{}'",
                    rest[0].escape_ascii()
                )));
            }
            match decode_range(rest) {
                Ok(Some((RangeFrame::BulkString((start, end)), length))) => {
                    self.check_unauthenticated_string(end - start)?;
                    self.word_ranges
                        .push(self.position + start..self.position + end);
                    self.position += length;
                }
                Ok(None) => {
                    let head = header_line(rest, "too big bulk count string")?;
                    let length =
                        head.and_then(|head| usize::try_from(integer::parse(&head[1..])?).ok());
                    if length.is_some_and(|length| length > STRING_BYTES_MAX) {
                        return Err(ProtocolError("invalid bulk length".into()));
                    }
                    self.check_unauthenticated_string(length.unwrap_or(0))?;
                    return self
                        .check_command_size(input.len().max(length.unwrap_or(0)))
                        .map(|()| false);
                }
                _ => return Err(ProtocolError("invalid bulk length".into())),
            }
        }
        self.check_command_size(self.position)?;
        self.is_oversized = self.position > self.request_bytes_max;
        let command = input.split_to(self.position).freeze();
        words.extend(
            self.word_ranges
                .drain(..)
                .map(|position| command.slice(position)),
        );
        self.word_ranges.shrink_to(WORDS_KEPT);
        self.array_len = None;
        self.position = 0;
        Ok(true)
    }

    fn check_unauthenticated_string(&self, string_bytes: usize) -> Result<(), ProtocolError> {
        if self.is_unauthenticated && string_bytes > UNAUTHENTICATED_STRING_BYTES_MAX {
            return Err(ProtocolError("unauthenticated bulk length".into()));
        }
        Ok(())
    }

    fn check_command_size(&self, bytes: usize) -> Result<(), ProtocolError> {
        if self.is_unauthenticated && bytes > LINE_BYTES_MAX {
            return Err(ProtocolError("unauthenticated command length".into()));
        }
        if bytes <= self.input_bytes_max {
            Ok(())
        } else {
            Err(ProtocolError(self.size_limit()))
        }
    }

    fn size_limit(&self) -> String {
        format!(
            "a command is limited to {} bytes (--request-bytes-max)",
            self.request_bytes_max
        )
    }
}

/// Returns the first line of `input` without its line ending, or `None` if the line is incomplete.
fn header_line<'a>(input: &'a [u8], too_long: &str) -> Result<Option<&'a [u8]>, ProtocolError> {
    let window = &input[..input.len().min(HEADER_BYTES_MAX)];
    match window.windows(2).position(|pair| pair == b"\r\n") {
        Some(end) => Ok(Some(&input[..end])),
        None if input.len() < HEADER_BYTES_MAX => Ok(None),
        None => Err(ProtocolError(too_long.into())),
    }
}

/// Parses an inline command. An empty line yields no words. Returns `false` if more input is
/// needed.
fn inline_command(input: &mut BytesMut, words: &mut Vec<Bytes>) -> Result<bool, ProtocolError> {
    let window = &input[..input.len().min(LINE_BYTES_MAX)];
    let Some(end) = window.iter().position(|byte| *byte == b'\n') else {
        let too_long = window.len() == LINE_BYTES_MAX;
        return if too_long {
            Err(ProtocolError("too big inline request".into()))
        } else {
            Ok(false)
        };
    };
    let line = input.split_to(end + 1).freeze();
    *words =
        inline::words(&line).ok_or_else(|| ProtocolError("unbalanced quotes in request".into()))?;
    Ok(true)
}

#[cfg(test)]
mod tests;
