//! [`Transaction`]: queues the commands of a client from MULTI to EXEC.
//!
//! The queued commands become a single store command. So the transaction is isolated, and atomic
//! across crashes. The store compares the versions of watched keys when it applies that command.

use bytes::Bytes;
use quorate::machine::LogTime;

use crate::protocol::limits::Limits;
use crate::protocol::reply::Reply;
use crate::protocol::reply_format::ReplyFormat;
use crate::protocol::request::Request;
use crate::state::command::{Response, Step};

/// A command that controls a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum TransactionControl {
    Multi,
    Exec,
    Discard,
    /// Aborts the next transaction if any of these keys changes before EXEC.
    Watch(Vec<Bytes>),
    Unwatch,
}

/// The transaction state of a connection.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    /// The queued commands. `None` outside of MULTI.
    open: Option<Queue>,
}

/// The commands queued since MULTI.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Queue {
    pub steps: Vec<Step>,
    /// The source of the reply to each queued command.
    pub queued_replies: Vec<QueuedReply>,
    /// Total size of the commands since MULTI.
    bytes: usize,
    /// Whether a command was rejected, so that EXEC aborts.
    failed: bool,
}

/// The source of the reply to a queued command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum QueuedReply {
    /// A reply that does not depend on the store.
    Known(Reply),
    /// The response to a single step.
    Step(ReplyFormat),
    /// The responses to the given number of steps.
    Steps(usize, ReplyFormat),
}

const EXEC_ABORTED: Reply =
    Reply::fixed("EXECABORT Transaction discarded because of previous errors.");

fn error(text: &'static str) -> Request {
    Request::Ready(Reply::Error(text.into()))
}

impl Transaction {
    /// Returns the number of queued commands, or `None` outside of MULTI.
    pub(crate) fn queued(&self) -> Option<usize> {
        self.open.as_ref().map(|queue| queue.queued_replies.len())
    }

    /// Passes a request of `bytes` bytes through the transaction state. Returns the request to
    /// execute now, which inside MULTI is usually the reply QUEUED.
    pub(crate) fn handle(&mut self, request: Request, bytes: usize, limits: &Limits) -> Request {
        match (&mut self.open, request) {
            (open @ None, Request::TransactionControl(TransactionControl::Multi)) => {
                *open = Some(Queue::default());
                Request::Ready(Reply::OK)
            }
            (None, Request::TransactionControl(TransactionControl::Exec)) => {
                error("ERR EXEC without MULTI")
            }
            (None, Request::TransactionControl(TransactionControl::Discard)) => {
                error("ERR DISCARD without MULTI")
            }
            (None, request) => request,
            (Some(_), Request::TransactionControl(TransactionControl::Multi)) => {
                error("ERR MULTI calls can not be nested")
            }
            (Some(_), Request::TransactionControl(TransactionControl::Watch(_))) => {
                error("ERR WATCH inside MULTI is not allowed")
            }
            (open, Request::TransactionControl(TransactionControl::Discard)) => {
                *open = None;
                Request::TransactionControl(TransactionControl::Unwatch)
            }
            (open, Request::TransactionControl(TransactionControl::Exec)) => {
                let queue = open.take().unwrap_or_default();
                if queue.failed {
                    Request::Abort(EXEC_ABORTED)
                } else {
                    Request::Execute(queue)
                }
            }
            (Some(queue), request) => queue.push(request, bytes, limits),
        }
    }
}

impl Queue {
    /// Queues `request`, and returns the request to execute now, usually the reply QUEUED.
    fn push(&mut self, request: Request, bytes: usize, limits: &Limits) -> Request {
        self.bytes += bytes;
        if self.bytes > limits.request_bytes_max {
            self.failed = true;
            let bytes_max = limits.request_bytes_max;
            let text =
                format!("ERR a transaction takes at most {bytes_max} bytes of commands; split it");
            return Request::Ready(Reply::error(text));
        }
        let queued_reply = match request {
            Request::Query(query, reply_format) => {
                self.steps.push(Step::Query(query));
                QueuedReply::Step(reply_format)
            }
            Request::Step(step) => {
                self.steps.push(step);
                QueuedReply::Step(ReplyFormat::Plain)
            }
            Request::Composed(composed) if composed.absent.is_empty() => {
                let count = composed.steps.len();
                self.steps.extend(composed.steps);
                QueuedReply::Steps(count, composed.reply_format)
            }
            // Only UNWATCH gets here. It has no effect, because EXEC clears the watched keys
            // anyway.
            Request::TransactionControl(_) => QueuedReply::Known(Reply::OK),
            Request::Ready(reply) => QueuedReply::Known(reply),
            Request::Session(words) if words[0].eq_ignore_ascii_case(b"quit") => {
                return Request::Session(words);
            }
            Request::Session(_)
            | Request::Admin(_)
            | Request::Composed(_)
            | Request::ReadModifyWrite(_) => {
                self.failed = true;
                return error("ERR Command not allowed inside a transaction");
            }
            Request::Rejected(reply) => {
                self.failed = true;
                return Request::Ready(reply);
            }
            ended @ (Request::Execute(_) | Request::Abort(_)) => return ended,
        };
        self.queued_replies.push(queued_reply);
        Request::Ready(Reply::Simple("QUEUED"))
    }
}

/// Builds the reply to EXEC, with an element for each queued command.
pub(crate) fn exec_reply(
    queued_replies: Vec<QueuedReply>,
    response: Response,
    time: LogTime,
) -> Reply {
    let Response::Many(responses) = response else {
        return response.into();
    };
    let mut responses = responses.into_iter();
    let replies = queued_replies
        .into_iter()
        .map(|queued_reply| match queued_reply {
            QueuedReply::Known(reply) => reply,
            QueuedReply::Step(reply_format) => {
                reply_format.reply(responses.next().unwrap_or(Response::Nil), time)
            }
            QueuedReply::Steps(count, reply_format) => reply_format.reply(
                Response::Many(responses.by_ref().take(count).collect()),
                time,
            ),
        });
    Reply::Array(replies.collect())
}
