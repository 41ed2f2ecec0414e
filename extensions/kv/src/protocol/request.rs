//! [`Request`]: a parsed Redis command.

use bytes::Bytes;

use crate::protocol::admin_request::AdminRequest;
use crate::protocol::read_modify_write::ReadModifyWrite;
use crate::protocol::reply::Reply;
use crate::protocol::reply_format::ReplyFormat;
use crate::protocol::transaction::{Queue, TransactionControl};
use crate::state::command::{Command, Query, Step};

/// The action that the server takes for a client's command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Request {
    /// The reply is known already.
    Ready(Reply),
    /// A read of the store, and the format of its reply.
    Query(Query, ReplyFormat),
    /// A single write.
    Step(Step),
    /// Several steps that are applied atomically.
    Composed(Composed),
    /// A write that depends on a prior read.
    ReadModifyWrite(ReadModifyWrite),
    /// A command about the connection or the node, which
    /// [`Session`](crate::server::session::Session) executes.
    Session(Vec<Bytes>),
    /// An ADMIN command.
    Admin(AdminRequest),
    /// MULTI, EXEC, DISCARD, WATCH or UNWATCH.
    TransactionControl(TransactionControl),
    /// EXEC of the queued commands.
    Execute(Queue),
    /// EXEC of a transaction in which a command was rejected, with the error reply.
    Abort(Reply),
    /// An unknown, malformed or forbidden command, with the error reply. Inside MULTI, a rejection
    /// fails the transaction.
    Rejected(Reply),
}

/// A Redis command that has no [`Step`] of its own, expressed as a transaction of steps.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Composed {
    /// Keys that must not exist. If any of them exists, no step is applied.
    pub absent: Vec<Bytes>,
    pub steps: Vec<Step>,
    pub reply_format: ReplyFormat,
}

impl From<Composed> for Command {
    fn from(composed: Composed) -> Self {
        let watched = composed.absent.into_iter().map(|key| (key, None)).collect();
        Self::Transaction {
            watched,
            steps: composed.steps,
        }
    }
}
