//! [`Session`]: the settings and the permission of a connection, and the commands that do not use
//! the log: AUTH, HELLO, CLIENT, CONFIG, COMMAND, INFO, READONLY, READWRITE and QUIT.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use quorate::client::Permission;
use quorate_net::internal::{Admission, Grant};
use tokio::sync::watch;

use crate::protocol::help;
use crate::protocol::limits::Limits;
use crate::protocol::read_level::Level;
use crate::protocol::reply::{Protocol, Reply, truncated, wrong_arity};
use crate::protocol::request::Request;
use crate::protocol::table::{Entry, TABLE, find};
use crate::server::Server;
use crate::server::info::{REDIS_VERSION, info};
use crate::state::glob;
use crate::state::integer;

/// The settings and the permission of a connection.
#[derive(Debug)]
pub(crate) struct Session {
    pub id: u64,
    /// The client's address, if known.
    address: Option<SocketAddr>,
    /// The client's permission. `None` until the client has sent the required password.
    pub permission: Option<Permission>,
    /// The grant of the password that has given `permission`.
    grant: watch::Sender<Grant>,
    /// Exempts the connection from eviction and from the timeout, once the client has
    /// authenticated.
    pub admission: Admission,
    /// The client's name. It is a copy, because a slice would keep the input buffer in memory.
    pub name: Bytes,
    pub protocol: Protocol,
    /// The read level of the client's queries.
    pub level: Level,
    /// Whether the client has sent QUIT.
    pub quits: bool,
}

impl Session {
    pub(crate) fn new(
        id: u64,
        address: Option<SocketAddr>,
        permission: Option<Permission>,
        admission: Admission,
    ) -> Self {
        Self {
            id,
            address,
            permission,
            grant: watch::Sender::default(),
            admission,
            name: Bytes::new(),
            protocol: Protocol::default(),
            level: Level::default(),
            quits: false,
        }
    }

    /// Returns `request` if the client may make it, and a rejection otherwise.
    pub(crate) fn admit(&self, request: Request) -> Request {
        match &request {
            // As in Redis, an unauthenticated client gets the usual error for an unknown command.
            Request::Rejected(_) => request,
            Request::Session(words)
                if ["auth", "hello", "quit"].contains(&lower(&words[0]).as_str()) =>
            {
                request
            }
            _ if self.permission.is_none() => Request::Rejected(NO_AUTH),
            Request::Admin(_) if self.permission < Some(Permission::Administer) => {
                Request::Rejected(NO_PERMISSION)
            }
            _ => request,
        }
    }

    /// Executes a command that was parsed as [`Request::Session`].
    pub(crate) fn execute(&mut self, words: &[Bytes], server: &Arc<Server>) -> Reply {
        let (name, arguments) = first_lower(words);
        if let Some(page) = help::page(&name, arguments) {
            return page;
        }
        match name.as_str() {
            "auth" => match arguments {
                [_] if !server.passwords.are_required() => NO_PASSWORD,
                [password] => self
                    .authenticate(b"default", password, server)
                    .unwrap_or(Reply::OK),
                [user, password] => self
                    .authenticate(user, password, server)
                    .unwrap_or(Reply::OK),
                _ => Reply::SYNTAX_ERROR,
            },
            "hello" => self.hello(arguments, server),
            "client" => self.client(arguments),
            "config" => config(arguments, &server.limits),
            "command" => command(arguments),
            "info" => info(arguments, server),
            "readonly" => {
                self.level = Level::READONLY;
                Reply::OK
            }
            "readwrite" => {
                self.level = Level::default();
                Reply::OK
            }
            "quit" => {
                self.quits = true;
                Reply::OK
            }
            other => unknown_subcommand(other, b""),
        }
    }

    /// Returns a future that completes once a reload has removed the password of the last AUTH.
    pub(crate) fn revoked(&self) -> impl Future<Output = ()> + use<> {
        let mut grants = self.grant.subscribe();
        async move {
            loop {
                let grant = grants.borrow_and_update().clone();
                tokio::select! {
                    biased;
                    Ok(()) = grants.changed() => {}
                    () = grant.revoked() => return,
                }
            }
        }
    }

    /// Gives the session the permission of `user`. On failure, returns the error reply and keeps
    /// the previous permission.
    fn authenticate(&mut self, user: &[u8], password: &[u8], server: &Server) -> Option<Reply> {
        let permission = server.passwords.permission(user, password);
        if permission.is_none() {
            server.log_denied(self.address);
            return Some(WRONG_PASSWORD);
        }
        self.permission = permission;
        self.grant
            .send_replace(server.passwords.grant(user, password));
        self.admission.admit();
        None
    }

    /// Executes `HELLO [2 | 3 [AUTH user password] [SETNAME name]]`.
    fn hello(&mut self, arguments: &[Bytes], server: &Server) -> Reply {
        let protocol = match arguments.first() {
            None => self.protocol,
            Some(version) => match integer::parse(version) {
                Some(2) => Protocol::Resp2,
                Some(3) => Protocol::Resp3,
                Some(_) => return Reply::Error("NOPROTO unsupported protocol version".into()),
                None => {
                    return Reply::Error(
                        "ERR Protocol version is not an integer or out of range".into(),
                    );
                }
            },
        };
        let mut options = arguments.get(1..).unwrap_or_default();
        while let Some((option, rest)) = options.split_first() {
            match rest {
                [user, password, rest @ ..] if lower(option) == "auth" => {
                    if let Some(refusal) = self.authenticate(user, password, server) {
                        return refusal;
                    }
                    options = rest;
                }
                [name, rest @ ..] if lower(option) == "setname" => {
                    if !is_client_name(name) {
                        return BAD_CLIENT_NAME;
                    }
                    self.name = Bytes::copy_from_slice(name);
                    options = rest;
                }
                _ => {
                    let option = truncated(option, 128);
                    return Reply::error(format!("ERR Syntax error in HELLO option '{option}'"));
                }
            }
        }
        if self.permission.is_none() {
            return NO_AUTH_BEFORE_HELLO;
        }
        self.protocol = protocol;
        let version = match protocol {
            Protocol::Resp2 => 2,
            Protocol::Resp3 => 3,
        };
        Reply::Map(vec![
            (Reply::text("server"), Reply::text("redis")),
            (Reply::text("version"), Reply::text(REDIS_VERSION)),
            (Reply::text("proto"), Reply::Integer(version)),
            (Reply::text("id"), Reply::count(self.id)),
            (Reply::text("mode"), Reply::text("standalone")),
            (Reply::text("role"), Reply::text("master")),
            (Reply::text("modules"), Reply::Array(vec![])),
        ])
    }

    /// Executes
    /// `CLIENT ID | GETNAME | SETNAME name | SETINFO attribute value | INFO | READLEVEL level`.
    fn client(&mut self, arguments: &[Bytes]) -> Reply {
        let (subcommand, rest) = first_lower(arguments);
        match (subcommand.as_str(), rest) {
            ("id", []) => Reply::count(self.id),
            ("getname", []) if self.name.is_empty() => Reply::Nil,
            ("getname", []) => Reply::Bulk(self.name.clone()),
            ("setname", [name]) if is_client_name(name) => {
                self.name = Bytes::copy_from_slice(name);
                Reply::OK
            }
            ("setname", [_]) => BAD_CLIENT_NAME,
            ("setinfo", [_, _]) => Reply::OK,
            ("info", []) => Reply::text(format!(
                "id={} name={} db=0\n",
                self.id,
                String::from_utf8_lossy(&self.name)
            )),
            ("readlevel", words) => match Level::parse(words) {
                Some(level) => {
                    self.level = level;
                    Reply::OK
                }
                None => BAD_LEVEL,
            },
            ("id" | "getname" | "setname" | "setinfo" | "info", _) => {
                wrong_arity(&format!("client|{subcommand}"))
            }
            _ => unknown_subcommand("CLIENT", &arguments[0]),
        }
    }
}

const NO_AUTH: Reply = Reply::fixed("NOAUTH Authentication required.");

const NO_AUTH_BEFORE_HELLO: Reply = Reply::fixed(
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass> option can be used to \
     authenticate the client and select the RESP protocol version at the same time",
);

const NO_PASSWORD: Reply = Reply::fixed(
    "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
);

const WRONG_PASSWORD: Reply =
    Reply::fixed("WRONGPASS invalid username-password pair or user is disabled.");

const NO_PERMISSION: Reply = Reply::fixed(
    "NOPERM this user has no permissions to run the 'admin' command; authenticate as the user admin first",
);

const BAD_LEVEL: Reply =
    Reply::fixed("ERR the read levels are LINEARIZABLE, LEASE, OWNWRITES and STALE milliseconds");

const BAD_CLIENT_NAME: Reply =
    Reply::fixed("ERR Client names cannot contain spaces, newlines or special characters.");

fn is_client_name(name: &[u8]) -> bool {
    name.iter().all(u8::is_ascii_graphic)
}

/// Executes `CONFIG GET pattern...`.
fn config(arguments: &[Bytes], limits: &Limits) -> Reply {
    let (subcommand, patterns) = first_lower(arguments);
    if subcommand != "get" {
        return unknown_subcommand("CONFIG", &arguments[0]);
    }
    if patterns.is_empty() {
        return wrong_arity("config|get");
    }
    let parameters = [
        ("appendonly", "yes".to_owned()),
        ("databases", "1".to_owned()),
        ("maxclients", limits.connections_max.to_string()),
        ("proto-max-bulk-len", limits.value_bytes_max.to_string()),
        ("save", String::new()),
    ];
    let wanted = |name: &str| {
        patterns
            .iter()
            .any(|pattern| glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes()))
    };
    let chosen = parameters.into_iter().filter(|(name, _)| wanted(name));
    Reply::Map(
        chosen
            .map(|(name, value)| (Reply::text(name), Reply::text(value)))
            .collect(),
    )
}

/// Executes `COMMAND [COUNT | LIST | INFO name... | DOCS name...]`.
fn command(arguments: &[Bytes]) -> Reply {
    let (subcommand, names) = first_lower(arguments);
    match subcommand.as_str() {
        "" => Reply::Array(TABLE.iter().map(description).collect()),
        "count" => Reply::count(TABLE.len()),
        "list" => Reply::Array(TABLE.iter().map(|entry| Reply::text(entry.name)).collect()),
        "info" if names.is_empty() => Reply::Array(TABLE.iter().map(description).collect()),
        "info" => Reply::Array(
            names
                .iter()
                .map(|name| find(name).map_or(Reply::Nil, description))
                .collect(),
        ),
        "docs" => Reply::Map(vec![]),
        _ => unknown_subcommand("COMMAND", &arguments[0]),
    }
}

/// Describes a command with the 10 elements of Redis 7: name, arity, flags, first key, last key,
/// step, categories, tips, key specifications and subcommands. The last three are empty.
fn description(entry: &Entry) -> Reply {
    let set = |word| Reply::Set(vec![Reply::Simple(word)]);
    let mut parts = vec![
        Reply::text(entry.name),
        Reply::Integer(entry.arity),
        set(entry.flag.as_str()),
    ];
    parts.extend(entry.keys.map(Reply::Integer));
    parts.push(set(entry.flag.category()));
    parts.extend([(); 3].map(|()| Reply::Array(Vec::new())));
    Reply::Array(parts)
}

fn unknown_subcommand(command: &str, subcommand: &[u8]) -> Reply {
    let subcommand = truncated(subcommand, 128);
    Reply::error(format!(
        "ERR unknown subcommand '{subcommand}'. Try {command} HELP."
    ))
}

/// Returns the first word in lowercase, or an empty string if there is none, and the other words.
fn first_lower(words: &[Bytes]) -> (String, &[Bytes]) {
    match words.split_first() {
        Some((first, rest)) => (lower(first), rest),
        None => (String::new(), words),
    }
}

fn lower(word: &[u8]) -> String {
    String::from_utf8_lossy(word).to_ascii_lowercase()
}
