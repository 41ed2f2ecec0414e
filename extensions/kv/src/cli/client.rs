//! `kv client`: executes commands exactly once, even if members fail.
//!
//! All commands of a run share a session. The members deduplicate retries by the command's sequence
//! number in that session. An error states whether the command may have been applied. Each run has
//! a new session, so a command that is repeated in another run may be applied twice.

use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use quorate::client::{ClientCredentials, Remote, Secret};
use quorate::config::ClientConfig;
use quorate::{Client, Error};
use quorate_program::{duration, printable};
use quorate_service::Peer;
use quorate_service::internal::unique_peers;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::clock::wall_time;
use crate::protocol::inline;
use crate::protocol::limits::Limits;
use crate::protocol::reply::{Reply, truncated};
use crate::protocol::request::Request;
use crate::protocol::transaction::{Transaction, exec_reply};
use crate::server::query::{TimedQuery, advance_log_time};
use crate::state::command::{Command, Query, Response, Step};
use crate::state::store::Store;
use crate::units::name;

/// Timeout for closing the session. An unclosed session expires later.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The description of the subcommand.
pub(crate) const ABOUT: &str = "Execute Redis commands exactly once, even if nodes fail: the given command, or else each line of standard input";

/// The flags of `kv client`.
#[derive(Clone, Debug, Args)]
#[command(long_about = None)]
pub(crate) struct ClientOptions {
    /// The nodes and their --client-listen addresses, such as 1=10.0.0.1:7401,2=10.0.0.2:7401. The
    /// list may include stopped nodes.
    #[arg(long, value_name = "ID=ADDR", value_delimiter = ',', required = true)]
    servers: Vec<Peer>,
    /// The cluster's name.
    #[arg(long, default_value = "kv", value_name = "NAME", value_parser = name)]
    cluster: String,
    /// A file with the secret, if the nodes require a secret.
    #[arg(long, value_name = "FILE", env = "QUORATE_SECRET_FILE")]
    secret_file: Option<PathBuf>,
    /// Connects with TLS, and trusts the CA certificate in this file.
    #[arg(long, value_name = "FILE", env = "QUORATE_TLS_CA")]
    tls_ca: Option<PathBuf>,
    /// The timeout of a command, including retries on other nodes.
    #[arg(long, default_value = "30", value_name = "SECONDS", value_parser = deadline)]
    deadline: Duration,
    /// The command: its name and its arguments, such as INCR visits.
    #[arg(
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "WORD"
    )]
    words: Vec<String>,
}

fn deadline(text: &str) -> Result<Duration, String> {
    let range = Duration::from_millis(1)..=Duration::from_hours(24);
    let deadline = duration::seconds(text)?;
    if !range.contains(&deadline) {
        return Err("write a time from 1ms to 1d".to_owned());
    }
    Ok(deadline)
}

/// Executes the commands and prints the replies. An error states whether the command may have been
/// applied.
pub(crate) async fn run(options: ClientOptions) -> Result<(), String> {
    let config = ClientConfig::default().request_timeout(options.deadline);
    let servers = unique_peers(&options.servers, "--servers")?;
    let credentials = credentials(options.secret_file, options.tls_ca)?;
    let members = Remote::members_with_credentials(options.cluster, servers.iter(), credentials);
    let client = Client::with_config(members, config);
    let mut runner = CommandRunner {
        client,
        limits: Limits::default(),
        transaction: Transaction::default(),
    };
    let done = if options.words.is_empty() {
        runner.run_lines().await
    } else {
        let words: Vec<Bytes> = options.words.into_iter().map(Bytes::from).collect();
        match runner.run_command(&words).await {
            Reply::Error(message) => Err(message.into_owned()),
            reply => show(&reply),
        }
    };
    let _ = timeout(CLOSE_TIMEOUT, runner.client.close()).await;
    done
}

/// Loads the credentials from the given files.
fn credentials(
    secret: Option<PathBuf>,
    authority: Option<PathBuf>,
) -> Result<ClientCredentials, String> {
    let mut credentials = ClientCredentials::default();
    if let Some(file) = secret {
        credentials =
            credentials.secret(Secret::from_file(file).map_err(|error| error.to_string())?);
    }
    match authority {
        None => Ok(credentials),
        #[cfg(feature = "tls")]
        Some(file) => {
            let tls = quorate::client::ClientTls::from_file(file);
            Ok(credentials.tls(tls.map_err(|error| error.to_string())?))
        }
        #[cfg(not(feature = "tls"))]
        Some(file) => Err(format!(
            "this quorate-kv was built without TLS, and cannot use {}",
            file.display()
        )),
    }
}

/// A client of the cluster, and the state of its MULTI transaction.
struct CommandRunner {
    client: Client<Store>,
    limits: Limits,
    transaction: Transaction,
}

impl CommandRunner {
    /// Executes the lines of standard input. Prints each reply before it reads the next line.
    async fn run_lines(&mut self) -> Result<(), String> {
        let mut replied = 0_u64;
        let mut failed = 0_u64;
        while let Some(line) = next_line(self.limits.request_bytes_max).await? {
            // PowerShell begins piped text with a byte order mark.
            let reply = match inline::words(quorate_net::saved::without_bom(&line)) {
                Some(words) if words.is_empty() => continue,
                Some(words) => self.run_command(&words).await,
                None => Reply::error(
                    "ERR a quote in this line is not closed, or a closing quote is not followed by a space",
                ),
            };
            replied += 1;
            failed += u64::from(matches!(reply, Reply::Error(_)));
            show(&reply)?;
        }
        match failed {
            0 => Ok(()),
            _ => Err(format!(
                "{failed} of {replied} commands ended with an error; see their replies"
            )),
        }
    }

    async fn run_command(&mut self, words: &[Bytes]) -> Reply {
        let request = Request::parse(words, &self.limits);
        let bytes = words.iter().map(Bytes::len).sum();
        match self.transaction.handle(request, bytes, &self.limits) {
            Request::Ready(reply) | Request::Rejected(reply) | Request::Abort(reply) => reply,
            Request::Step(step) => self
                .execute(&step.into())
                .await
                .unwrap_or_else(|reply| reply),
            Request::Query(query, reply_format) => match self.query(query).await {
                Ok(response) => reply_format.reply(response, wall_time()),
                Err(reply) => reply,
            },
            Request::Composed(composed) => {
                let reply_format = composed.reply_format;
                match self.submit(&composed.into()).await {
                    Ok(response) => reply_format.reply(response, wall_time()),
                    Err(reply) => reply,
                }
            }
            Request::Execute(queue) => {
                let command = Command::Transaction {
                    watched: Vec::new(),
                    steps: queue.steps,
                };
                match self.submit(&command).await {
                    Ok(response) => exec_reply(queue.queued_replies, response, wall_time()),
                    Err(reply) => reply,
                }
            }
            Request::Session(_)
            | Request::Admin(_)
            | Request::TransactionControl(_)
            | Request::ReadModifyWrite(_) => {
                let name = truncated(&words[0], 128);
                Reply::error(format!(
                    "ERR {name} belongs to a connection, and `quorate-kv client` has none; use redis-cli"
                ))
            }
        }
    }

    /// Evaluates `query`. If the expiry of a key is undecided, the log decides it.
    async fn query(&self, query: Query) -> Result<Response, Reply> {
        let answer = self
            .client
            .query(&TimedQuery::AtWallTime(query.clone()))
            .await;
        if let Some(response) = answer.map_err(|error| self.explained(error))? {
            return Ok(response);
        }
        if query.visits_range() {
            self.submit(&advance_log_time()).await?;
            let answer = self
                .client
                .query(&TimedQuery::AtLogTime(query.clone()))
                .await;
            if let Some(response) = answer.map_err(|error| self.explained(error))? {
                return Ok(response);
            }
        }
        self.submit(&Step::Query(query).into()).await
    }

    async fn execute(&self, command: &Command) -> Result<Reply, Reply> {
        self.submit(command).await.map(Reply::from)
    }

    async fn submit(&self, command: &Command) -> Result<Response, Reply> {
        self.client
            .execute(command)
            .await
            .map_err(|error| self.explained(error))
    }

    /// Converts `error` to a reply, with the cause if the cluster has no leader.
    fn explained(&self, error: Error) -> Reply {
        Reply::explained(error, || self.client.why_no_leader())
    }
}

/// Reads the next line of standard input. Returns `None` at the end of the input.
async fn next_line(bytes_max: usize) -> Result<Option<Vec<u8>>, String> {
    let read = move || {
        let mut line = Vec::new();
        let count = io::stdin()
            .lock()
            .take(bytes_max as u64)
            .read_until(b'\n', &mut line)?;
        Ok::<_, io::Error>((count > 0).then_some(line))
    };
    let read = spawn_blocking(read)
        .await
        .map_err(|error| error.to_string())?;
    let line = read.map_err(|error| format!("the standard input cannot be read: {error}"))?;
    match line {
        Some(line) if line.len() == bytes_max && !line.ends_with(b"\n") => {
            Err(format!("a line is limited to {bytes_max} bytes"))
        }
        line => Ok(line),
    }
}

/// Prints a reply. Values are printed verbatim, except to a terminal. Nil, an empty collection and
/// the marker of an error are printed in parentheses.
fn show(reply: &Reply) -> Result<(), String> {
    let mut text = Vec::new();
    append(reply, io::stdout().is_terminal(), &mut text);
    let mut out = io::stdout().lock();
    let shown = out.write_all(&text).and_then(|()| out.flush());
    shown.map_err(|error| format!("cannot print the reply: {error}"))
}

/// Appends a line for `reply` to `text`, or for a collection the lines of its elements.
fn append(reply: &Reply, escapes: bool, text: &mut Vec<u8>) {
    match reply {
        Reply::Simple(word) => text.extend_from_slice(word.as_bytes()),
        Reply::Error(message) => text.extend(format!("(error) {}", printable(message)).bytes()),
        Reply::Integer(integer) => text.extend_from_slice(integer.to_string().as_bytes()),
        Reply::Bulk(bytes) | Reply::Encoded(bytes) if escapes => {
            text.extend(printable(&String::from_utf8_lossy(bytes)).bytes());
        }
        Reply::Bulk(bytes) | Reply::Encoded(bytes) => text.extend_from_slice(bytes),
        Reply::Nil | Reply::NilArray => text.extend_from_slice(b"(nil)"),
        Reply::Array(replies) | Reply::Set(replies) if replies.is_empty() => {
            text.extend_from_slice(b"(none)");
        }
        Reply::Map(pairs) if pairs.is_empty() => text.extend_from_slice(b"(none)"),
        Reply::Array(replies) | Reply::Set(replies) => {
            return replies
                .iter()
                .for_each(|reply| append(reply, escapes, text));
        }
        Reply::Map(pairs) => {
            return pairs.iter().for_each(|(key, value)| {
                append(key, escapes, text);
                append(value, escapes, text);
            });
        }
    }
    text.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_escaped_only_for_terminal() {
        let reply = Reply::Array(vec![Reply::Bulk("a\n\u{1b}".into())]);
        for (escapes, expected) in [(true, "a\\n\\u001b\n"), (false, "a\n\u{1b}\n")] {
            let mut text = Vec::new();
            append(&reply, escapes, &mut text);
            assert_eq!(text, expected.as_bytes());
        }
    }
}
