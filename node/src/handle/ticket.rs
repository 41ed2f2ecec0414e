//! [`ProposalTicket`] and [`ReadTicket`]: the response channel and the budget permit of a pending request.

use std::fmt;
use std::sync::{Arc, Mutex};

use consensus_api::{Error, Index, StateMachine, Time};
use replica::{Applier, Reply, SessionAnswer, caught};
use tokio::sync::oneshot;

use crate::handle::permit::Permit;
use crate::handle::responder::Responder;
use crate::lock::lock;

const KEEP_PANICKED: &str = "the caller's `keep` function panicked";

/// The result of a write: its log index and its response.
pub(crate) type WriteResult<A> = Result<(Index, A), Error>;

/// The response channel of one or more commands, and the permit that they hold until their entry is applied.
#[derive(Debug)]
pub(crate) struct ProposalTicket<A> {
    pub(crate) waiter: Waiter<A>,
    pub(crate) permit: Permit,
    pub(crate) deadline: Time,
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
    /// Forwards all responses of an entry to tickets that the driver may fail meanwhile.
    Shared(Arc<Mutex<Responder<A>>>),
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
        let Self { waiter, permit, deadline } = self;
        // The waiter and the entry kind are chosen together, so the reply always has the matching kind.
        match (waiter, reply) {
            (Waiter::Command(waiter), Reply::Answer(response)) => {
                drop(waiter.send(Ok((index, response))));
            }
            (Waiter::Batch(mut batch), Reply::Answer(response)) => {
                batch.responses.push(response);
                if batch.responses.len() < batch.count {
                    return Some(Self { waiter: Waiter::Batch(batch), permit, deadline });
                }
                drop(batch.waiter.send(Ok((index, batch.responses))));
            }
            (Waiter::Session(waiter), Reply::Session(response)) => {
                waiter.send(response.map(|response| (index, response)));
            }
            (Waiter::Shared(responder), reply) => {
                lock(&responder).respond(reply);
                return Some(Self { waiter: Waiter::Shared(responder), permit, deadline });
            }
            (waiter, _) => debug_assert!(false, "{} got a reply of another kind", waiter.kind()),
        }
        None
    }

    /// Returns the number of responses that this ticket still expects.
    pub(crate) fn responses_left(&self) -> u32 {
        if let Waiter::Batch(batch) = &self.waiter { (batch.count - batch.responses.len()) as u32 } else { 1 }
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
            // The clients see that their channels are closed.
            Self::Shared(_) => {}
        }
    }

    const fn kind(&self) -> &'static str {
        match self {
            Self::Command(_) => "a command",
            Self::Batch(_) => "a batch",
            Self::Session(_) => "a session",
            Self::Shared(_) => "an entry",
        }
    }
}

/// The work of a read. Each variant also receives the error that prevents the read.
pub(crate) enum ReadFn<S> {
    /// Reads the state machine.
    State(Box<ReadState<S>>),
    /// Reads or updates the applier.
    Applier(Box<ReadApplier<S>>),
    /// Receives the applied index.
    Barrier(oneshot::Sender<Result<Index, Error>>),
}

type ReadState<S> = dyn FnOnce(Result<&S, Error>) + Send;
type ReadApplier<S> = dyn FnOnce(Result<&mut Applier<S>, Error>) + Send;

impl<S> ReadFn<S> {
    /// Returns a read that runs `read` on the applier, and the receiver of its result.
    pub(crate) fn on_applier<A: Send + 'static>(
        read: impl FnOnce(&mut Applier<S>) -> A + Send + 'static,
    ) -> (Self, oneshot::Receiver<Result<A, Error>>) {
        let (sender, receiver) = oneshot::channel();
        (Self::Applier(Box::new(move |applier| drop(sender.send(applier.map(read))))), receiver)
    }

    pub(crate) fn fail(self, error: Error) {
        match self {
            Self::State(read) => read(Err(error)),
            Self::Applier(read) => read(Err(error)),
            Self::Barrier(sender) => drop(sender.send(Err(error))),
        }
    }
}

/// A pending read, with its budget permit and its deadline.
pub(crate) struct ReadTicket<S> {
    pub(crate) read: ReadFn<S>,
    pub(crate) permit: Permit,
    pub(crate) deadline: Time,
}

impl<S> ReadTicket<S> {
    /// Runs the read on the thread of the state machine.
    pub(crate) fn run(self, applier: &mut Applier<S>)
    where
        S: StateMachine,
    {
        drop(self.permit);
        match self.read {
            ReadFn::State(read) => read(Ok(applier.machine())),
            ReadFn::Applier(read) => read(Ok(applier)),
            ReadFn::Barrier(sender) => drop(sender.send(Ok(applier.applied()))),
        }
    }

    /// Runs a [`ReadFn::State`] on `state`.
    pub(crate) fn run_on(self, state: &S) {
        drop(self.permit);
        if let ReadFn::State(read) = self.read {
            read(Ok(state));
        }
    }

    /// Completes a [`ReadFn::Barrier`].
    pub(crate) fn pass_barrier(self, applied: Index) {
        drop(self.permit);
        if let ReadFn::Barrier(sender) = self.read {
            let _ = sender.send(Ok(applied));
        }
    }

    pub(crate) fn fail(self, error: Error) {
        drop(self.permit);
        self.read.fail(error);
    }
}
