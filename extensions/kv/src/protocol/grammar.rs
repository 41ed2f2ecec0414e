//! What the words of a command mean, where that takes more than a line in the [table](crate::request::TABLE).

use bytes::Bytes;

use crate::command::{Condition, Lifetime, Query, Set, SetAnswer, Step};
use crate::decimal::Decimal;
use crate::keyspace::place_of;
use crate::lifetime::End;
use crate::limits::Limits;
use crate::reply::Reply;
use crate::request::{Composed, Request, wrong_arity};
use crate::revision::{Change, Revision};
use crate::wording::Wording;
use crate::{clock, integer};

pub type Read = Result<Request, Reply>;

/// The words of a command, of which there are as many as the table asks for: its name, and the arguments.
#[derive(Clone, Copy, Debug)]
pub struct Words<'a> {
    pub list: &'a [Bytes],
    pub limits: &'a Limits,
}

impl Words<'_> {
    pub fn key(&self, at: usize) -> Result<Bytes, Reply> {
        self.as_key(&self.list[at])
    }

    /// All arguments, as keys.
    pub fn keys(&self) -> Result<Vec<Bytes>, Reply> {
        self.list[1..].iter().map(|word| self.as_key(word)).collect()
    }

    fn as_key(&self, word: &Bytes) -> Result<Bytes, Reply> {
        let bytes_max = self.limits.key_bytes_max;
        if word.len() > bytes_max {
            return Err(Reply::error(format!("ERR key exceeds maximum allowed size ({bytes_max} bytes)")));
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

    pub fn number(&self, at: usize) -> Result<i64, Reply> {
        number(&self.list[at])
    }

    /// All arguments, as keys and values.
    fn pairs(&self, command: &str) -> Result<Vec<(Bytes, Bytes)>, Reply> {
        let (pairs, []) = self.list[1..].as_chunks::<2>() else { return Err(wrong_arity(command)) };
        pairs.iter().map(|[name, content]| Ok((self.as_key(name)?, self.as_value(content)?))).collect()
    }

    /// A SET without options, of the key after the name and the value at that place.
    pub fn plain_set(&self, value_at: usize) -> Result<Set, Reply> {
        Ok(Set {
            key: self.key(1)?,
            value: self.value(value_at)?,
            condition: Condition::Always,
            lifetime: Lifetime::Unlimited,
            answer: SetAnswer::Done,
        })
    }
}

pub fn number(word: &[u8]) -> Result<i64, Reply> {
    integer::parse(word).ok_or(Reply::NOT_AN_INTEGER)
}

/// SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]
pub fn scan(words: &Words<'_>) -> Read {
    const COUNT_MAX: u64 = 10_000;
    let invalid = Reply::Error("ERR invalid cursor".into());
    let cursor =
        std::str::from_utf8(&words.list[1]).ok().and_then(|word| word.parse().ok()).ok_or(invalid)?;
    let (mut pattern, mut count) = (Bytes::from_static(b"*"), 10);
    let mut options = words.list[2..].iter();
    while let Some(option) = options.next() {
        let value = options.next().ok_or(Reply::SYNTAX_ERROR)?;
        match option.to_ascii_lowercase().as_slice() {
            b"match" => pattern = words.as_key(value)?,
            b"count" => {
                let asked = u64::try_from(number(value)?).ok().filter(|count| *count > 0);
                count = asked.ok_or(Reply::SYNTAX_ERROR)?.min(COUNT_MAX);
            }
            // Everything is a string. Of other types there are no keys.
            b"type" if value.eq_ignore_ascii_case(b"string") => {}
            b"type" => {
                return Ok(Request::Answered(Reply::Array(vec![Reply::text("0"), Reply::Array(vec![])])));
            }
            _ => return Err(Reply::SYNTAX_ERROR),
        }
    }
    Ok(Request::Query(Query::Scan { cursor: place_of(cursor), pattern, count }, Wording::Plain))
}

/// SET key value [NX | XX] [GET] [EX seconds | PX milliseconds | EXAT second | PXAT millisecond | KEEPTTL]
pub fn set(words: &Words<'_>) -> Read {
    let mut set = words.plain_set(2)?;
    let mut end: Option<(End, &Bytes)> = None;
    let mut options = words.list[3..].iter();
    while let Some(option) = options.next() {
        let kept = set.lifetime == Lifetime::Kept;
        match option.to_ascii_lowercase().as_slice() {
            b"nx" if set.condition != Condition::IfPresent => set.condition = Condition::IfAbsent,
            b"xx" if set.condition != Condition::IfAbsent => set.condition = Condition::IfPresent,
            b"get" => set.answer = SetAnswer::Previous,
            b"keepttl" if end.is_none() => set.lifetime = Lifetime::Kept,
            option => {
                let named = End::of_option(option).filter(|_| !kept).ok_or(Reply::SYNTAX_ERROR)?;
                if end.is_some_and(|(before, _)| before != named) {
                    return Err(Reply::SYNTAX_ERROR);
                }
                end = Some((named, options.next().ok_or(Reply::SYNTAX_ERROR)?));
            }
        }
    }
    if let Some((end, word)) = end {
        set.lifetime = Lifetime::Millis(end.lifetime(word, "set")?);
    }
    Ok(Request::Step(Step::Set(set)))
}

/// SETNX
pub fn set_if_absent(words: &Words<'_>) -> Read {
    let plain = words.plain_set(2)?;
    Ok(Request::Step(Step::Set(Set { condition: Condition::IfAbsent, answer: SetAnswer::Flag, ..plain })))
}

/// GETSET
pub fn get_and_set(words: &Words<'_>) -> Read {
    Ok(Request::Step(Step::Set(Set { answer: SetAnswer::Previous, ..words.plain_set(2)? })))
}

/// MSET
pub fn set_many(words: &Words<'_>) -> Read {
    Ok(Request::Step(Step::SetMany(words.pairs("mset")?)))
}

/// MSETNX: all of them, or none if one key is there.
pub fn set_many_if_absent(words: &Words<'_>) -> Read {
    let pairs = words.pairs("msetnx")?;
    let absent = pairs.iter().map(|(key, _)| key.clone()).collect();
    let steps = vec![Step::SetMany(pairs)];
    Ok(Request::Composed(Composed { absent, steps, wording: Wording::Happened }))
}

/// GETDEL
pub fn get_and_delete(words: &Words<'_>) -> Read {
    let key = words.key(1)?;
    let steps = vec![Step::Query(Query::Get(key.clone())), Step::Delete(vec![key])];
    Ok(Request::Composed(Composed { absent: Vec::new(), steps, wording: Wording::First }))
}

/// GETRANGE key first last
pub fn part(words: &Words<'_>) -> Read {
    let wording = Wording::Part { first: words.number(2)?, last: words.number(3)? };
    Ok(Request::Query(Query::Get(words.key(1)?), wording))
}

/// SETRANGE key offset part
pub fn overwrite(words: &Words<'_>) -> Read {
    let beyond = |_| Reply::Error("ERR offset is out of range".into());
    let offset = usize::try_from(words.number(2)?).map_err(beyond)?;
    let value_bytes_max = words.limits.value_bytes_max;
    let change = Change::Overwrite { offset, part: words.value(3)?, value_bytes_max };
    Ok(Request::Revision(Revision { key: words.key(1)?, change }))
}

/// INCRBYFLOAT
pub fn increment_by_decimal(words: &Words<'_>) -> Read {
    let delta = Decimal::parse(&words.list[2]).ok_or(Reply::NOT_A_FLOAT)?;
    Ok(Request::Revision(Revision { key: words.key(1)?, change: Change::Add(delta) }))
}

/// INCR, INCRBY and DECR
pub fn add(words: &Words<'_>, delta: i64) -> Read {
    Ok(Request::Step(Step::Add { key: words.key(1)?, delta }))
}

/// DECRBY
pub fn subtract(words: &Words<'_>) -> Read {
    let overflow = Reply::Error("ERR decrement would overflow".into());
    add(words, words.number(2)?.checked_neg().ok_or(overflow)?)
}

/// APPEND
pub fn append(words: &Words<'_>) -> Read {
    let (key, tail) = (words.key(1)?, words.value(2)?);
    Ok(Request::Step(Step::Append { key, tail, value_bytes_max: words.limits.value_bytes_max as u64 }))
}

/// CAS key old new: 1 if the value was `old` and is `new` now, otherwise 0.
pub fn compare_and_set(words: &Words<'_>) -> Read {
    let (old, new) = (words.value(2)?, words.value(3)?);
    Ok(Request::Step(Step::CompareAndSet { key: words.key(1)?, old, new }))
}

/// FLUSHALL, FLUSHDB [ASYNC | SYNC]: it is the same to us.
pub fn clear(words: &Words<'_>) -> Read {
    let modes: [&[u8]; 2] = [b"async", b"sync"];
    match &words.list[1..] {
        [] => Ok(Request::Step(Step::Clear)),
        [mode] if modes.iter().any(|known| mode.eq_ignore_ascii_case(known)) => {
            Ok(Request::Step(Step::Clear))
        }
        _ => Err(Reply::SYNTAX_ERROR),
    }
}

/// PING [text]
pub fn ping(words: &Words<'_>) -> Read {
    match &words.list[1..] {
        [] => Ok(Request::Answered(Reply::Simple("PONG"))),
        [text] => Ok(Request::Answered(Reply::Bulk(text.clone()))),
        _ => Err(wrong_arity("ping")),
    }
}

/// TIME: seconds, and microseconds beyond them.
pub fn time() -> Reply {
    let now = clock::since_1970();
    let parts = [now.as_secs().to_string(), now.subsec_micros().to_string()];
    Reply::Array(parts.map(Reply::text).into())
}

/// SELECT 0: there is one database.
pub fn select(words: &Words<'_>) -> Read {
    match words.number(1)? {
        0 => Ok(Request::Answered(Reply::OK)),
        _ => Err(Reply::Error("ERR DB index is out of range".into())),
    }
}

/// CLUSTER: clients that look for a Redis Cluster get the answer that this is none.
pub const NO_CLUSTER: Reply = Reply::fixed("ERR This instance has cluster support disabled");
