//! Argument parsers for the commands that need more than a line in the [command
//! table](super::table::TABLE).

use bytes::Bytes;

use crate::clock;
use crate::protocol::decimal::Decimal;
use crate::protocol::limits::Limits;
use crate::protocol::read_modify_write::{Change, ReadModifyWrite};
use crate::protocol::reply::{Reply, wrong_arity};
use crate::protocol::reply_format::ReplyFormat;
use crate::protocol::request::{Composed, Request};
use crate::protocol::ttl::Expiry;
use crate::state::command::{Condition, Lifetime, Query, Set, SetAnswer, Step};
use crate::state::integer;
use crate::state::keyspace::position_of;

/// A parsed request, or the error reply for invalid arguments.
pub(crate) type Parsed = Result<Request, Reply>;

/// The name and the arguments of a command whose arity has been checked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Words<'a> {
    pub list: &'a [Bytes],
    pub limits: &'a Limits,
}

impl Words<'_> {
    pub(crate) fn key(&self, at: usize) -> Result<Bytes, Reply> {
        self.as_key(&self.list[at])
    }

    /// Returns all arguments as keys.
    pub(crate) fn keys(&self) -> Result<Vec<Bytes>, Reply> {
        self.list[1..]
            .iter()
            .map(|word| self.as_key(word))
            .collect()
    }

    fn as_key(&self, word: &Bytes) -> Result<Bytes, Reply> {
        let bytes_max = self.limits.key_bytes_max;
        if word.len() > bytes_max {
            return Err(Reply::error(format!(
                "ERR key exceeds maximum allowed size ({bytes_max} bytes)"
            )));
        }
        Ok(word.clone())
    }

    fn value(&self, at: usize) -> Result<Bytes, Reply> {
        self.as_value(&self.list[at])
    }

    fn as_value(&self, word: &Bytes) -> Result<Bytes, Reply> {
        let bytes_max = self.limits.value_bytes_max;
        if word.len() > bytes_max {
            return Err(Reply::error(format!(
                "ERR string exceeds maximum allowed size ({bytes_max} bytes, --value-bytes-max)"
            )));
        }
        Ok(word.clone())
    }

    pub(crate) fn number(&self, at: usize) -> Result<i64, Reply> {
        number(&self.list[at])
    }

    /// Returns all arguments as pairs of key and value.
    fn pairs(&self, command: &str) -> Result<Vec<(Bytes, Bytes)>, Reply> {
        let (pairs, []) = self.list[1..].as_chunks::<2>() else {
            return Err(wrong_arity(command));
        };
        pairs
            .iter()
            .map(|[name, content]| Ok((self.as_key(name)?, self.as_value(content)?)))
            .collect()
    }

    /// Returns a SET without options. The key is the first argument, and the value is at index
    /// `value_at`.
    pub(crate) fn plain_set(&self, value_at: usize) -> Result<Set, Reply> {
        Ok(Set {
            key: self.key(1)?,
            value: self.value(value_at)?,
            condition: Condition::Always,
            lifetime: Lifetime::Unlimited,
            answer: SetAnswer::Done,
        })
    }
}

pub(crate) fn number(word: &[u8]) -> Result<i64, Reply> {
    integer::parse(word).ok_or(Reply::NOT_AN_INTEGER)
}

/// Parses `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`.
pub(crate) fn scan(words: &Words<'_>) -> Parsed {
    const COUNT_MAX: u64 = 10_000;
    let invalid = Reply::Error("ERR invalid cursor".into());
    let cursor = std::str::from_utf8(&words.list[1])
        .ok()
        .and_then(|word| word.parse().ok())
        .and_then(position_of)
        .ok_or(invalid)?;
    let mut pattern = Bytes::from_static(b"*");
    let mut count = 10;
    let mut options = words.list[2..].iter();
    while let Some(option) = options.next() {
        let value = options.next().ok_or(Reply::SYNTAX_ERROR)?;
        match option.to_ascii_lowercase().as_slice() {
            b"match" => pattern = words.as_key(value)?,
            b"count" => {
                let requested = u64::try_from(number(value)?)
                    .ok()
                    .filter(|count| *count > 0);
                count = requested.ok_or(Reply::SYNTAX_ERROR)?.min(COUNT_MAX);
            }
            // All values are strings, so any other type matches no key.
            b"type" if value.eq_ignore_ascii_case(b"string") => {}
            b"type" => {
                return Ok(Request::Ready(Reply::Array(vec![
                    Reply::text("0"),
                    Reply::Array(vec![]),
                ])));
            }
            _ => return Err(Reply::SYNTAX_ERROR),
        }
    }
    Ok(Request::Query(
        Query::Scan {
            cursor,
            pattern,
            count,
        },
        ReplyFormat::Plain,
    ))
}

/// Parses
/// `SET key value [NX | XX] [GET] [EX seconds | PX milliseconds | EXAT second | PXAT millisecond | KEEPTTL]`.
pub(crate) fn set(words: &Words<'_>) -> Parsed {
    let mut set = words.plain_set(2)?;
    let mut expiry: Option<(Expiry, &Bytes)> = None;
    let mut options = words.list[3..].iter();
    while let Some(option) = options.next() {
        let keeps_ttl = set.lifetime == Lifetime::Kept;
        match option.to_ascii_lowercase().as_slice() {
            b"nx" if set.condition != Condition::IfPresent => set.condition = Condition::IfAbsent,
            b"xx" if set.condition != Condition::IfAbsent => set.condition = Condition::IfPresent,
            b"get" => set.answer = SetAnswer::Previous,
            b"keepttl" if expiry.is_none() => set.lifetime = Lifetime::Kept,
            option => {
                let kind = Expiry::of_option(option).ok_or(Reply::SYNTAX_ERROR)?;
                // An expiry option may be repeated, but not combined with another.
                if keeps_ttl || expiry.is_some_and(|(earlier, _)| earlier != kind) {
                    return Err(Reply::SYNTAX_ERROR);
                }
                expiry = Some((kind, options.next().ok_or(Reply::SYNTAX_ERROR)?));
            }
        }
    }
    if let Some((expiry, word)) = expiry {
        set.lifetime = Lifetime::Millis(expiry.lifetime(word, "set")?);
    }
    Ok(Request::Step(Step::Set(set)))
}

/// Parses SETNX.
pub(crate) fn set_if_absent(words: &Words<'_>) -> Parsed {
    let plain = words.plain_set(2)?;
    Ok(Request::Step(Step::Set(Set {
        condition: Condition::IfAbsent,
        answer: SetAnswer::Flag,
        ..plain
    })))
}

/// Parses GETSET.
pub(crate) fn get_and_set(words: &Words<'_>) -> Parsed {
    Ok(Request::Step(Step::Set(Set {
        answer: SetAnswer::Previous,
        ..words.plain_set(2)?
    })))
}

/// Parses MSET.
pub(crate) fn set_many(words: &Words<'_>) -> Parsed {
    Ok(Request::Step(Step::SetMany(words.pairs("mset")?)))
}

/// Parses MSETNX, which sets no key if any of the keys exists.
pub(crate) fn set_many_if_absent(words: &Words<'_>) -> Parsed {
    let pairs = words.pairs("msetnx")?;
    let absent = pairs.iter().map(|(key, _)| key.clone()).collect();
    let steps = vec![Step::SetMany(pairs)];
    Ok(Request::Composed(Composed {
        absent,
        steps,
        reply_format: ReplyFormat::Applied,
    }))
}

/// Parses GETDEL.
pub(crate) fn get_and_delete(words: &Words<'_>) -> Parsed {
    let key = words.key(1)?;
    let steps = vec![
        Step::Query(Query::Get(key.clone())),
        Step::Delete(vec![key]),
    ];
    Ok(Request::Composed(Composed {
        absent: Vec::new(),
        steps,
        reply_format: ReplyFormat::First,
    }))
}

/// Parses `GETRANGE key first last`.
pub(crate) fn get_range(words: &Words<'_>) -> Parsed {
    let reply_format = ReplyFormat::Range {
        first: words.number(2)?,
        last: words.number(3)?,
    };
    Ok(Request::Query(Query::Get(words.key(1)?), reply_format))
}

/// Parses `SETRANGE key offset value`.
pub(crate) fn set_range(words: &Words<'_>) -> Parsed {
    let out_of_range = |_| Reply::Error("ERR offset is out of range".into());
    let offset = usize::try_from(words.number(2)?).map_err(out_of_range)?;
    let value_bytes_max = words.limits.value_bytes_max;
    let change = Change::Overwrite {
        offset,
        part: words.value(3)?,
        value_bytes_max,
    };
    Ok(Request::ReadModifyWrite(ReadModifyWrite {
        key: words.key(1)?,
        change,
    }))
}

/// Parses INCRBYFLOAT.
pub(crate) fn increment_by_decimal(words: &Words<'_>) -> Parsed {
    let delta = Decimal::parse(&words.list[2]).ok_or(Reply::NOT_A_FLOAT)?;
    Ok(Request::ReadModifyWrite(ReadModifyWrite {
        key: words.key(1)?,
        change: Change::Add(delta),
    }))
}

/// Parses the key of INCR, INCRBY or DECR.
pub(crate) fn add(words: &Words<'_>, delta: i64) -> Parsed {
    Ok(Request::Step(Step::Add {
        key: words.key(1)?,
        delta,
    }))
}

/// Parses DECRBY.
pub(crate) fn subtract(words: &Words<'_>) -> Parsed {
    let overflow = Reply::Error("ERR decrement would overflow".into());
    add(words, words.number(2)?.checked_neg().ok_or(overflow)?)
}

/// Parses APPEND.
pub(crate) fn append(words: &Words<'_>) -> Parsed {
    let key = words.key(1)?;
    let tail = words.value(2)?;
    Ok(Request::Step(Step::Append {
        key,
        tail,
        value_bytes_max: words.limits.value_bytes_max as u64,
    }))
}

/// Parses `CAS key old new`. The reply is 1 if `new` replaced `old`, and 0 otherwise.
pub(crate) fn compare_and_set(words: &Words<'_>) -> Parsed {
    let old = words.value(2)?;
    let new = words.value(3)?;
    Ok(Request::Step(Step::CompareAndSet {
        key: words.key(1)?,
        old,
        new,
    }))
}

/// Parses FLUSHALL and FLUSHDB. The options ASYNC and SYNC have no effect.
pub(crate) fn clear(words: &Words<'_>) -> Parsed {
    let modes: [&[u8]; 2] = [b"async", b"sync"];
    match &words.list[1..] {
        [] => Ok(Request::Step(Step::Clear)),
        [mode] if modes.iter().any(|known| mode.eq_ignore_ascii_case(known)) => {
            Ok(Request::Step(Step::Clear))
        }
        _ => Err(Reply::SYNTAX_ERROR),
    }
}

/// Parses `PING [text]`.
pub(crate) fn ping(words: &Words<'_>) -> Parsed {
    match &words.list[1..] {
        [] => Ok(Request::Ready(Reply::Simple("PONG"))),
        [text] => Ok(Request::Ready(Reply::Bulk(text.clone()))),
        _ => Err(wrong_arity("ping")),
    }
}

/// Returns the reply to TIME: Unix time in seconds, and the microseconds within the second.
pub(crate) fn time() -> Reply {
    let now = clock::since_unix_epoch();
    let parts = [now.as_secs().to_string(), now.subsec_micros().to_string()];
    Reply::Array(parts.map(Reply::text).into())
}

/// Parses SELECT. Only database 0 exists.
pub(crate) fn select(words: &Words<'_>) -> Parsed {
    match words.number(1)? {
        0 => Ok(Request::Ready(Reply::OK)),
        _ => Err(Reply::Error("ERR DB index is out of range".into())),
    }
}

/// The reply to CLUSTER, for clients that probe for Redis Cluster.
pub(crate) const NO_CLUSTER: Reply = Reply::fixed("ERR This instance has cluster support disabled");
