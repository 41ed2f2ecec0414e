//! [`Wording`]: how the store's answer is converted for the client. With it, Redis commands without a counterpart in the log are made of others.

use bytes::Bytes;
use quorate::LogTime;

use crate::command::{Response, Unit};
use crate::reply::Reply;

/// The conversion of a store's answer.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Wording {
    /// It is sent unchanged.
    #[default]
    Plain,
    /// GETRANGE: of a value the part from here to there; a negative place counts from its end.
    Part { first: i64, last: i64 },
    /// EXPIRETIME, PEXPIRETIME: when a time to live, which is answered in milliseconds, is over.
    End(Unit),
    /// Of several steps, what the first one was answered.
    First,
    /// MSETNX: whether it took place.
    Happened,
}

impl Wording {
    /// The reply to the client. The store answered at `time`.
    pub fn reply(self, response: Response, time: LogTime) -> Reply {
        match (self, response) {
            (Self::Part { first, last }, Response::Value(value)) => Reply::Bulk(part(&value, first, last)),
            (Self::Part { .. }, Response::Nil) => Reply::text(""),
            (Self::End(unit), Response::Integer(left)) if left >= 0 => {
                let end = left.saturating_add_unsigned(time.0);
                Reply::Integer(match unit {
                    Unit::Seconds => end.saturating_add(500) / 1000,
                    Unit::Millis => end,
                })
            }
            (Self::First, Response::Many(responses)) => {
                responses.into_iter().next().map_or(Reply::Nil, Reply::from)
            }
            (Self::Happened, Response::Many(_)) => Reply::Integer(1),
            (Self::Happened, Response::Aborted) => Reply::Integer(0),
            (_, response) => response.into(),
        }
    }
}

fn part(value: &Bytes, first: i64, last: i64) -> Bytes {
    let length = i64::try_from(value.len()).unwrap_or(i64::MAX);
    if first < 0 && last < 0 && first > last {
        return Bytes::new();
    }
    let place = |from_end: i64| if from_end < 0 { (length + from_end).max(0) } else { from_end };
    let (first, last) = (place(first), place(last).min(length - 1));
    match (usize::try_from(first), usize::try_from(last)) {
        (Ok(first), Ok(last)) if first <= last => value.slice(first..=last),
        _ => Bytes::new(),
    }
}
