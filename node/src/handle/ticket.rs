//! [`ProposalTicket`] and [`ReadTicket`]: the response channel and the budget permit of a pending request.

use std::fmt;

use consensus_api::{Error, Index};
use replica::{Reply, SessionAnswer, caught};
use tokio::sync::oneshot;

use crate::handle::permit::Permit;

const KEEP_PANICKED: &str = "the caller's `keep` function panicked";

/// The result of a write: its log index and its response.
pub(crate) type WriteResult<A> = Result<(Index, A), Error>;

/// The response channel of one or more commands, and the permit that they hold until their entry is applied.
#[derive(Debug)]
pub(crate) struct ProposalTicket<A> {
    pub(crate) waiter: Waiter<A>,
    pub(crate) permit: Permit,
}

/// The response channel of a proposal.
#[derive(Debug)]
pub(crate) enum Waiter<A> {
    /// Receives the state machine's response to a single command.
    Command(oneshot::Sender<WriteResult<A>>),
    /// Receives the responses to an atomic batch, all at once.
    Batch(Box<BatchResponses<A>>),
    /// Receives the response to a session request.
    Session(SessionWaiter),
}

/// Passes a session response through the client's `keep` function, and sends the result.
pub(crate) struct SessionWaiter(Box<dyn Send + FnOnce(WriteResult<SessionAnswer>)>);

impl SessionWaiter {
    pub(crate) fn new<T: Send + 'static>(
        keep: impl FnOnce(SessionAnswer) -> T + Send + 'static,
    ) -> (Self, oneshot::Receiver<WriteResult<T>>) {
        let (sender, receiver) = oneshot::channel();
        let send = move |written: WriteResult<SessionAnswer>| {
            let result = written.and_then(|(index, response)| {
                caught(|| (index, keep(response))).or(Err(Error::OutcomeUnknown { reason: KEEP_PANICKED }))
            });
            // If the client has stopped waiting, the result is dropped here, which may panic too.
            let _ = caught(|| drop(sender.send(result)));
        };
        (Self(Box::new(send)), receiver)
    }

    fn send(self, written: WriteResult<SessionAnswer>) {
        (self.0)(written);
    }
}

impl fmt::Debug for SessionWaiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionWaiter")
    }
}

impl<A> ProposalTicket<A> {
    /// Delivers a response. The write has taken effect even if the client has stopped waiting. Returns the ticket if it expects more
    /// responses.
    pub(crate) fn respond(self, index: Index, reply: Reply<A>) -> Option<Self> {
        let Self { waiter, permit } = self;
        // The waiter and the entry kind are chosen together, so the reply always has the matching kind.
        match (waiter, reply) {
            (Waiter::Command(waiter), Reply::Answer(response)) => {
                drop(waiter.send(Ok((index, response))));
            }
            (Waiter::Batch(mut batch), Reply::Answer(response)) => {
                batch.responses.push(response);
                if batch.responses.len() < batch.count {
                    return Some(Self { waiter: Waiter::Batch(batch), permit });
                }
                drop(batch.waiter.send(Ok((index, batch.responses))));
            }
            (Waiter::Session(waiter), Reply::Session(response)) => {
                waiter.send(response.map(|response| (index, response)));
            }
            (waiter, _) => debug_assert!(false, "{} got a reply of another kind", waiter.kind()),
        }
        None
    }

    /// Fails the proposal with `error`.
    pub(crate) fn fail(self, error: Error) {
        // Release the budget first, because the client may send its next request at once.
        drop(self.permit);
        self.waiter.fail(error);
    }
}

/// Collects the responses of an atomic batch.
#[derive(Debug)]
pub(crate) struct BatchResponses<A> {
    waiter: oneshot::Sender<WriteResult<Vec<A>>>,
    responses: Vec<A>,
    count: usize,
}

impl<A> Waiter<A> {
    pub(crate) fn of_batch(waiter: oneshot::Sender<WriteResult<Vec<A>>>, count: usize) -> Self {
        Self::Batch(Box::new(BatchResponses { waiter, responses: Vec::with_capacity(count), count }))
    }

    /// Sends `error` to the client.
    pub(crate) fn fail(self, error: Error) {
        match self {
            Self::Command(waiter) => drop(waiter.send(Err(error))),
            Self::Batch(batch) => drop(batch.waiter.send(Err(error))),
            Self::Session(waiter) => waiter.send(Err(error)),
        }
    }

    const fn kind(&self) -> &'static str {
        match self {
            Self::Command(_) => "a command",
            Self::Batch(_) => "a batch",
            Self::Session(_) => "a session",
        }
    }
}

/// A read's closure. It receives the state, or the error that prevents the read.
pub(crate) type ReadFn<S> = Box<dyn FnOnce(Result<&S, Error>) + Send>;

/// A pending read, with its budget permit.
pub(crate) struct ReadTicket<S> {
    pub(crate) read: ReadFn<S>,
    pub(crate) permit: Permit,
}

impl<S> ReadTicket<S> {
    /// Runs the read on `state`, or passes the error to it.
    pub(crate) fn finish(self, state: Result<&S, Error>) {
        drop(self.permit);
        (self.read)(state);
    }
}
