//! [`Reply`]: a reply to a Redis client, and its encoding in RESP2 and RESP3.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::Write;

use bytes::{BufMut, Bytes, BytesMut};
use quorate::{Error, Status};

use crate::state::command::{Refusal, Response};
use crate::state::keyspace::cursor_of;

/// A RESP reply. An error begins with a code such as `ERR`, followed by a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Reply {
    Simple(&'static str),
    Error(Cow<'static, str>),
    Integer(i64),
    Bulk(Bytes),
    Nil,
    /// Nil in place of an array.
    NilArray,
    Array(Vec<Reply>),
    /// An unordered collection. RESP2 encodes it as an array.
    Set(Vec<Reply>),
    /// Keys and values. RESP2 encodes them as a flat array.
    Map(Vec<(Reply, Reply)>),
    /// A reply that is already encoded, and is the same in RESP2 and RESP3.
    Encoded(Bytes),
}

/// The RESP version, which a client selects with HELLO.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Protocol {
    #[default]
    Resp2,
    Resp3,
}

impl Reply {
    pub(crate) const OK: Self = Self::Simple("OK");
    pub(crate) const SYNTAX_ERROR: Self = Self::fixed("ERR syntax error");
    pub(crate) const NOT_AN_INTEGER: Self =
        Self::fixed("ERR value is not an integer or out of range");
    pub(crate) const NOT_A_FLOAT: Self = Self::fixed("ERR value is not a valid float");
    pub(crate) const TOO_LONG: Self =
        Self::fixed("ERR string exceeds maximum allowed size (proto-max-bulk-len)");

    /// Returns an error with a static text.
    pub(crate) const fn fixed(text: &'static str) -> Self {
        Self::Error(Cow::Borrowed(text))
    }

    /// Returns an error with a text that is built at run time.
    pub(crate) fn error(text: impl Into<String>) -> Self {
        Self::Error(Cow::Owned(text.into()))
    }

    /// Returns a bulk string.
    pub(crate) fn text(text: impl Into<Bytes>) -> Self {
        Self::Bulk(text.into())
    }

    /// Returns `count` as an integer reply, saturating at `i64::MAX`.
    pub(crate) fn count(count: impl TryInto<i64>) -> Self {
        Self::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    /// Appends the encoded reply to `out`.
    pub(crate) fn write(self, protocol: Protocol, out: &mut BytesMut) {
        let mut rest = vec![self];
        while let Some(part) = rest.pop() {
            part.write_start(protocol, out, usize::MAX, &mut rest);
        }
    }

    /// Appends the start of the encoded reply to `out`, and pushes the remaining parts onto the
    /// stack `rest`. Values are copied only until `out` has `bytes_max` bytes, so that the rest of
    /// a large reply still shares its memory with the store.
    pub(crate) fn write_start(
        self,
        protocol: Protocol,
        out: &mut BytesMut,
        bytes_max: usize,
        rest: &mut Vec<Self>,
    ) {
        let room = bytes_max.saturating_sub(out.len());
        let is_set = protocol == Protocol::Resp3 && matches!(self, Self::Set(_));
        match self {
            Self::Simple(text) => line(out, b'+', text.as_bytes()),
            Self::Error(text) => error_line(out, &text),
            Self::Integer(integer) => header(out, b':', integer),
            Self::Bulk(bytes) if bytes.len() <= room => {
                header(out, b'$', bytes.len());
                out.reserve(bytes.len() + 2);
                out.put_slice(&bytes);
                out.put_slice(b"\r\n");
            }
            Self::Bulk(bytes) => {
                header(out, b'$', bytes.len());
                rest.extend([Bytes::from_static(b"\r\n"), bytes].map(Self::Encoded));
            }
            Self::Encoded(mut bytes) => {
                out.put_slice(&bytes.split_to(room.min(bytes.len())));
                if !bytes.is_empty() {
                    rest.push(Self::Encoded(bytes));
                }
            }
            Self::Nil if protocol == Protocol::Resp2 => out.put_slice(b"$-1\r\n"),
            Self::NilArray if protocol == Protocol::Resp2 => out.put_slice(b"*-1\r\n"),
            Self::Nil | Self::NilArray => out.put_slice(b"_\r\n"),
            Self::Array(replies) | Self::Set(replies) => {
                header(out, if is_set { b'~' } else { b'*' }, replies.len());
                rest.extend(replies.into_iter().rev());
            }
            Self::Map(pairs) => {
                match protocol {
                    Protocol::Resp2 => header(out, b'*', pairs.len() * 2),
                    Protocol::Resp3 => header(out, b'%', pairs.len()),
                }
                rest.extend(
                    pairs
                        .into_iter()
                        .rev()
                        .flat_map(|(key, value)| [value, key]),
                );
            }
        }
    }
}

fn line(out: &mut BytesMut, kind: u8, text: &[u8]) {
    out.reserve(text.len() + 3);
    out.put_u8(kind);
    out.put_slice(text);
    out.put_slice(b"\r\n");
}

fn header(out: &mut BytesMut, kind: u8, number: impl Display) {
    out.put_u8(kind);
    write!(out.writer(), "{number}\r\n").expect("writing to memory cannot fail");
}

/// Appends an error. Replaces line breaks with spaces, because the text may quote a client's input.
fn error_line(out: &mut BytesMut, text: &str) {
    let start = out.len() + 1;
    line(out, b'-', text.as_bytes());
    let end = out.len() - 2;
    for byte in &mut out[start..end] {
        if matches!(byte, b'\r' | b'\n') {
            *byte = b' ';
        }
    }
}

impl From<Response> for Reply {
    fn from(response: Response) -> Self {
        match response {
            Response::Ok => Self::OK,
            Response::Nil => Self::Nil,
            Response::Integer(integer) => Self::Integer(integer),
            Response::Value(bytes) => Self::Bulk(bytes),
            Response::Values(values) => {
                Self::Array(values.into_iter().map(|value| value.map_or(Self::Nil, Self::Bulk)).collect())
            }
            Response::Page { cursor, keys } => {
                let keys = Self::Array(keys.into_iter().map(Self::Bulk).collect());
                Self::Array(vec![Self::text(cursor_of(cursor).to_string()), keys])
            }
            Response::Many(responses) => Self::Array(responses.into_iter().map(Self::from).collect()),
            Response::Aborted => Self::NilArray,
            Response::LeftOut => Self::Error(
                "ERR the reply would be too long; request less at a time. The command's changes were applied"
                    .into(),
            ),
            Response::TypeString => Self::Simple("string"),
            Response::TypeNone => Self::Simple("none"),
            Response::Refused(Refusal::NotAnInteger) => Self::NOT_AN_INTEGER,
            Response::Refused(Refusal::Overflow) => {
                Self::Error("ERR increment or decrement would overflow".into())
            }
            Response::Refused(Refusal::TooLong) => Self::TOO_LONG,
        }
    }
}

/// Maps a node's error to an error code. After CLUSTERDOWN the command was not applied, and the
/// client may retry. After TIMEOUT the command may have been applied.
impl From<Error> for Reply {
    fn from(error: Error) -> Self {
        match error {
            Error::TooLarge { .. } => Self::TOO_LONG,
            error if error.may_have_happened() => Self::error(format!("TIMEOUT {error}")),
            error => Self::error(format!("CLUSTERDOWN {error}")),
        }
    }
}

/// Maximum size in bytes of the explanation that [`no_leader_suffix`] appends to an error.
const REASON_BYTES_MAX: usize = 1024;

impl Reply {
    /// Converts a node's error. If there is no leader, appends the cause from `status`.
    pub(crate) fn of_node(error: Error, status: &Status) -> Self {
        Self::explained(error, || status.why_no_leader())
    }

    /// Converts an error. If there is no leader, appends the cause and the remedy from
    /// `why_no_leader`.
    pub(crate) fn explained(error: Error, why_no_leader: impl FnOnce() -> Option<String>) -> Self {
        let reason = no_leader_suffix(&error, why_no_leader);
        match Self::from(error) {
            Self::Error(text) => Self::error(format!("{text}{reason}")),
            other => other,
        }
    }
}

/// Returns the explanation to append to an error that a missing leader may have caused. Returns an
/// empty string for other errors.
pub(crate) fn no_leader_suffix(
    error: &Error,
    why_no_leader: impl FnOnce() -> Option<String>,
) -> String {
    let (Error::NoLeader { removed: None, .. } | Error::IndexNotReached { .. }) = error else {
        return String::new();
    };
    let Some(reason) = why_no_leader() else {
        return String::new();
    };
    let cut = if reason.len() > REASON_BYTES_MAX {
        " ..."
    } else {
        ""
    };
    format!("; {}{cut}", truncated(reason.as_bytes(), REASON_BYTES_MAX))
}

/// Returns the error for the command `name` with too few or too many arguments.
pub(crate) fn wrong_arity(name: &str) -> Reply {
    Reply::error(format!(
        "ERR wrong number of arguments for '{name}' command"
    ))
}

/// Returns at most the first `bytes_max` bytes, as text.
pub(crate) fn truncated(bytes: &[u8], bytes_max: usize) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(bytes_max)]).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(reply: &Reply, protocol: Protocol) -> String {
        let mut out = BytesMut::new();
        reply.clone().write(protocol, &mut out);
        String::from_utf8(out.to_vec()).unwrap()
    }

    #[test]
    fn write_each_reply_matches_resp2_and_resp3() {
        let map = Reply::Map(vec![
            (Reply::text("a"), Reply::Integer(-1)),
            (Reply::text("b"), Reply::Nil),
        ]);
        let table = [
            (Reply::OK, "+OK\r\n", "+OK\r\n"),
            (
                Reply::Integer(999_999_999_999_999_999),
                ":999999999999999999\r\n",
                ":999999999999999999\r\n",
            ),
            (
                Reply::text("ab\r\n"),
                "$4\r\nab\r\n\r\n",
                "$4\r\nab\r\n\r\n",
            ),
            (Reply::error("ERR a\r\nb"), "-ERR a  b\r\n", "-ERR a  b\r\n"),
            (
                Reply::Array(vec![Reply::Nil]),
                "*1\r\n$-1\r\n",
                "*1\r\n_\r\n",
            ),
            (
                Reply::Set(vec![Reply::OK]),
                "*1\r\n+OK\r\n",
                "~1\r\n+OK\r\n",
            ),
            (
                map,
                "*4\r\n$1\r\na\r\n:-1\r\n$1\r\nb\r\n$-1\r\n",
                "%2\r\n$1\r\na\r\n:-1\r\n$1\r\nb\r\n_\r\n",
            ),
        ];
        for (reply, resp2, resp3) in table {
            assert_eq!(written(&reply, Protocol::Resp2), resp2);
            assert_eq!(written(&reply, Protocol::Resp3), resp3);
        }
    }

    #[test]
    fn error_code_is_timeout_only_if_outcome_unknown() {
        let first_word = |error: Error| match Reply::from(error) {
            Reply::Error(text) => text.split(' ').next().unwrap_or_default().to_owned(),
            other => panic!("{other:?}"),
        };
        assert_eq!(first_word(Error::StorageFull), "CLUSTERDOWN");
        assert_eq!(first_word(Error::Busy { bytes_max: 1 }), "CLUSTERDOWN");
        assert_eq!(
            first_word(Error::Stopped {
                cause: "it was asked to".into()
            }),
            "CLUSTERDOWN"
        );
        assert_eq!(
            first_word(Error::outcome_unknown("the leader is gone")),
            "TIMEOUT"
        );
        assert_eq!(
            first_word(Error::TooLarge {
                bytes: 2,
                bytes_max: 1
            }),
            "ERR"
        );
    }
}
