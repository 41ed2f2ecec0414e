//! The wire format of the TCP protocol between clients and members.
//!
//! ```text
//! client  8 bytes "qrclnt01", the version in it; u8 length and name of the cluster
//! member  u8 0: welcome;  or u8 1, u16 length and the reason of the refusal
//!
//! or, with or without a secret, and optionally with an empty cluster name:
//! client  8 bytes "qrclnt02"; u8 length and name of the cluster; 16 random bytes
//! member  u8 2, 12 random bytes, "nois";  or a refusal
//! client  u8 0: it has no secret;  or u8 2, a Noise message with both messages as the prologue
//! member  after a valid Noise message: u8 3, a Noise message; all further bytes are encrypted
//! member  u8 0: welcome;  or a refusal
//!
//! A member of release 0.1.3 sends 16 random bytes, and a client of that release ignores "nois":
//! client  u8 1, HMAC-SHA256 with its secret over both messages
//! member  u8 0: welcome, and its own HMAC;  or a refusal
//!
//! or, for a group other than 0, the same connection after this first message:
//! client  8 bytes "qrclnt03"; u8 length and name of the cluster; u32 group; 16 random bytes
//!
//! or, for an extension, the same connection after this first message:
//! client  8 bytes "qrclnt04"; u8 length and name of the cluster; u8 length and name of the extension; 16 random bytes
//!
//! u8 1 follows the reason of a refusal if the client's credentials or its cluster name are wrong
//!
//! then frames, both ways, in any order:
//!   u32  length of what follows the checksum     u32  CRC32C of it
//!   u64  request number, which the reply repeats
//!   u8   kind, and by kind:
//!     1  request in a session   the session header (see SessionOp), then the command
//!     2  query                  u8 level (1 linearizable, 2 lease, 3 at least, 4 stale), u64 index or milliseconds,
//!                               then the query
//!     4  admin call             see AdminCall; the reply has the same format as for a query.
//!                               A `Client` requests the member's schema before its first request on a connection
//!     3  reply                  u8 1 and u64 leader, or u8 0; then
//!                               u8 1 opened      u64 index of entry, u64 session index, u32 session offset
//!                               u8 2 response    u64 index of entry, then the response
//!                               u8 3 applied     u64 index of entry; the response is not available
//!                               u8 4 closed      u64 index of entry
//!                               u8 5 query result
//!                               u8 6 error       u8 code, u64, u64, then its text; for `NoLeader`, why there is no leader
//!     5  chunk of a backup      its bytes; from a member before the reply; from a client after the reply, ended by an empty chunk
//!     6  extension request      the encoded request; the reply has the same format as for a query
//!     7  command with a key     28 bytes: the hashes of the key and of its fingerprint, then the command;
//!                               the reply has u8 7, and the fields in `keyed`
//!     11 cancellation           from a client: cancels the read with this number;
//!                               from a member: the response to a status call followed by u8 11
//! ```
//!
//! All numbers are little-endian. A length is checked before anything is allocated for it.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
/// A decoding error. The connection is closed after such an error.
pub(crate) use quorate_consensus_api::MessageError as WireError;
use quorate_consensus_api::internal::{Encoding, Explain, Optional, Rest};
use quorate_consensus_api::{
    Error, GroupId, Index, NodeId, SessionId, SessionOp, StopCause, Wire, wire,
};
use quorate_node::internal::AdminRefusal;
use quorate_node::{ReadLevel, SessionAnswer};

use crate::protocol::admin_call::AdminCall;
use crate::protocol::keyed;
use crate::protocol::message::{Reply, Request};
use crate::protocol::permission::Permission;
use crate::protocol::stall::Stall;

/// Magic of the handshake without authentication.
pub(crate) const MAGIC: &[u8; 8] = b"qrclnt01";
/// Magic of the challenge-response handshake.
pub(crate) const PROVING_MAGIC: &[u8; 8] = b"qrclnt02";
/// Magic of the challenge-response handshake with a group ID.
pub(crate) const GROUP_MAGIC: &[u8; 8] = b"qrclnt03";
/// Magic of the challenge-response handshake with the name of an extension.
pub(crate) const EXTENSION_MAGIC: &[u8; 8] = b"qrclnt04";
/// The ALPN protocol name of the client port, which distinguishes the port from other TLS services.
#[cfg(feature = "tls")]
pub(crate) const PROTOCOL: &[u8] = b"quorate-client";
/// Tag of the member's handshake message that admits the client.
pub(crate) const WELCOME: u8 = 0;
/// Tag of the member's handshake message that refuses the client. The reason follows.
pub(crate) const REFUSED: u8 = 1;
/// The byte after the reason of a refusal, if the client's credentials or cluster name are wrong.
pub(crate) const REJECTED: u8 = 1;
/// Tag of the member's handshake message that asks for a proof. A nonce follows.
pub(crate) const CHALLENGE: u8 = 2;
/// Tag of the challenge response of a client without a secret.
pub(crate) const NO_PROOF: u8 = 0;
/// Tag of a challenge response that contains a MAC, as in release 0.1.3.
pub(crate) const PROOF: u8 = 1;
/// Tag of a challenge response that begins the Noise handshake.
pub(crate) const NOISE_REQUEST: u8 = 2;
/// Tag of the member's message that completes the Noise handshake.
pub(crate) const NOISE_RESPONSE: u8 = 3;
/// The end of the nonce of a member that supports Noise. A MAC covers the nonce, so nobody can
/// remove the mark on the way.
pub(crate) const NOISE_MARK: &[u8; 4] = b"nois";
pub(crate) const NONCE_BYTES: usize = 16;
/// Size of a frame header: length and checksum.
pub(crate) const HEADER_BYTES: usize = 8;
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// Maximum number of backup bytes in a frame.
pub(crate) const CHUNK_BYTES_MAX: usize = 64 << 10;
/// Interval of the empty chunks that a node sends as heartbeats while it takes a snapshot or
/// restores a backup.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Frame kind of a reply.
const REPLY: u8 = 3;
/// Frame kind of a backup chunk.
const CHUNK: u8 = 5;
/// Size of the request number, which precedes the frame kind.
const NUMBER_BYTES: usize = 8;
/// Upper bound of the bytes in a frame besides the command, query or response.
pub(crate) const OVERHEAD_BYTES: usize = 64;

/// What a connection is for. The handshake names the destination.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Destination {
    Group(GroupId),
    Extension(String),
    /// The listener itself, which only lists its groups and its extensions.
    Listener,
}

impl Destination {
    /// The destination of a handshake that names none.
    pub(crate) const DEFAULT: Self = Self::Group(GroupId::ZERO);
}

/// A message from a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Call {
    Request(Request),
    Admin(AdminCall),
    /// An encoded request to the extension that the handshake has named.
    Extension(Bytes),
}

impl Call {
    /// Returns the permission that this call requires, or `None` if an extension decides that.
    pub(crate) const fn permission(&self) -> Option<Permission> {
        match self {
            Self::Request(Request::Query { .. }) => Some(Permission::Read),
            Self::Request(Request::Session { .. } | Request::Keyed { .. }) => {
                Some(Permission::Write)
            }
            Self::Admin(call) => Some(call.permission()),
            Self::Extension(_) => None,
        }
    }

    /// Returns whether a client may cancel this call. An extension cancels only its reads.
    pub(crate) const fn is_cancellable(&self) -> bool {
        matches!(
            self,
            Self::Request(Request::Query { .. }) | Self::Extension(_)
        )
    }
}

impl From<Request> for Call {
    fn from(request: Request) -> Self {
        Self::Request(request)
    }
}

/// The leader that the member knows, and the result of a call.
pub(crate) type CallResult = (Option<NodeId>, Result<Reply, Error>);

/// Maximum length in bytes of the explanation of a missing leader. The limit keeps a `NoLeader`
/// reply small.
const REASON_BYTES_MAX: usize = 192;

/// Decodes length and checksum from a frame header.
pub(crate) fn header(bytes: &[u8]) -> Result<(usize, u32), WireError> {
    let ([len, checksum, ..], _) = bytes.as_chunks() else {
        return Err(WireError("it is cut short"));
    };
    Ok((
        u32::from_le_bytes(*len) as usize,
        u32::from_le_bytes(*checksum),
    ))
}

/// Verifies the contents of a frame against the checksum in its header.
pub(crate) fn check(contents: &[u8], checksum: u32) -> Result<(), WireError> {
    if crc32c::crc32c(contents) == checksum {
        Ok(())
    } else {
        Err(WireError("a frame's checksum is wrong"))
    }
}

/// Returns the frame for the request `number`. `body` appends the frame's kind and its fields.
pub(super) fn frame(number: u64, body: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::with_capacity(2 * OVERHEAD_BYTES);
    out.extend_from_slice(&[0; HEADER_BYTES]);
    number.put(&mut out);
    body(&mut out);
    let len = (out.len() - HEADER_BYTES) as u32;
    let checksum = crc32c::crc32c(&out[HEADER_BYTES..]);
    out[..4].copy_from_slice(&len.to_le_bytes());
    out[4..HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
    out.freeze()
}

wire!(enum Call {
    4 => Admin { 0: call },
    6 => Extension { 0: request as Rest },
} put(out) {
    Self::Request(request) => request.put_fields(out),
} take(from) {
    kind @ (1 | 2 | 7) => Self::Request(Request::take_fields(kind, from)?),
});

wire!(enum Request {
    1 => Session { op as SessionHeader, command as Rest },
    2 => Query { level as Level, query as Rest },
    7 => Keyed { key, command as Rest },
});

/// A [`SessionOp`] in the encoding that it also has in the log.
struct SessionHeader;

impl Encoding<SessionOp> for SessionHeader {
    fn put(op: &SessionOp, out: &mut BytesMut) {
        op.encode(out);
    }

    fn take(from: &mut Bytes) -> Result<SessionOp, WireError> {
        SessionOp::decode(from).map_err(|_| WireError("a request has an invalid session"))
    }
}

// The kinds of read levels in a query.
const LINEARIZABLE: u8 = 1;
const LEASE: u8 = 2;
const AT_LEAST: u8 = 3;
const STALE: u8 = 4;

/// A [`ReadLevel`] as its kind (`u8`) and an argument (`u64`), which some levels do not use.
struct Level;

impl Encoding<ReadLevel> for Level {
    fn put(level: &ReadLevel, out: &mut BytesMut) {
        let fields: (u8, u64) = match level {
            ReadLevel::Lease => (LEASE, 0),
            ReadLevel::AtLeast(index) => (AT_LEAST, index.0),
            ReadLevel::Stale { max_lag } => (STALE, millis(*max_lag)),
            _ => (LINEARIZABLE, 0),
        };
        fields.put(out);
    }

    fn take(from: &mut Bytes) -> Result<ReadLevel, WireError> {
        let kind = u8::take(from)?;
        let argument = u64::take(from)?;
        match kind {
            LINEARIZABLE => Ok(ReadLevel::Linearizable),
            LEASE => Ok(ReadLevel::Lease),
            AT_LEAST => Ok(ReadLevel::AtLeast(Index(argument))),
            STALE => Ok(ReadLevel::Stale {
                max_lag: Duration::from_millis(argument),
            }),
            _ => Err(WireError("an unknown read level")),
        }
    }
}

/// Returns a duration in milliseconds, saturating at `u64::MAX`.
fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Encodes a call as a frame.
pub(crate) fn encode_call(number: u64, call: &Call) -> Bytes {
    frame(number, |out| call.put(out))
}

/// Decodes the request number and the call from a frame's contents. Ignores further bytes.
pub(crate) fn decode_call(mut from: Bytes) -> Result<(u64, Call), WireError> {
    Wire::take(&mut from)
}

// The kinds of results in a reply.
const OPENED: u8 = 1;
const ANSWERED: u8 = 2;
const CARRIED_OUT: u8 = 3;
const CLOSED: u8 = 4;
const QUERY_RESULT: u8 = 5;
const ERROR: u8 = 6;
const KEYED: u8 = 7;

/// Encodes a reply as a frame. `reason` is appended to a `NoLeader` error.
pub(crate) fn encode_reply(number: u64, (leader, reply): &CallResult, reason: &str) -> Bytes {
    frame(number, |out| {
        REPLY.put(out);
        <Optional>::put(leader, out);
        match reply {
            Ok(Reply::Session(index, SessionAnswer::Opened(session))) => {
                (OPENED, *index).put(out);
                session.put(out);
            }
            Ok(Reply::Session(index, SessionAnswer::Answered(response))) => {
                (ANSWERED, *index).put(out);
                Rest::put(response, out);
            }
            Ok(Reply::Session(index, SessionAnswer::CarriedOut)) => (CARRIED_OUT, *index).put(out),
            Ok(Reply::Session(index, SessionAnswer::Closed)) => (CLOSED, *index).put(out),
            Ok(Reply::Query(response)) => {
                QUERY_RESULT.put(out);
                Rest::put(response, out);
            }
            Ok(Reply::Keyed(index, answer)) => {
                KEYED.put(out);
                keyed::put(*index, answer, out);
            }
            Err(error) => {
                ERROR.put(out);
                put_error(error, out);
                if matches!(error, Error::NoLeader { .. }) {
                    out.extend_from_slice(&reason.as_bytes()[..reason.len().min(REASON_BYTES_MAX)]);
                }
            }
        }
    })
}

/// The contents of a reply frame.
#[derive(PartialEq, Debug)]
pub(crate) struct ReplyFrame {
    /// The number of the request that this frame replies to.
    pub(crate) number: u64,
    pub(crate) result: CallResult,
    /// The member's explanation of a `NoLeader` error.
    pub(crate) no_leader_reason: Option<String>,
}

/// Decodes a reply from a frame's contents. Ignores further bytes.
pub(crate) fn decode_reply(mut contents: Bytes) -> Result<ReplyFrame, WireError> {
    let from = &mut contents;
    let number = u64::take(from)?;
    if u8::take(from)? != REPLY {
        return Err(WireError("an unknown kind of reply"));
    }
    let leader = <Optional>::take(from)?;
    let mut reason = None;
    let reply = match u8::take(from)? {
        OPENED => Ok(Reply::Session(
            Index::take(from)?,
            SessionAnswer::Opened(SessionId::take(from)?),
        )),
        ANSWERED => Ok(Reply::Session(
            Index::take(from)?,
            SessionAnswer::Answered(Rest::take(from)?),
        )),
        CARRIED_OUT => Ok(Reply::Session(
            Index::take(from)?,
            SessionAnswer::CarriedOut,
        )),
        CLOSED => Ok(Reply::Session(Index::take(from)?, SessionAnswer::Closed)),
        QUERY_RESULT => Ok(Reply::Query(Rest::take(from)?)),
        KEYED => {
            let (index, answer) = keyed::take(from)?;
            Ok(Reply::Keyed(index, answer))
        }
        ERROR => {
            let error = get_error(from)?;
            if matches!(error, Error::NoLeader { .. }) && !from.is_empty() {
                from.truncate(REASON_BYTES_MAX);
                reason = Some(Rest::take(from)?);
            }
            Err(error)
        }
        _ => return Err(WireError("an unknown reply")),
    };
    Ok(ReplyFrame {
        number,
        result: (leader, reply),
        no_leader_reason: reason,
    })
}

/// Encodes a backup chunk as a frame.
pub(crate) fn encode_chunk(number: u64, chunk: &[u8]) -> Bytes {
    frame(number, |out| {
        CHUNK.put(out);
        out.extend_from_slice(chunk);
    })
}

/// Returns the backup chunk in a frame's contents, or `None` for another kind of frame.
pub(crate) fn decode_chunk(contents: &Bytes) -> Option<Bytes> {
    (contents.get(NUMBER_BYTES) == Some(&CHUNK)).then(|| contents.slice(NUMBER_BYTES + 1..))
}

/// The `reason` of an `OutcomeUnknown` that was received from a member.
const UNKNOWN_ON_MEMBER: &str = "the member that was asked does not know the outcome";

// The codes of errors. `STALLED` stands for `NoLeader` and for `Lagging`: see `Stall`.
const STALLED: u8 = 1;
const BUSY: u8 = 2;
const TOO_LARGE: u8 = 3;
const REQUEST_REFUSED: u8 = 4;
const OUTCOME_UNKNOWN: u8 = 5;
const STORAGE_FULL: u8 = 6;
const STOPPED: u8 = 7;
const SESSION_EXPIRED: u8 = 8;

/// The fields of an encoded error, which its text follows. The meaning of the numbers depends on
/// the code.
struct ErrorFields {
    code: u8,
    first: u64,
    second: u64,
}

wire!(ErrorFields {
    code,
    first,
    second
});

/// Appends the fields and the text of `error`.
fn put_error(error: &Error, out: &mut BytesMut) {
    let mut put = |code: u8, first: u64, second: u64, text: &str| {
        let fields = ErrorFields {
            code,
            first,
            second,
        };
        fields.put(out);
        out.extend_from_slice(text.as_bytes());
    };
    match error {
        Error::NoLeader { waited, removed } => {
            let removed = removed.unwrap_or_default();
            put(
                STALLED,
                millis(*waited),
                removed.0,
                Stall::NoLeader.encode(),
            );
        }
        Error::Lagging { waited } => put(STALLED, millis(*waited), 0, Stall::Lagging.encode()),
        Error::IndexNotReached { index, waited } => {
            put(
                STALLED,
                millis(*waited),
                0,
                &format!("{NOT_COMMITTED}{index}"),
            );
        }
        Error::Busy { bytes_max } => put(BUSY, *bytes_max as u64, 0, ""),
        Error::TooLarge { bytes, bytes_max } => {
            put(TOO_LARGE, *bytes as u64, *bytes_max as u64, "");
        }
        Error::Refused { reason } => put(REQUEST_REFUSED, 0, 0, reason),
        Error::WouldLoseQuorum { problem } => {
            let refusal = AdminRefusal::WouldLoseQuorum(problem.clone());
            put(REQUEST_REFUSED, 0, 0, &refusal.encode());
        }
        Error::StorageFull => put(STORAGE_FULL, 0, 0, ""),
        Error::Stopped { cause } => put(STOPPED, 0, 0, &cause.to_string()),
        // The errors of a client that the member has used. They had no effect.
        Error::Unreachable { .. } | Error::HandshakeFailed { .. } => {
            put(STOPPED, 0, 0, &error.explain().cause);
        }
        Error::SessionExpired { session } => {
            let offset = u64::from(session.offset);
            put(SESSION_EXPIRED, session.index.0, offset, "");
        }
        // An error that this version cannot encode is sent as `OutcomeUnknown`.
        _ => put(OUTCOME_UNKNOWN, 0, 0, ""),
    }
}

/// Decodes an error, and leaves its text in `from`.
fn get_error(from: &mut Bytes) -> Result<Error, WireError> {
    let ErrorFields {
        code,
        first,
        second,
    } = ErrorFields::take(from)?;
    let text = || String::from_utf8_lossy(from).into_owned();
    Ok(match code {
        STALLED if Stall::decode(from) == Stall::Lagging => Error::Lagging {
            waited: Duration::from_millis(first),
        },
        STALLED => match decode_index(from) {
            Some(index) => Error::IndexNotReached {
                index,
                waited: Duration::from_millis(first),
            },
            None => Error::NoLeader {
                waited: Duration::from_millis(first),
                removed: (second > 0).then_some(Index(second)),
            },
        },
        BUSY => Error::Busy {
            bytes_max: first as usize,
        },
        TOO_LARGE => Error::TooLarge {
            bytes: first as usize,
            bytes_max: second as usize,
        },
        REQUEST_REFUSED => AdminRefusal::decode(text()).into(),
        STORAGE_FULL => Error::StorageFull,
        STOPPED => Error::Stopped {
            cause: decode_stop_cause(text()),
        },
        SESSION_EXPIRED => Error::SessionExpired {
            session: SessionId {
                index: Index(first),
                offset: second as u32,
            },
        },
        _ => Error::outcome_unknown(UNKNOWN_ON_MEMBER),
    })
}

/// The text of an `IndexNotReached`, which the index follows. A client of version 0.1.3 retries
/// such an error like any `NoLeader`, and shows the text as its reason.
const NOT_COMMITTED: &str = "the member has not committed entry ";

/// Returns the index in the text of an `IndexNotReached`, and `None` for any other text.
fn decode_index(text: &[u8]) -> Option<Index> {
    let digits = str::from_utf8(text).ok()?.strip_prefix(NOT_COMMITTED)?;
    digits.parse().ok().map(Index)
}

/// Returns the cause whose message is `text`. Version 0.1.3 sends nothing but the message.
pub(super) fn decode_stop_cause(text: String) -> StopCause {
    let mut plain = [StopCause::ShutDown, StopCause::RuntimeGone].into_iter();
    plain
        .find(|cause| cause.to_string() == text)
        .unwrap_or_else(|| text.into())
}

/// Returns a fresh random nonce.
pub(crate) fn nonce() -> io::Result<[u8; NONCE_BYTES]> {
    let mut nonce = [0; NONCE_BYTES];
    getrandom::fill(&mut nonce).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(nonce)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn samples() -> Vec<Result<Reply, Error>> {
        let session = SessionId {
            index: Index(7),
            offset: 3,
        };
        let index = Index(9);
        let text = || "why".to_owned();
        vec![
            Ok(Reply::Session(index, SessionAnswer::Opened(session))),
            Ok(Reply::Session(
                index,
                SessionAnswer::Answered(Bytes::from_static(b"so much")),
            )),
            Ok(Reply::Session(index, SessionAnswer::CarriedOut)),
            Ok(Reply::Session(index, SessionAnswer::Closed)),
            Ok(Reply::Query(Bytes::new())),
            Err(Error::NoLeader {
                waited: Duration::from_millis(5),
                removed: None,
            }),
            Err(Error::NoLeader {
                waited: Duration::ZERO,
                removed: Some(index),
            }),
            Err(Error::Lagging {
                waited: Duration::from_millis(5),
            }),
            Err(Error::Busy { bytes_max: 6 }),
            Err(Error::TooLarge {
                bytes: 2,
                bytes_max: 1,
            }),
            Err(Error::Refused { reason: text() }),
            Err(Error::outcome_unknown(UNKNOWN_ON_MEMBER)),
            Err(Error::StorageFull),
            Err(Error::Stopped {
                cause: text().into(),
            }),
            Err(Error::Stopped {
                cause: StopCause::ShutDown,
            }),
            Err(Error::WouldLoseQuorum { problem: text() }),
            Err(Error::IndexNotReached {
                index,
                waited: Duration::from_millis(5),
            }),
            Err(Error::SessionExpired { session }),
        ]
    }

    fn contents(frame: &Bytes) -> Bytes {
        let (len, checksum) = header(frame).unwrap();
        assert_eq!(frame.len(), HEADER_BYTES + len);
        check(&frame[HEADER_BYTES..], checksum).unwrap();
        frame.slice(HEADER_BYTES..)
    }

    #[test]
    fn reply_round_trips() {
        for reply in samples() {
            for leader in [None, Some(NodeId(4))] {
                let call_result = (leader, reply.clone());
                let frame = encode_reply(11, &call_result, "");
                let expected = ReplyFrame {
                    number: 11,
                    result: call_result,
                    no_leader_reason: None,
                };
                assert_eq!(decode_reply(contents(&frame)), Ok(expected));
            }
        }
    }

    #[test]
    fn request_round_trips() {
        let session = SessionId {
            index: Index(7),
            offset: 3,
        };
        let op = SessionOp::Command {
            session,
            sequence: 2,
            acknowledged: 1,
        };
        let lag = ReadLevel::Stale {
            max_lag: Duration::from_millis(1500),
        };
        let levels = [
            ReadLevel::Linearizable,
            ReadLevel::Lease,
            ReadLevel::AtLeast(Index(8)),
            lag,
        ];
        let text = || Bytes::from_static(b"x");
        let queries = levels.map(|level| Request::Query {
            level,
            query: text(),
        });
        for request in queries.into_iter().chain([Request::Session {
            op,
            command: text(),
        }]) {
            let call = Call::Request(request);
            assert_eq!(decode_call(contents(&encode_call(5, &call))), Ok((5, call)));
        }
    }

    #[test]
    fn extension_request_has_documented_bytes() {
        let call = Call::Extension(Bytes::from_static(b"xy"));
        let frame = contents(&encode_call(5, &call));
        assert_eq!(&frame[..], b"\x05\0\0\0\0\0\0\0\x06xy");
        assert_eq!(decode_call(frame), Ok((5, call)));
    }

    proptest! {
        #[test]
        fn decode_arbitrary_bytes_never_panics(kind in 0..9_u8, noise: Vec<u8>) {
            let mut bytes = vec![0; 8];
            bytes.push(kind);
            bytes.extend(noise);
            let bytes = Bytes::from(bytes);
            let _ = decode_call(bytes.clone());
            let _ = decode_reply(bytes.clone());
            let _ = decode_chunk(&bytes.slice(..bytes.len().min(usize::from(kind) + 4)));
            let _ = header(&bytes);
        }
    }
}
