//! [`Request`]: what a handle asks of its node.

use bytes::Bytes;
use consensus_api::{Error, Index, Membership, NodeId, SessionOp, StateMachine};
use tokio::sync::oneshot;

use crate::handle::ticket::{ProposalTicket, ReadTicket, SessionWaiter, Waiter, Written};
use crate::message::admin_request::AdminRequest;
use crate::read_level::ReadLevel;
use crate::reply::SessionAnswer;

/// Rare and large parts are boxed, because every request takes the room of the largest.
pub(crate) enum Request<S: StateMachine> {
    Propose { command: Bytes, ticket: ProposalTicket<S::Response> },
    ProposeBatch { count: u32, commands: Bytes, ticket: ProposalTicket<S::Response> },
    ProposeInSession { op: Box<SessionOp>, command: Bytes, ticket: ProposalTicket<S::Response> },
    Read { level: ReadLevel, ticket: ReadTicket<S> },
    Administer { admin_request: Box<AdminRequest>, answer: oneshot::Sender<Result<(), Error>> },
    Members(oneshot::Sender<Membership>),
    Note(String),
    Fail(String),
    SuggestAddress(NodeId, String),
    Snapshot(oneshot::Sender<Result<Index, Error>>),
    Stop(oneshot::Sender<()>),
}

/// A request, and the receiver of its answer.
pub(crate) type WithAnswer<S, A> = (Request<S>, oneshot::Receiver<Written<A>>);

impl<S: StateMachine> Request<S> {
    /// Proposes a command that takes so many bytes of the budget.
    pub(crate) fn propose(command: Bytes, bytes: usize) -> WithAnswer<S, S::Response> {
        let (answer, receiver) = oneshot::channel();
        let ticket = ProposalTicket { waiter: Waiter::Command(answer), bytes };
        (Self::Propose { command, ticket }, receiver)
    }

    /// Proposes so many commands together, encoded as in an entry.
    pub(crate) fn propose_batch(
        count: u32,
        commands: Bytes,
        bytes: usize,
    ) -> WithAnswer<S, Vec<S::Response>> {
        let (answers, receiver) = oneshot::channel();
        let ticket = ProposalTicket { waiter: Waiter::of_batch(answers, count as usize), bytes };
        (Self::ProposeBatch { count, commands, ticket }, receiver)
    }

    /// Proposes a request of a client's session.
    pub(crate) fn propose_in_session<T: Send + 'static>(
        op: SessionOp,
        command: Bytes,
        bytes: usize,
        keep: impl FnOnce(SessionAnswer) -> T + Send + 'static,
    ) -> WithAnswer<S, T> {
        let (answer, receiver) = SessionWaiter::new(keep);
        let ticket = ProposalTicket { waiter: Waiter::Session(answer), bytes };
        (Self::ProposeInSession { op: Box::new(op), command, ticket }, receiver)
    }

    /// Ends a request that the node has not begun with.
    pub(crate) fn refuse(self, error: Error) {
        match self {
            Self::Propose { ticket, .. }
            | Self::ProposeBatch { ticket, .. }
            | Self::ProposeInSession { ticket, .. } => ticket.fail(error),
            Self::Read { ticket, .. } => ticket.finish(Err(error)),
            Self::Administer { answer, .. } => drop(answer.send(Err(error))),
            Self::Snapshot(answer) => drop(answer.send(Err(error))),
            // The caller sees that its channel is closed.
            Self::Members(_) | Self::Note(_) | Self::Fail(_) | Self::SuggestAddress(..) | Self::Stop(_) => {}
        }
    }
}
