//! [`Request`]: what a handle asks of its node.

use bytes::Bytes;
use consensus_api::{Error, Index, Membership, NodeId, SessionOp, StateMachine};
use tokio::sync::oneshot;

use crate::handle::ticket::{ReadFn, SessionWaiter, Waiter, Written};
use replica::AdminRequest;
use replica::ReadLevel;
use replica::SessionAnswer;

/// Rare and large parts are boxed, because every request takes the room of the largest. `bytes` is what it has taken of the budget.
pub(crate) enum Request<S: StateMachine> {
    Propose { command: Bytes, waiter: Waiter<S::Response>, bytes: usize },
    ProposeBatch { count: u32, commands: Bytes, waiter: Waiter<S::Response>, bytes: usize },
    ProposeInSession { op: Box<SessionOp>, command: Bytes, waiter: Waiter<S::Response>, bytes: usize },
    Read { level: ReadLevel, read: ReadFn<S>, bytes: usize },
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
        (Self::Propose { command, waiter: Waiter::Command(answer), bytes }, receiver)
    }

    /// Proposes so many commands together, encoded as in an entry.
    pub(crate) fn propose_batch(
        count: u32,
        commands: Bytes,
        bytes: usize,
    ) -> WithAnswer<S, Vec<S::Response>> {
        let (answers, receiver) = oneshot::channel();
        (
            Self::ProposeBatch { count, commands, waiter: Waiter::of_batch(answers, count as usize), bytes },
            receiver,
        )
    }

    /// Proposes a request of a client's session.
    pub(crate) fn propose_in_session<T: Send + 'static>(
        op: SessionOp,
        command: Bytes,
        bytes: usize,
        keep: impl FnOnce(SessionAnswer) -> T + Send + 'static,
    ) -> WithAnswer<S, T> {
        let (answer, receiver) = SessionWaiter::new(keep);
        (
            Self::ProposeInSession { op: Box::new(op), command, waiter: Waiter::Session(answer), bytes },
            receiver,
        )
    }

    /// What it has taken of the budget.
    pub(crate) const fn bytes(&self) -> usize {
        match self {
            Self::Propose { bytes, .. }
            | Self::ProposeBatch { bytes, .. }
            | Self::ProposeInSession { bytes, .. }
            | Self::Read { bytes, .. } => *bytes,
            _ => 0,
        }
    }

    /// Ends a request that the node has not begun with.
    pub(crate) fn refuse(self, error: Error) {
        match self {
            Self::Propose { waiter, .. }
            | Self::ProposeBatch { waiter, .. }
            | Self::ProposeInSession { waiter, .. } => waiter.fail(error),
            Self::Read { read, .. } => read(Err(error)),
            Self::Administer { answer, .. } => drop(answer.send(Err(error))),
            Self::Snapshot(answer) => drop(answer.send(Err(error))),
            // The caller sees that its channel is closed.
            Self::Members(_) | Self::Note(_) | Self::Fail(_) | Self::SuggestAddress(..) | Self::Stop(_) => {}
        }
    }
}
