//! Parsers for the TTL commands, and for the options EX, PX, EXAT and PXAT.
//!
//! The log contains only TTLs relative to log time. An absolute time is converted to a TTL here,
//! with the wall clock of this member. The log time of the command is read from the same clock
//! milliseconds later, when the command is proposed.

use bytes::Bytes;

use crate::clock::wall_time;
use crate::protocol::grammar::{Parsed, Words, number};
use crate::protocol::read_modify_write::{Change, ExpireIf, ReadModifyWrite};
use crate::protocol::reply::Reply;
use crate::protocol::reply_format::ReplyFormat;
use crate::protocol::request::{Composed, Request};
use crate::state::command::{Lifetime, Query, Set, Step, Unit};

/// Maximum TTL in milliseconds. The margin below `i64::MAX` exceeds the Unix time, so an expiry
/// time cannot overflow.
const LIFETIME_MILLIS_MAX: i64 = i64::MAX - (1 << 42);

/// The form in which a client gives an expiry time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Expiry {
    /// Relative to now.
    In(Unit),
    /// Relative to the Unix epoch.
    At(Unit),
}

impl Expiry {
    /// Parses the lowercase name of an option of SET or GETEX.
    pub(crate) fn of_option(option: &[u8]) -> Option<Self> {
        match option {
            b"ex" => Some(Self::In(Unit::Seconds)),
            b"px" => Some(Self::In(Unit::Millis)),
            b"exat" => Some(Self::At(Unit::Seconds)),
            b"pxat" => Some(Self::At(Unit::Millis)),
            _ => None,
        }
    }

    /// Converts the argument `word` to milliseconds from now. The result is negative for a time in
    /// the past.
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

    /// Converts the argument `word`, which must be positive, to a TTL in milliseconds. An absolute
    /// time in the past gives a TTL of 0.
    pub(crate) fn lifetime(self, word: &[u8], command: &str) -> Result<u64, Reply> {
        if number(word)? <= 0 {
            return Err(invalid(command));
        }
        Ok(u64::try_from(self.millis(word, command)?).unwrap_or(0))
    }
}

fn invalid(command: &str) -> Reply {
    Reply::error(format!("ERR invalid expire time in '{command}' command"))
}

/// Parses `SETEX key seconds value` and `PSETEX key milliseconds value`.
pub(crate) fn set_for(words: &Words<'_>) -> Parsed {
    let (command, unit) = match &words.list[0].to_ascii_lowercase()[..] {
        b"setex" => ("setex", Unit::Seconds),
        _ => ("psetex", Unit::Millis),
    };
    let lifetime = Lifetime::Millis(Expiry::In(unit).lifetime(&words.list[2], command)?);
    Ok(Request::Step(Step::Set(Set {
        lifetime,
        ..words.plain_set(3)?
    })))
}

/// Parses EXPIRE, PEXPIRE, EXPIREAT and PEXPIREAT, with the arguments
/// `key time [NX | XX | GT | LT]`.
pub(crate) fn expire(words: &Words<'_>) -> Parsed {
    let (command, expiry) = match &words.list[0].to_ascii_lowercase()[..] {
        b"expire" => ("expire", Expiry::In(Unit::Seconds)),
        b"pexpire" => ("pexpire", Expiry::In(Unit::Millis)),
        b"expireat" => ("expireat", Expiry::At(Unit::Seconds)),
        _ => ("pexpireat", Expiry::At(Unit::Millis)),
    };
    let conditions = conditions(&words.list[3..])?;
    let millis = expiry.millis(&words.list[2], command)?;
    let key = words.key(1)?;
    if conditions.is_empty() {
        return Ok(Request::Step(Step::Expire { key, millis }));
    }
    Ok(Request::ReadModifyWrite(ReadModifyWrite {
        key,
        change: Change::Expire { millis, conditions },
    }))
}

fn conditions(words: &[Bytes]) -> Result<Vec<ExpireIf>, Reply> {
    let condition = |word: &Bytes| match &word.to_ascii_lowercase()[..] {
        b"nx" => Ok(ExpireIf::NoTtl),
        b"xx" => Ok(ExpireIf::HasTtl),
        b"gt" => Ok(ExpireIf::Later),
        b"lt" => Ok(ExpireIf::Earlier),
        _ => Err(Reply::error(format!(
            "ERR Unsupported option {}",
            String::from_utf8_lossy(word)
        ))),
    };
    let conditions = words.iter().map(condition).collect::<Result<Vec<_>, _>>()?;
    let has = |condition| conditions.contains(&condition);
    if has(ExpireIf::NoTtl)
        && conditions
            .iter()
            .any(|condition| *condition != ExpireIf::NoTtl)
    {
        return Err(Reply::Error(
            "ERR NX and XX, GT or LT options at the same time are not compatible".into(),
        ));
    }
    if has(ExpireIf::Later) && has(ExpireIf::Earlier) {
        return Err(Reply::Error(
            "ERR GT and LT options at the same time are not compatible".into(),
        ));
    }
    Ok(conditions)
}

/// Parses `GETEX key [EX seconds | PX milliseconds | EXAT second | PXAT millisecond | PERSIST]`.
pub(crate) fn get_and_expire(words: &Words<'_>) -> Parsed {
    let key = words.key(1)?;
    let mut expiry: Option<(Expiry, &Bytes)> = None;
    let mut persists = false;
    let mut options = words.list[2..].iter();
    while let Some(option) = options.next() {
        let option = option.to_ascii_lowercase();
        if option == b"persist" && expiry.is_none() {
            persists = true;
            continue;
        }
        let kind = Expiry::of_option(&option).ok_or(Reply::SYNTAX_ERROR)?;
        // An expiry option may be repeated, but not combined with another.
        if persists || expiry.is_some_and(|(earlier, _)| earlier != kind) {
            return Err(Reply::SYNTAX_ERROR);
        }
        expiry = Some((kind, options.next().ok_or(Reply::SYNTAX_ERROR)?));
    }
    let change = match expiry {
        None if !persists => return Ok(Request::Query(Query::Get(key), ReplyFormat::Plain)),
        None => Step::Persist { key: key.clone() },
        Some((expiry, word)) => {
            let millis = i64::try_from(expiry.lifetime(word, "getex")?).unwrap_or(i64::MAX);
            Step::Expire {
                key: key.clone(),
                millis,
            }
        }
    };
    let steps = vec![Step::Query(Query::Get(key)), change];
    Ok(Request::Composed(Composed {
        absent: Vec::new(),
        steps,
        reply_format: ReplyFormat::First,
    }))
}

/// Parses TTL and PTTL.
pub(crate) fn time_to_live(words: &Words<'_>, unit: Unit, reply_format: ReplyFormat) -> Parsed {
    Ok(Request::Query(
        Query::TimeToLive {
            key: words.key(1)?,
            unit,
        },
        reply_format,
    ))
}

/// Parses EXPIRETIME and PEXPIRETIME.
pub(crate) fn expire_time(words: &Words<'_>, unit: Unit) -> Parsed {
    time_to_live(words, Unit::Millis, ReplyFormat::Expiry(unit))
}
