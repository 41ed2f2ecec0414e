//! The commands about a key's time to live, and the options EX, PX, EXAT and PXAT that others share.
//!
//! The log knows lifetimes only, counted from its own time on. A date is turned into one here, by the clock of the member that
//! the client talks to; the log's time is taken from the same clock when the command is proposed, milliseconds later.

use bytes::Bytes;

use crate::clock::wall_time;
use crate::command::{Lifetime, Query, Set, Step, Unit};
use crate::grammar::{Read, Words, number};
use crate::reply::Reply;
use crate::request::{Composed, Request};
use crate::revision::{Change, ExpireIf, Revision};
use crate::wording::Wording;

/// The longest a key may live, in milliseconds. Less than what an integer holds by more than a date takes, so that no
/// end is beyond counting.
const LIFETIME_MILLIS_MAX: i64 = i64::MAX - (1 << 42);

/// How a client names the end of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// In so many seconds, or milliseconds.
    In(Unit),
    /// So many seconds, or milliseconds, after the beginning of 1970.
    At(Unit),
}

impl End {
    /// What an option of SET and GETEX says.
    pub fn of_option(option: &[u8]) -> Option<Self> {
        match option {
            b"ex" => Some(Self::In(Unit::Seconds)),
            b"px" => Some(Self::In(Unit::Millis)),
            b"exat" => Some(Self::At(Unit::Seconds)),
            b"pxat" => Some(Self::At(Unit::Millis)),
            _ => None,
        }
    }

    /// Milliseconds from now on. They are negative if that is past.
    fn millis(self, word: &[u8], command: &str) -> Result<i64, Reply> {
        let (Self::In(unit) | Self::At(unit)) = self;
        let factor = match unit {
            Unit::Seconds => 1000,
            Unit::Millis => 1,
        };
        let millis = number(word)?.checked_mul(factor);
        let millis = match self {
            Self::In(_) => millis.filter(|millis| *millis <= LIFETIME_MILLIS_MAX),
            Self::At(_) => millis.map(|at| at.saturating_sub_unsigned(wall_time().0)),
        };
        millis.ok_or_else(|| invalid(command))
    }

    /// The same for a value that is only set now. A deadline in the past gives a time to live of zero.
    pub fn lifetime(self, word: &[u8], command: &str) -> Result<u64, Reply> {
        if number(word)? <= 0 {
            return Err(invalid(command));
        }
        Ok(u64::try_from(self.millis(word, command)?).unwrap_or(0))
    }
}

fn invalid(command: &str) -> Reply {
    Reply::error(format!("ERR invalid expire time in '{command}' command"))
}

/// SETEX, PSETEX key time value
pub fn set_for(words: &Words<'_>) -> Read {
    let (command, unit) = match &words.list[0].to_ascii_lowercase()[..] {
        b"setex" => ("setex", Unit::Seconds),
        _ => ("psetex", Unit::Millis),
    };
    let lifetime = Lifetime::Millis(End::In(unit).lifetime(&words.list[2], command)?);
    Ok(Request::Step(Step::Set(Set { lifetime, ..words.plain_set(3)? })))
}

/// EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT key time [NX | XX | GT | LT]
pub fn expire(words: &Words<'_>) -> Read {
    let (command, end) = match &words.list[0].to_ascii_lowercase()[..] {
        b"expire" => ("expire", End::In(Unit::Seconds)),
        b"pexpire" => ("pexpire", End::In(Unit::Millis)),
        b"expireat" => ("expireat", End::At(Unit::Seconds)),
        _ => ("pexpireat", End::At(Unit::Millis)),
    };
    let conditions = conditions(&words.list[3..])?;
    let millis = end.millis(&words.list[2], command)?;
    let key = words.key(1)?;
    if conditions.is_empty() {
        return Ok(Request::Step(Step::Expire { key, millis }));
    }
    Ok(Request::Revision(Revision { key, change: Change::Expire { millis, conditions } }))
}

fn conditions(words: &[Bytes]) -> Result<Vec<ExpireIf>, Reply> {
    let condition = |word: &Bytes| match &word.to_ascii_lowercase()[..] {
        b"nx" => Ok(ExpireIf::Endless),
        b"xx" => Ok(ExpireIf::Ending),
        b"gt" => Ok(ExpireIf::Later),
        b"lt" => Ok(ExpireIf::Sooner),
        _ => Err(Reply::error(format!("ERR Unsupported option {}", String::from_utf8_lossy(word)))),
    };
    let conditions = words.iter().map(condition).collect::<Result<Vec<_>, _>>()?;
    let has = |condition| conditions.contains(&condition);
    if has(ExpireIf::Endless) && conditions.iter().any(|condition| *condition != ExpireIf::Endless) {
        return Err(Reply::Error(
            "ERR NX and XX, GT or LT options at the same time are not compatible".into(),
        ));
    }
    if has(ExpireIf::Later) && has(ExpireIf::Sooner) {
        return Err(Reply::Error("ERR GT and LT options at the same time are not compatible".into()));
    }
    Ok(conditions)
}

/// GETEX key [EX seconds | PX milliseconds | EXAT second | PXAT millisecond | PERSIST]
pub fn get_and_expire(words: &Words<'_>) -> Read {
    let key = words.key(1)?;
    let (mut end, mut persists): (Option<(End, &Bytes)>, _) = (None, false);
    let mut options = words.list[2..].iter();
    while let Some(option) = options.next() {
        let option = option.to_ascii_lowercase();
        if option == b"persist" && end.is_none() {
            persists = true;
            continue;
        }
        let named = End::of_option(&option).filter(|named| end.is_none_or(|(before, _)| before == *named));
        let named = named.filter(|_| !persists).ok_or(Reply::SYNTAX_ERROR)?;
        end = Some((named, options.next().ok_or(Reply::SYNTAX_ERROR)?));
    }
    let change = match end {
        None if !persists => return Ok(Request::Query(Query::Get(key), Wording::Plain)),
        None => Step::Persist { key: key.clone() },
        Some((end, word)) => {
            let millis = i64::try_from(end.lifetime(word, "getex")?).unwrap_or(i64::MAX);
            Step::Expire { key: key.clone(), millis }
        }
    };
    let steps = vec![Step::Query(Query::Get(key)), change];
    Ok(Request::Composed(Composed { absent: Vec::new(), steps, wording: Wording::First }))
}

/// TTL and PTTL: how long the key has left.
pub fn left(words: &Words<'_>, unit: Unit, wording: Wording) -> Read {
    Ok(Request::Query(Query::TimeToLive { key: words.key(1)?, unit }, wording))
}

/// EXPIRETIME and PEXPIRETIME: when it ends.
pub fn end(words: &Words<'_>, unit: Unit) -> Read {
    left(words, Unit::Millis, Wording::End(unit))
}
