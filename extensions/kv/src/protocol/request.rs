//! [`Request`]: what a client asks for, read from its words by the table of commands.

use bytes::Bytes;

use crate::absent;
use crate::admin::{self, AdminRequest};
use crate::command::{Command, Query, Step, Unit};
use crate::grammar::{self, Read, Words};
use crate::lifetime;
use crate::limits::Limits;
use crate::reply::Reply;
use crate::revision::Revision;
use crate::transaction::{Boundary, Queue};
use crate::wording::Wording;

/// What is to be done about a client's command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Request {
    /// Nothing: this is the answer.
    Answered(Reply),
    /// Ask the store, and tell what it answers in these words.
    Query(Query, Wording),
    /// Change the store.
    Step(Step),
    /// Change it in several steps at once.
    Composed(Composed),
    /// Change it after a look at what is there.
    Revision(Revision),
    /// It concerns the connection or the node, so the [`Session`](crate::session::Session) sees to it.
    Session(Vec<Bytes>),
    /// It concerns the cluster.
    Admin(AdminRequest),
    /// It begins, ends or guards a transaction.
    Boundary(Boundary),
    /// Carry out a transaction.
    Execute(Queue),
    /// There will be no transaction, and this is the answer.
    Abandon(Reply),
    /// No such command, or not with so many words; this is the answer.
    Rejected(Reply),
}

/// A command that the log has no word for, made of those that it has: steps with nothing between them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Composed {
    /// If one of these keys is there, nothing happens.
    pub absent: Vec<Bytes>,
    pub steps: Vec<Step>,
    pub wording: Wording,
}

impl From<Composed> for Command {
    fn from(composed: Composed) -> Self {
        let watched = composed.absent.into_iter().map(|key| (key, None)).collect();
        Self::Transaction { watched, steps: composed.steps }
    }
}

/// A command that this server knows.
pub struct Entry {
    pub name: &'static str,
    /// How many words it has, itself among them; a negative number is a minimum.
    pub arity: i64,
    pub flag: Flag,
    /// Its first and last key among its words, and from key to key; what COMMAND says.
    pub keys: [i64; 3],
    read: Grammar,
}

/// Reads the words of one command.
type Grammar = fn(&Words<'_>) -> Read;

/// What kind of command it is, as COMMAND says it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flag {
    ReadOnly,
    Write,
    Fast,
}

impl Flag {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::ReadOnly => "readonly",
            Self::Write => "write",
            Self::Fast => "fast",
        }
    }

    /// The same among the categories of permissions.
    pub const fn category(self) -> &'static str {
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

const fn entry(name: &'static str, arity: i64, flag: Flag, keys: [i64; 3], read: Grammar) -> Entry {
    Entry { name, arity, flag, keys, read }
}

#[allow(clippy::unnecessary_wraps, reason = "the table has room for refusals")]
fn query(query: Query) -> Read {
    Ok(Request::Query(query, Wording::Plain))
}

/// It concerns the connection or the node.
#[allow(clippy::unnecessary_wraps, reason = "the table has room for refusals")]
fn session(words: &Words<'_>) -> Read {
    Ok(Request::Session(words.list.to_vec()))
}

/// Every command there is, the frequent ones first.
pub const TABLE: &[Entry] = &[
    entry("get", 2, Flag::ReadOnly, ONE_KEY, |words| query(Query::Get(words.key(1)?))),
    entry("set", -3, Flag::Write, ONE_KEY, grammar::set),
    entry("incr", 2, Flag::Write, ONE_KEY, |words| grammar::add(words, 1)),
    entry("del", -2, Flag::Write, ALL_KEYS, |words| Ok(Request::Step(Step::Delete(words.keys()?)))),
    entry("mget", -2, Flag::ReadOnly, ALL_KEYS, |words| query(Query::GetMany(words.keys()?))),
    entry("mset", -3, Flag::Write, [1, -1, 2], grammar::set_many),
    entry("ping", -1, Flag::Fast, NO_KEYS, grammar::ping),
    entry("exists", -2, Flag::ReadOnly, ALL_KEYS, |words| query(Query::Exists(words.keys()?))),
    entry("setnx", 3, Flag::Write, ONE_KEY, grammar::set_if_absent),
    entry("getset", 3, Flag::Write, ONE_KEY, grammar::get_and_set),
    entry("cas", 4, Flag::Write, ONE_KEY, grammar::compare_and_set),
    entry("incrby", 3, Flag::Write, ONE_KEY, |words| grammar::add(words, words.number(2)?)),
    entry("decr", 2, Flag::Write, ONE_KEY, |words| grammar::add(words, -1)),
    entry("decrby", 3, Flag::Write, ONE_KEY, grammar::subtract),
    entry("append", 3, Flag::Write, ONE_KEY, grammar::append),
    entry("strlen", 2, Flag::ReadOnly, ONE_KEY, |words| query(Query::Length(words.key(1)?))),
    entry("setex", 4, Flag::Write, ONE_KEY, lifetime::set_for),
    entry("expire", -3, Flag::Write, ONE_KEY, lifetime::expire),
    entry("pexpire", -3, Flag::Write, ONE_KEY, lifetime::expire),
    entry("ttl", 2, Flag::ReadOnly, ONE_KEY, |words| lifetime::left(words, Unit::Seconds, Wording::Plain)),
    entry("pttl", 2, Flag::ReadOnly, ONE_KEY, |words| lifetime::left(words, Unit::Millis, Wording::Plain)),
    entry("persist", 2, Flag::Write, ONE_KEY, |words| {
        Ok(Request::Step(Step::Persist { key: words.key(1)? }))
    }),
    entry("unlink", -2, Flag::Write, ALL_KEYS, |words| Ok(Request::Step(Step::Delete(words.keys()?)))),
    entry("getdel", 2, Flag::Write, ONE_KEY, grammar::get_and_delete),
    entry("getex", -2, Flag::Write, ONE_KEY, lifetime::get_and_expire),
    entry("psetex", 4, Flag::Write, ONE_KEY, lifetime::set_for),
    entry("msetnx", -3, Flag::Write, [1, -1, 2], grammar::set_many_if_absent),
    entry("getrange", 4, Flag::ReadOnly, ONE_KEY, grammar::part),
    entry("substr", 4, Flag::ReadOnly, ONE_KEY, grammar::part),
    entry("setrange", 4, Flag::Write, ONE_KEY, grammar::overwrite),
    entry("incrbyfloat", 3, Flag::Write, ONE_KEY, grammar::increment_by_decimal),
    entry("expireat", -3, Flag::Write, ONE_KEY, lifetime::expire),
    entry("pexpireat", -3, Flag::Write, ONE_KEY, lifetime::expire),
    entry("expiretime", 2, Flag::ReadOnly, ONE_KEY, |words| lifetime::end(words, Unit::Seconds)),
    entry("pexpiretime", 2, Flag::ReadOnly, ONE_KEY, |words| lifetime::end(words, Unit::Millis)),
    entry("touch", -2, Flag::ReadOnly, ALL_KEYS, |words| query(Query::Exists(words.keys()?))),
    entry("keys", 2, Flag::ReadOnly, NO_KEYS, |words| query(Query::Keys(words.key(1)?))),
    entry("scan", -2, Flag::ReadOnly, NO_KEYS, grammar::scan),
    entry("multi", 1, Flag::Fast, NO_KEYS, |_| Ok(Request::Boundary(Boundary::Multi))),
    entry("exec", 1, Flag::Write, NO_KEYS, |_| Ok(Request::Boundary(Boundary::Exec))),
    entry("discard", 1, Flag::Fast, NO_KEYS, |_| Ok(Request::Boundary(Boundary::Discard))),
    entry("watch", -2, Flag::Fast, ALL_KEYS, |words| Ok(Request::Boundary(Boundary::Watch(words.keys()?)))),
    entry("unwatch", 1, Flag::Fast, NO_KEYS, |_| Ok(Request::Boundary(Boundary::Unwatch))),
    entry("dbsize", 1, Flag::ReadOnly, NO_KEYS, |_| query(Query::Count)),
    entry("type", 2, Flag::ReadOnly, ONE_KEY, |words| query(Query::Type(words.key(1)?))),
    entry("flushall", -1, Flag::Write, NO_KEYS, grammar::clear),
    entry("flushdb", -1, Flag::Write, NO_KEYS, grammar::clear),
    entry("time", 1, Flag::Fast, NO_KEYS, |_| Ok(Request::Answered(grammar::time()))),
    entry("echo", 2, Flag::Fast, NO_KEYS, |words| Ok(Request::Answered(Reply::Bulk(words.list[1].clone())))),
    entry("select", 2, Flag::Fast, NO_KEYS, grammar::select),
    entry("info", -1, Flag::Fast, NO_KEYS, session),
    entry("command", -1, Flag::Fast, NO_KEYS, session),
    entry("client", -2, Flag::Fast, NO_KEYS, session),
    entry("config", -2, Flag::Fast, NO_KEYS, session),
    entry("auth", -2, Flag::Fast, NO_KEYS, session),
    entry("hello", -1, Flag::Fast, NO_KEYS, session),
    entry("cluster", -2, Flag::Fast, NO_KEYS, |_| Err(grammar::NO_CLUSTER)),
    entry("readonly", 1, Flag::Fast, NO_KEYS, session),
    entry("readwrite", 1, Flag::Fast, NO_KEYS, session),
    entry("admin", -1, Flag::Fast, NO_KEYS, admin::read),
    entry("quit", -1, Flag::Fast, NO_KEYS, session),
];

/// The command of this name, in whatever case it is written.
pub fn find(name: &[u8]) -> Option<&'static Entry> {
    TABLE.iter().find(|entry| entry.name.as_bytes().eq_ignore_ascii_case(name))
}

impl Request {
    /// Reads a client's words. What is wrong with them is answered at once.
    pub fn read(words: &[Bytes], limits: &Limits) -> Self {
        let Some((name, arguments)) = words.split_first() else {
            return Self::Rejected(unknown(b"", &[]));
        };
        let Some(entry) = find(name) else { return Self::Rejected(unknown(name, arguments)) };
        let count = i64::try_from(words.len()).unwrap_or(i64::MAX);
        if count != entry.arity && (entry.arity > 0 || count < -entry.arity) {
            return Self::Rejected(wrong_arity(entry.name));
        }
        (entry.read)(&Words { list: words, limits }).unwrap_or_else(Self::Answered)
    }
}

pub fn wrong_arity(name: &str) -> Reply {
    Reply::error(format!("ERR wrong number of arguments for '{name}' command"))
}

/// How much of a client's own words an error repeats, in bytes.
const REPEATED_BYTES_MAX: usize = 128;

fn unknown(name: &[u8], arguments: &[Bytes]) -> Reply {
    if let Some(reply) = absent::named(name) {
        return reply;
    }
    let mut repeated = String::new();
    for argument in arguments {
        let Some(room) = REPEATED_BYTES_MAX.checked_sub(repeated.len()).filter(|room| *room > 0) else {
            break;
        };
        repeated.extend(["'", &beginning(argument, room), "' "]);
    }
    let name = beginning(name, REPEATED_BYTES_MAX);
    Reply::error(format!("ERR unknown command '{name}', with args beginning with: {repeated}"))
}

/// At most the first `bytes_max` bytes, as text.
pub fn beginning(bytes: &[u8], bytes_max: usize) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(bytes_max)]).into_owned()
}
