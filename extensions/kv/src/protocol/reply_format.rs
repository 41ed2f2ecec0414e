//! [`ReplyFormat`]: derives the reply to a Redis command from the response to the store command
//! that implements it.

use bytes::Bytes;
use quorate::machine::LogTime;

use crate::protocol::reply::Reply;
use crate::state::command::{Response, Unit};

/// The conversion of a store's response to a reply.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum ReplyFormat {
    /// The response, unchanged.
    #[default]
    Plain,
    /// GETRANGE: the inclusive byte range of a value. A negative index counts from the end.
    Range { first: i64, last: i64 },
    /// EXPIRETIME, PEXPIRETIME: the Unix time of expiry, computed from a TTL in milliseconds.
    Expiry(Unit),
    /// The response to the first of several steps.
    First,
    /// MSETNX: 1 if the transaction was applied, and 0 otherwise.
    Applied,
}

impl ReplyFormat {
    /// Converts `response`, which the store produced at `time`.
    pub(crate) fn reply(self, response: Response, time: LogTime) -> Reply {
        match (self, response) {
            (Self::Range { first, last }, Response::Value(value)) => {
                Reply::Bulk(byte_range(&value, first, last))
            }
            (Self::Range { .. }, Response::Nil) => Reply::text(""),
            (Self::Expiry(unit), Response::Integer(left)) if left >= 0 => {
                let end = left.saturating_add_unsigned(time.0);
                Reply::Integer(match unit {
                    Unit::Seconds => end.saturating_add(500) / 1000,
                    Unit::Millis => end,
                })
            }
            (Self::First, Response::Many(responses)) => {
                responses.into_iter().next().map_or(Reply::Nil, Reply::from)
            }
            (Self::Applied, Response::Many(_)) => Reply::Integer(1),
            (Self::Applied, Response::Aborted) => Reply::Integer(0),
            (_, response) => response.into(),
        }
    }
}

fn byte_range(value: &Bytes, first: i64, last: i64) -> Bytes {
    let length = i64::try_from(value.len()).unwrap_or(i64::MAX);
    if first < 0 && last < 0 && first > last {
        return Bytes::new();
    }
    let position = |from_end: i64| {
        if from_end < 0 {
            (length + from_end).max(0)
        } else {
            from_end
        }
    };
    let first = position(first);
    let last = position(last).min(length - 1);
    match (usize::try_from(first), usize::try_from(last)) {
        (Ok(first), Ok(last)) if first <= last => value.slice(first..=last),
        _ => Bytes::new(),
    }
}
