//! The command table, which parses the words of a Redis command into a [`Request`].

use bytes::Bytes;

use crate::protocol::grammar::{self, Parsed, Words};
use crate::protocol::limits::Limits;
use crate::protocol::reply::{Reply, truncated, wrong_arity};
use crate::protocol::reply_format::ReplyFormat;
use crate::protocol::request::Request;
use crate::protocol::transaction::TransactionControl;
use crate::protocol::{admin, ttl, unsupported};
use crate::state::command::{Query, Step, Unit};

/// A row of the command table.
pub(crate) struct Entry {
    pub name: &'static str,
    /// Number of words, including the name. A negative arity is a minimum.
    pub arity: i64,
    pub flag: Flag,
    /// The positions of the first and the last key, and the step between keys, as COMMAND reports
    /// them.
    pub keys: [i64; 3],
    parse: ArgumentParser,
}

/// The argument parser of a command.
type ArgumentParser = fn(&Words<'_>) -> Parsed;

/// The flag of a command, as COMMAND reports it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flag {
    ReadOnly,
    Write,
    Fast,
}

impl Flag {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::ReadOnly => "readonly",
            Self::Write => "write",
            Self::Fast => "fast",
        }
    }

    /// Returns the ACL category that corresponds to the flag.
    pub(crate) const fn category(self) -> &'static str {
        match self {
            Self::ReadOnly => "@read",
            Self::Write => "@write",
            Self::Fast => "@fast",
        }
    }
}

const NO_KEYS: [i64; 3] = [0, 0, 0];
const ONE_KEY: [i64; 3] = [1, 1, 1];
const ALL_KEYS: [i64; 3] = [1, -1, 1];

const fn entry(
    name: &'static str,
    arity: i64,
    flag: Flag,
    keys: [i64; 3],
    parse: ArgumentParser,
) -> Entry {
    Entry {
        name,
        arity,
        flag,
        keys,
        parse,
    }
}

#[allow(
    clippy::unnecessary_wraps,
    reason = "the signature of a parser in the table"
)]
fn query(query: Query) -> Parsed {
    Ok(Request::Query(query, ReplyFormat::Plain))
}

/// Passes the command to the session unparsed.
#[allow(
    clippy::unnecessary_wraps,
    reason = "the signature of a parser in the table"
)]
fn session(words: &Words<'_>) -> Parsed {
    Ok(Request::Session(words.list.to_vec()))
}

/// All supported commands. Lookup is linear, so frequent commands come first.
pub(crate) const TABLE: &[Entry] = &[
    entry("get", 2, Flag::ReadOnly, ONE_KEY, |words| {
        query(Query::Get(words.key(1)?))
    }),
    entry("set", -3, Flag::Write, ONE_KEY, grammar::set),
    entry("incr", 2, Flag::Write, ONE_KEY, |words| {
        grammar::add(words, 1)
    }),
    entry("del", -2, Flag::Write, ALL_KEYS, |words| {
        Ok(Request::Step(Step::Delete(words.keys()?)))
    }),
    entry("mget", -2, Flag::ReadOnly, ALL_KEYS, |words| {
        query(Query::GetMany(words.keys()?))
    }),
    entry("mset", -3, Flag::Write, [1, -1, 2], grammar::set_many),
    entry("ping", -1, Flag::Fast, NO_KEYS, grammar::ping),
    entry("exists", -2, Flag::ReadOnly, ALL_KEYS, |words| {
        query(Query::Exists(words.keys()?))
    }),
    entry("setnx", 3, Flag::Write, ONE_KEY, grammar::set_if_absent),
    entry("getset", 3, Flag::Write, ONE_KEY, grammar::get_and_set),
    entry("cas", 4, Flag::Write, ONE_KEY, grammar::compare_and_set),
    entry("incrby", 3, Flag::Write, ONE_KEY, |words| {
        grammar::add(words, words.number(2)?)
    }),
    entry("decr", 2, Flag::Write, ONE_KEY, |words| {
        grammar::add(words, -1)
    }),
    entry("decrby", 3, Flag::Write, ONE_KEY, grammar::subtract),
    entry("append", 3, Flag::Write, ONE_KEY, grammar::append),
    entry("strlen", 2, Flag::ReadOnly, ONE_KEY, |words| {
        query(Query::Length(words.key(1)?))
    }),
    entry("setex", 4, Flag::Write, ONE_KEY, ttl::set_for),
    entry("expire", -3, Flag::Write, ONE_KEY, ttl::expire),
    entry("pexpire", -3, Flag::Write, ONE_KEY, ttl::expire),
    entry("ttl", 2, Flag::ReadOnly, ONE_KEY, |words| {
        ttl::time_to_live(words, Unit::Seconds, ReplyFormat::Plain)
    }),
    entry("pttl", 2, Flag::ReadOnly, ONE_KEY, |words| {
        ttl::time_to_live(words, Unit::Millis, ReplyFormat::Plain)
    }),
    entry("persist", 2, Flag::Write, ONE_KEY, |words| {
        Ok(Request::Step(Step::Persist { key: words.key(1)? }))
    }),
    entry("unlink", -2, Flag::Write, ALL_KEYS, |words| {
        Ok(Request::Step(Step::Delete(words.keys()?)))
    }),
    entry("getdel", 2, Flag::Write, ONE_KEY, grammar::get_and_delete),
    entry("getex", -2, Flag::Write, ONE_KEY, ttl::get_and_expire),
    entry("psetex", 4, Flag::Write, ONE_KEY, ttl::set_for),
    entry(
        "msetnx",
        -3,
        Flag::Write,
        [1, -1, 2],
        grammar::set_many_if_absent,
    ),
    entry("getrange", 4, Flag::ReadOnly, ONE_KEY, grammar::get_range),
    entry("substr", 4, Flag::ReadOnly, ONE_KEY, grammar::get_range),
    entry("setrange", 4, Flag::Write, ONE_KEY, grammar::set_range),
    entry(
        "incrbyfloat",
        3,
        Flag::Write,
        ONE_KEY,
        grammar::increment_by_decimal,
    ),
    entry("expireat", -3, Flag::Write, ONE_KEY, ttl::expire),
    entry("pexpireat", -3, Flag::Write, ONE_KEY, ttl::expire),
    entry("expiretime", 2, Flag::ReadOnly, ONE_KEY, |words| {
        ttl::expire_time(words, Unit::Seconds)
    }),
    entry("pexpiretime", 2, Flag::ReadOnly, ONE_KEY, |words| {
        ttl::expire_time(words, Unit::Millis)
    }),
    entry("touch", -2, Flag::ReadOnly, ALL_KEYS, |words| {
        query(Query::Exists(words.keys()?))
    }),
    entry("keys", 2, Flag::ReadOnly, NO_KEYS, |words| {
        query(Query::Keys(words.key(1)?))
    }),
    entry("scan", -2, Flag::ReadOnly, NO_KEYS, grammar::scan),
    entry("multi", 1, Flag::Fast, NO_KEYS, |_| {
        Ok(Request::TransactionControl(TransactionControl::Multi))
    }),
    entry("exec", 1, Flag::Write, NO_KEYS, |_| {
        Ok(Request::TransactionControl(TransactionControl::Exec))
    }),
    entry("discard", 1, Flag::Fast, NO_KEYS, |_| {
        Ok(Request::TransactionControl(TransactionControl::Discard))
    }),
    entry("watch", -2, Flag::Fast, ALL_KEYS, |words| {
        Ok(Request::TransactionControl(TransactionControl::Watch(
            words.keys()?,
        )))
    }),
    entry("unwatch", 1, Flag::Fast, NO_KEYS, |_| {
        Ok(Request::TransactionControl(TransactionControl::Unwatch))
    }),
    entry("dbsize", 1, Flag::ReadOnly, NO_KEYS, |_| {
        query(Query::Count)
    }),
    entry("type", 2, Flag::ReadOnly, ONE_KEY, |words| {
        query(Query::Type(words.key(1)?))
    }),
    entry("flushall", -1, Flag::Write, NO_KEYS, grammar::clear),
    entry("flushdb", -1, Flag::Write, NO_KEYS, grammar::clear),
    entry("time", 1, Flag::Fast, NO_KEYS, |_| {
        Ok(Request::Ready(grammar::time()))
    }),
    entry("echo", 2, Flag::Fast, NO_KEYS, |words| {
        Ok(Request::Ready(Reply::Bulk(words.list[1].clone())))
    }),
    entry("select", 2, Flag::Fast, NO_KEYS, grammar::select),
    entry("info", -1, Flag::Fast, NO_KEYS, session),
    entry("command", -1, Flag::Fast, NO_KEYS, session),
    entry("client", -2, Flag::Fast, NO_KEYS, session),
    entry("config", -2, Flag::Fast, NO_KEYS, session),
    entry("auth", -2, Flag::Fast, NO_KEYS, session),
    entry("hello", -1, Flag::Fast, NO_KEYS, session),
    entry("cluster", -2, Flag::Fast, NO_KEYS, |_| {
        Err(grammar::NO_CLUSTER)
    }),
    entry("readonly", 1, Flag::Fast, NO_KEYS, session),
    entry("readwrite", 1, Flag::Fast, NO_KEYS, session),
    entry("admin", -1, Flag::Fast, NO_KEYS, admin::parse),
    entry("quit", -1, Flag::Fast, NO_KEYS, session),
];

/// Returns the command `name`, ignoring case.
pub(crate) fn find(name: &[u8]) -> Option<&'static Entry> {
    TABLE
        .iter()
        .find(|entry| entry.name.as_bytes().eq_ignore_ascii_case(name))
}

impl Request {
    /// Parses a command. Invalid input yields a request that carries the error reply.
    pub(crate) fn parse(words: &[Bytes], limits: &Limits) -> Self {
        let Some((name, arguments)) = words.split_first() else {
            return Self::Rejected(unknown(b"", &[]));
        };
        let Some(entry) = find(name) else {
            return Self::Rejected(unknown(name, arguments));
        };
        let count = i64::try_from(words.len()).unwrap_or(i64::MAX);
        if count != entry.arity && (entry.arity > 0 || count < -entry.arity) {
            return Self::Rejected(wrong_arity(entry.name));
        }
        (entry.parse)(&Words {
            list: words,
            limits,
        })
        .unwrap_or_else(Self::Ready)
    }
}

/// Maximum number of bytes of a client's input that an error quotes.
const QUOTED_BYTES_MAX: usize = 128;

/// Returns the error for a command that is not in the table.
fn unknown(name: &[u8], arguments: &[Bytes]) -> Reply {
    if let Some(reply) = unsupported::error_for(name) {
        return reply;
    }
    let mut quoted = String::new();
    for argument in arguments {
        let remaining_bytes = QUOTED_BYTES_MAX.saturating_sub(quoted.len());
        if remaining_bytes == 0 {
            break;
        }
        quoted.extend(["'", &truncated(argument, remaining_bytes), "' "]);
    }
    let name = truncated(name, QUOTED_BYTES_MAX);
    Reply::error(format!(
        "ERR unknown command '{name}', with args beginning with: {quoted}"
    ))
}
