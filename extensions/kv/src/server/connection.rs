//! [`Connection`]: the I/O loop between a client's socket and its pipeline.
//!
//! Each iteration reads the available input, starts every command in it, and writes all completed
//! replies at once. A client that sends faster than it is served gets backpressure. A client that
//! does not read is still served, because it may be sending a long pipeline. Its replies are
//! buffered in the [`backlog`](super::backlog). The memory of its commands is
//! [charged](super::input_charge) to a budget too.

use std::future::poll_fn;
use std::io;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use crate::protocol::parser::Parser;
use crate::protocol::reply::Reply;
use crate::protocol::request::Request;
use crate::protocol::transaction::Transaction;
use crate::server::Server;
use crate::server::backlog::{ReplyBuffer, UNCOUNTED_BYTES};
use crate::server::close_reason::CloseReason;
use crate::server::info::includes_keyspace;
use crate::server::input_charge::{InputCharge, QueueChange};
use crate::server::pipeline::Pipeline;
use crate::server::session::Session;

/// Number of bytes to read from a socket at once.
const READ_BYTES: usize = 16 << 10;
/// Time that a disconnected client gets to read the last reply.
const LINGER: Duration = Duration::from_secs(1);

/// The connection of a client.
pub(crate) struct Connection<'a, R, W> {
    server: &'a Arc<Server>,
    from: R,
    to: W,
    session: Session,
    transaction: Transaction,
    pipeline: Pipeline,
    parser: Parser,
    input: BytesMut,
    /// Whether the allocation of `input` has grown for a large command.
    is_input_grown: bool,
    charge: InputCharge,
    /// The name and the arguments of the command that was just parsed. The buffer is reused.
    words: Vec<Bytes>,
    /// A command that must wait for earlier commands.
    held_back: Option<Request>,
    replies: ReplyBuffer,
    state: State,
}

/// The state of a connection's input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Open,
    /// The client has closed its side. The received commands still get replies.
    InputClosed,
    /// After QUIT or a protocol error: further input is ignored, and the connection closes after
    /// the pending replies.
    Closing,
    /// The client sent an HTTP request. The connection closes without a reply.
    Http,
}

impl<'a, R: AsyncRead + Unpin, W: AsyncWrite + Unpin> Connection<'a, R, W> {
    pub(crate) fn new(from: R, to: W, session: Session, server: &'a Arc<Server>) -> Self {
        Self {
            server,
            from,
            to,
            session,
            transaction: Transaction::default(),
            pipeline: Pipeline::new(server.node.clone(), server.backlog.clone()),
            parser: Parser::new(&server.limits),
            input: BytesMut::new(),
            is_input_grown: false,
            charge: InputCharge::new(server.requests.clone(), server.limits.input_bytes_max()),
            words: Vec::new(),
            held_back: None,
            replies: ReplyBuffer::new(server.backlog.clone()),
            state: State::Open,
        }
    }

    /// Serves the client until the connection ends. Returns an error if it ended abnormally.
    pub(crate) async fn run(mut self) -> Result<(), CloseReason> {
        loop {
            poll_fn(|cx| {
                self.advance(cx);
                Poll::Ready(())
            })
            .await;
            let is_done = self.replies.is_empty() && self.pipeline.is_empty() && !self.is_blocked();
            match self.state {
                State::Http => return Err(CloseReason::Http),
                State::InputClosed | State::Closing if is_done => {
                    return Ok(close(self.from, self.to).await?);
                }
                _ => self
                    .wait()
                    .await
                    .map_err(|reason| self.close_reason(reason))?,
            }
        }
    }

    /// Reports a timeout of the socket as a stall if replies are unread. Linux closes such a
    /// connection after `TCP_USER_TIMEOUT`.
    fn close_reason(&self, reason: CloseReason) -> CloseReason {
        match reason {
            CloseReason::Io(error)
                if error.kind() == io::ErrorKind::TimedOut && !self.replies.is_empty() =>
            {
                CloseReason::Stalled
            }
            reason => reason,
        }
    }

    /// Starts the received commands, and collects the completed replies.
    fn advance(&mut self, cx: &mut Context<'_>) {
        loop {
            self.start_commands(cx);
            self.pipeline.send_batch();
            let is_blocked = self.is_blocked();
            let in_flight = self.pipeline.len();
            let bytes_max = self.reply_bytes_max();
            self.pipeline.collect_replies(
                cx,
                self.session.protocol,
                &mut self.replies.bytes,
                bytes_max,
            );
            if self.pipeline.len() == in_flight {
                break;
            }
            self.update_charge();
            if !is_blocked {
                break;
            }
        }
        self.replies.update_backlog();
    }

    /// Charges the memory that the connection holds now, and frees input that it no longer needs.
    fn update_charge(&mut self) {
        if self.state == State::Closing {
            self.input.clear();
        }
        if InputCharge::is_large(self.input.len()) {
            self.is_input_grown = true;
        } else if take(&mut self.is_input_grown) {
            self.input = BytesMut::from(&self.input[..]);
        }
        let commands = self.pipeline.len() + usize::from(self.held_back.is_some());
        self.charge.keep_commands(commands);
        // The parser limits the input of an unauthenticated client, who cannot use the shared
        // budget.
        if self.session.permission.is_some() {
            let session_bytes = self.pipeline.watched_bytes() + self.session.name.len();
            self.charge.update(self.input.len(), session_bytes);
        }
    }

    /// Returns whether received commands cannot start until replies leave the pipeline, or until
    /// the budget for commands has room.
    fn is_blocked(&self) -> bool {
        self.held_back.is_some() || !self.has_capacity() && !self.input.is_empty()
    }

    /// Returns whether another command may start. An unauthenticated client has at most one command
    /// in flight.
    fn has_capacity(&self) -> bool {
        let is_unauthenticated = self.session.permission.is_none();
        let depth_max = if is_unauthenticated {
            1
        } else {
            self.server.limits.pipeline_depth_max
        };
        self.pipeline.len() < depth_max
            && self.charge.is_covered()
            && (self.pipeline.is_empty() || !self.charge.is_share_used())
    }

    /// Returns the size at which replies are written before more are collected. An unauthenticated
    /// client cannot use the shared budget.
    fn reply_bytes_max(&self) -> usize {
        if self.session.permission.is_none() {
            UNCOUNTED_BYTES
        } else {
            self.replies.bytes_max(self.is_blocked())
        }
    }

    fn start_commands(&mut self, cx: &mut Context<'_>) {
        loop {
            self.update_charge();
            if !self.has_capacity() {
                break;
            }
            let Some(request) = self.held_back.take().or_else(|| self.next_request()) else {
                break;
            };
            let request = match request {
                Request::Session(words) if self.pipeline.is_empty() => {
                    let reply = self.session.execute(&words, self.server);
                    self.pipeline.level = self.session.level;
                    match reply {
                        Reply::Bulk(text) if includes_keyspace(&words) => {
                            self.pipeline.push_info(text);
                            continue;
                        }
                        reply => Request::Ready(reply),
                    }
                }
                request => request,
            };
            if let Err(request) = self.pipeline.try_start(cx, request) {
                self.held_back = Some(request);
                self.update_charge();
                break;
            }
            if self.session.quits {
                self.state = State::Closing;
            }
        }
    }

    /// Parses the next complete command of the input.
    fn next_request(&mut self) -> Option<Request> {
        if matches!(self.state, State::Closing | State::Http) {
            return None;
        }
        self.parser.is_unauthenticated = self.session.permission.is_none();
        match self.parser.next(&mut self.input, &mut self.words) {
            Ok(true) if is_http(&self.words[0]) => {
                self.state = State::Http;
                None
            }
            Ok(true) => {
                self.server.commands.fetch_add(1, Ordering::Relaxed);
                let request = match self.parser.rejection() {
                    Some(reply) => Request::Rejected(reply),
                    None => self
                        .session
                        .admit(Request::parse(&self.words, &self.server.limits)),
                };
                let bytes = self.words.iter().map(Bytes::len).sum();
                let queued = self.transaction.queued().unwrap_or(0);
                let request = self.transaction.handle(request, bytes, &self.server.limits);
                let change = match self.transaction.queued() {
                    None => QueueChange::Closed,
                    Some(now) if now > queued => QueueChange::Grown,
                    Some(_) => QueueChange::Kept,
                };
                self.charge.add_command(&self.words, change);
                // Releases the slices of the input buffer, so that the buffer can be reused.
                self.words.clear();
                Some(request)
            }
            Ok(false) => None,
            Err(error) => {
                self.state = State::Closing;
                Some(Request::Ready(Reply::error(error.to_string())))
            }
        }
    }

    /// Waits until the client accepts replies, a command completes, input arrives for which there
    /// is capacity, or the budget for commands has room.
    async fn wait(&mut self) -> Result<(), CloseReason> {
        let writes = !self.replies.is_empty();
        let collects = self.replies.bytes.len() < self.reply_bytes_max();
        // With a full pipeline, read only enough to detect a further command.
        let can_start = self.held_back.is_none() && self.has_capacity();
        let reads = self.state == State::Open && (can_start || self.input.len() < READ_BYTES);
        // Reuse an empty buffer from its start, which is probably in the CPU cache.
        let is_reclaimed = self.input.is_empty() && self.input.try_reclaim(READ_BYTES);
        if reads && !is_reclaimed && self.input.capacity() - self.input.len() < READ_BYTES / 4 {
            self.input.reserve(READ_BYTES);
        }
        let depends_on_client = self.pipeline.is_empty() || !collects;
        let unwritten_bytes = self.replies.bytes.len();
        tokio::select! {
            biased;
            written = self.replies.write_to(&mut self.to), if writes => {
                written?;
                self.charge.record_progress(unwritten_bytes - self.replies.bytes.len());
            }
            () = poll_fn(|cx| self.pipeline.poll_first(cx)), if collects => {}
            read = self.from.read_buf(&mut self.input), if reads => {
                match read? {
                    0 => self.state = State::InputClosed,
                    bytes => self.charge.record_progress(bytes),
                }
            }
            waited = self.charge.wait(depends_on_client) => waited?,
        }
        Ok(())
    }
}

/// Returns whether a command name is part of an HTTP request. Redis checks for the same two words.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:")
}

/// Closes a connection gracefully. Drains the input for up to [`LINGER`], because a client that is
/// still sending would otherwise lose the last reply.
pub(crate) async fn close(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    to.shutdown().await?;
    let mut sink = tokio::io::sink();
    let drain = tokio::io::copy(&mut from, &mut sink);
    match timeout(LINGER, drain).await {
        Ok(Err(error)) => Err(error),
        // A client that keeps its side open beyond the timeout is no error.
        Ok(Ok(_)) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use quorate::local;
    use tokio::io::{empty, sink};

    use super::*;
    use crate::protocol::limits::Limits;
    use crate::server::passwords::Passwords;
    use crate::state::store::Store;

    #[tokio::test]
    async fn unauthenticated_client_buffers_few_replies() {
        let [node] = local::cluster(Store::default).expect("the start succeeds");
        let server = Arc::new(Server::new(
            node,
            Limits::default(),
            Passwords::default(),
            0,
        ));
        let session = Session::new(1, None, None, quorate_net::internal::Admission::default());
        let mut connection = Connection::new(empty(), sink(), session, &server);
        connection
            .input
            .extend_from_slice(&b"PING\r\n".repeat(100_000));
        connection.advance(&mut Context::from_waker(std::task::Waker::noop()));
        assert!((UNCOUNTED_BYTES..UNCOUNTED_BYTES + 100).contains(&connection.replies.bytes.len()));
        assert_eq!(connection.pipeline.len(), 1);
        let left = connection.input.len();
        assert!(connection.replies.write_to(&mut sink()).await.is_ok());
        connection.advance(&mut Context::from_waker(std::task::Waker::noop()));
        assert!(
            connection.input.len() < left,
            "parsing resumes after the write"
        );
    }
}
