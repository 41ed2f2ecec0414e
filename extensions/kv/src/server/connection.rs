//! [`Connection`]: one client, from its socket to its pipeline and back.
//!
//! Each round reads what has arrived, takes up every command in it, and writes all answers that are ready at once. A client that sends
//! faster than it is served is not read from for a while. One that does not read its answers is still served, because it may be sending a
//! long pipeline first; the answers wait in the [`backlog`](crate::backlog).

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use crate::backlog::{OWN_BYTES, Waiting};
use crate::info::asks_for_keyspace;
use crate::parser::Parser;
use crate::pipeline::Pipeline;
use crate::reply::Reply;
use crate::request::Request;
use crate::server::Server;
use crate::session::Session;
use crate::transaction::Transaction;

/// What is read from a socket at once, in bytes.
const READ_BYTES: usize = 16 << 10;
/// How long a disconnected client may take to read the reason.
const FAREWELL: Duration = Duration::from_secs(1);

/// One client.
pub struct Connection<'a, R, W> {
    server: &'a Arc<Server>,
    from: R,
    to: W,
    session: Session,
    transaction: Transaction,
    pipeline: Pipeline,
    parser: Parser,
    input: BytesMut,
    words: Vec<Bytes>,
    /// A command that waits for those before it.
    held_back: Option<Request>,
    answers: Waiting,
    state: State,
}

/// Whether more is expected of the client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Open,
    /// It has sent all that it will. What it sent is still answered.
    Finished,
    /// Nothing more is taken from it, and it is sent away once it has its answers.
    Leaving,
    /// It does not speak the Redis protocol, and gets no answer.
    Stranger,
}

/// Why a client had to go before it wanted to.
#[derive(Debug, Error)]
pub enum CloseReason {
    #[error(transparent)]
    Lost(#[from] io::Error),
    #[error(
        "it left answers waiting that others need the room of, and took none for a minute; let it read while it sends, or \
         raise --answers-bytes-max"
    )]
    Neglect,
    #[error("it did not agree on TLS with this member: {0}")]
    Unencrypted(io::Error),
    #[error("it had ten seconds to agree on TLS and to give the password")]
    Unauthenticated,
    #[error(
        "it had yet to agree on TLS or to give the password, and another client needed the room; --connections-max is the limit"
    )]
    Outnumbered,
    #[error(
        "it spoke HTTP: a web page may have tried to send commands from the browser of somebody in this network"
    )]
    Http,
}

impl<'a, R: AsyncRead + Unpin, W: AsyncWrite + Unpin> Connection<'a, R, W> {
    pub fn new((from, to): (R, W), session: Session, server: &'a Arc<Server>) -> Self {
        Self {
            server,
            from,
            to,
            session,
            transaction: Transaction::default(),
            pipeline: Pipeline::new(server.node.clone()),
            parser: Parser::new(server.limits.request_bytes_max),
            input: BytesMut::new(),
            words: Vec::new(),
            held_back: None,
            answers: Waiting::new(server.backlog.clone()),
            state: State::Open,
        }
    }

    /// Serves the client until it disconnects or is disconnected.
    ///
    /// # Errors
    /// The cause, if the connection did not end in the usual way.
    pub async fn run(mut self) -> Result<(), CloseReason> {
        loop {
            poll_fn(|cx| {
                self.advance(cx);
                Poll::Ready(())
            })
            .await;
            let is_done = self.answers.is_empty() && self.pipeline.is_empty() && self.held_back.is_none();
            match self.state {
                State::Stranger => return Err(CloseReason::Http),
                State::Finished | State::Leaving if is_done => return Ok(part(self.from, self.to).await?),
                _ => self.wait().await?,
            }
        }
    }

    /// Takes up what has arrived, and gathers the answers that are ready.
    fn advance(&mut self, cx: &mut Context<'_>) {
        loop {
            self.take_up(cx);
            self.pipeline.send_burst();
            let (is_held_up, under_way) = (self.is_held_up(), self.pipeline.len());
            let bytes_max = self.answers_bytes_max();
            self.pipeline.gather(cx, self.session.protocol, &mut self.answers.bytes, bytes_max);
            if !is_held_up || self.pipeline.len() == under_way {
                break;
            }
        }
        self.answers.count();
    }

    /// Whether commands have arrived that there is no place for before some answers leave it.
    fn is_held_up(&self) -> bool {
        self.held_back.is_some() || !self.has_place() && !self.input.is_empty()
    }

    /// Whether another command may be under way. A client that has given no password is answered one at a time.
    fn has_place(&self) -> bool {
        let is_stranger = self.session.permission.is_none();
        self.pipeline.len() < if is_stranger { 1 } else { self.server.limits.pipeline_depth_max }
    }

    /// Answers beyond this are written before more are gathered. An unauthenticated client takes no room from others.
    fn answers_bytes_max(&self) -> usize {
        if self.session.permission.is_none() { OWN_BYTES } else { self.answers.bytes_max(self.is_held_up()) }
    }

    fn take_up(&mut self, cx: &mut Context<'_>) {
        while self.has_place() {
            let Some(request) = self.held_back.take().or_else(|| self.next_request()) else { break };
            let request = match request {
                Request::Session(words) if self.pipeline.is_empty() => {
                    let reply = self.session.answer(&words, self.server);
                    self.pipeline.level = self.session.level;
                    match reply {
                        Reply::Bulk(text) if asks_for_keyspace(&words) => {
                            self.pipeline.inform(text);
                            continue;
                        }
                        reply => Request::Answered(reply),
                    }
                }
                request => request,
            };
            if let Err(request) = self.pipeline.offer(cx, request) {
                self.held_back = Some(request);
                break;
            }
            if self.session.quits {
                self.state = State::Leaving;
            }
        }
    }

    /// The next command that has arrived whole.
    fn next_request(&mut self) -> Option<Request> {
        if matches!(self.state, State::Leaving | State::Stranger) {
            return None;
        }
        self.parser.is_for_strangers = self.session.permission.is_none();
        match self.parser.next(&mut self.input, &mut self.words) {
            Ok(true) if is_http(&self.words[0]) => {
                self.state = State::Stranger;
                None
            }
            Ok(true) => {
                self.server.commands.fetch_add(1, Ordering::Relaxed);
                let request = self.session.admit(Request::read(&self.words, &self.server.limits));
                let bytes = self.words.iter().map(Bytes::len).sum();
                // Lets go of the input, so that its memory can take what comes next.
                self.words.clear();
                Some(self.transaction.take_up(request, bytes, &self.server.limits))
            }
            Ok(false) => None,
            Err(error) => {
                self.state = State::Leaving;
                Some(Request::Answered(Reply::error(error.to_string())))
            }
        }
    }

    /// Waits until the client takes answers, for more of them, or for more from the client if there is room for it.
    async fn wait(&mut self) -> Result<(), CloseReason> {
        let (writes, gathers) =
            (!self.answers.is_empty(), self.answers.bytes.len() < self.answers_bytes_max());
        // Without room for another command, enough is read to know whether there is one.
        let has_room = self.held_back.is_none() && self.has_place();
        let reads = self.state == State::Open && (has_room || self.input.len() < READ_BYTES);
        // An empty buffer begins anew, in memory that is likely to be in the processor's cache.
        let is_reclaimed = self.input.is_empty() && self.input.try_reclaim(READ_BYTES);
        if reads && !is_reclaimed && self.input.capacity() - self.input.len() < READ_BYTES / 4 {
            self.input.reserve(READ_BYTES);
        }
        tokio::select! {
            biased;
            handed_over = self.answers.hand_over(&mut self.to), if writes => handed_over?,
            () = poll_fn(|cx| self.pipeline.poll_first(cx)), if gathers => {}
            read = self.from.read_buf(&mut self.input), if reads => {
                if read? == 0 {
                    self.state = State::Finished;
                }
            }
        }
        Ok(())
    }
}

/// A request of a browser begins so, or has such a line before its body. Redis goes by the same words.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}

/// Closes a connection. A client that is still sending would lose the last answer if its bytes were not taken in for a
/// while.
pub async fn part(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    to.shutdown().await?;
    let mut sink = tokio::io::sink();
    let drain = tokio::io::copy(&mut from, &mut sink);
    timeout(FAREWELL, drain).await.map_or(Ok(()), |copied| copied.map(drop))
}

#[cfg(test)]
mod tests {
    use quorate::local;
    use tokio::io::{empty, sink};

    use super::*;
    use crate::limits::Limits;
    use crate::passwords::Passwords;
    use crate::store::Store;

    #[tokio::test]
    async fn without_the_password_few_answers_wait() {
        let [node] = local::cluster(Store::default).expect("it starts");
        let server = Arc::new(Server::new(node, Limits::default(), Passwords::default(), 0));
        let session = Session::new(1, None, None);
        let mut connection = Connection::new((empty(), sink()), session, &server);
        connection.input.extend_from_slice(&b"PING\r\n".repeat(100_000));
        connection.advance(&mut Context::from_waker(std::task::Waker::noop()));
        assert!((OWN_BYTES..OWN_BYTES + 100).contains(&connection.answers.bytes.len()));
        assert_eq!(connection.pipeline.len(), 1);
        let left = connection.input.len();
        assert!(connection.answers.hand_over(&mut sink()).await.is_ok());
        connection.advance(&mut Context::from_waker(std::task::Waker::noop()));
        assert!(connection.input.len() < left, "it is answered on");
    }
}
