//! [`ProposalTicket`] and [`ReadTicket`]: the response channel and the budget permit of a pending
//! request.
//!
//! A ticket accompanies its request through the replica, which returns the ticket with the result.
//! The tickets do not name the state machine's types, so that the driver is compiled once.

use std::any::Any;
use std::sync::{Arc, Mutex};

use quorate_consensus_api::{Error, Index, Time};
use quorate_lock::lock;
use quorate_replica::internal::{AnyApplier, AnyReply, AnyResponse, Stage, caught};
use quorate_replica::{Reply, SessionAnswer};
use tokio::sync::oneshot;

use crate::handle::completion::{Completion, Response};
use crate::handle::permit::Permit;
use crate::handle::responder::Responder;
use crate::metrics::Timeline;

/// Reason for an unknown outcome: the function that maps a session response has panicked.
const KEEP_PANICKED: &str = "the caller's `keep` function panicked";

/// The result of a write: its log index and its response.
type WriteResult<A> = Result<(Index, A), Error>;

/// The result of a write, on its way to the caller.
pub(crate) type WriteResponse<A> = Response<(Index, A)>;

/// The response channel of one or more commands, and the permit that they hold until their entry is
/// applied.
pub(crate) struct ProposalTicket {
    pub(crate) waiter: Waiter,
    pub(crate) permit: Permit,
    pub(crate) deadline: Time,
    /// `None` for quorate's own requests, which are not measured.
    pub(crate) timeline: Option<Timeline>,
}

/// The response channel of a proposal.
pub(crate) enum Waiter {
    /// Receives the state machine's responses to a single command or to an atomic batch.
    Commands(Box<dyn ResponseSender>),
    /// Receives the response to a session request.
    Session(SessionWaiter),
    /// Forwards all responses of an entry to tickets that the driver may fail meanwhile.
    Shared(Arc<Mutex<Responder>>),
}

/// Passes a session response through the client's `keep` function, and sends the result.
pub(crate) struct SessionWaiter(Box<SendAnswer>);

type SendAnswer = dyn FnOnce(WriteResult<SessionAnswer>, Completion<'_>) + Send;

impl SessionWaiter {
    pub(crate) fn new<T: Send + 'static>(
        keep: impl FnOnce(SessionAnswer) -> T + Send + 'static,
    ) -> (Self, oneshot::Receiver<WriteResponse<T>>) {
        let (sender, receiver) = oneshot::channel();
        let send = move |written: WriteResult<SessionAnswer>, completion: Completion<'_>| {
            let result = written.and_then(|(index, response)| {
                caught(|| (index, keep(response))).or(Err(Error::outcome_unknown(KEEP_PANICKED)))
            });
            // If the client has stopped waiting, the result is dropped here, which may panic too.
            let _ = caught(|| drop(sender.send(completion.with(result))));
        };
        (Self(Box::new(send)), receiver)
    }

    fn send(self, written: WriteResult<SessionAnswer>, completion: Completion<'_>) {
        (self.0)(written, completion);
    }
}

impl ProposalTicket {
    /// Returns the ticket of a request that is measured from `started`, if that is set.
    pub(crate) fn new(
        waiter: Waiter,
        permit: Permit,
        deadline: Time,
        started: Option<Time>,
    ) -> Self {
        Self {
            waiter,
            permit,
            deadline,
            timeline: started.map(Timeline::new),
        }
    }

    /// Records that the proposals of `tickets` enter `stage`.
    pub(crate) fn enter(tickets: &mut [Self], stage: Stage, now: Time) {
        for timeline in tickets.iter_mut().flat_map(|ticket| &mut ticket.timeline) {
            timeline.enter(stage, now);
        }
    }

    /// Delivers a response. The write has taken effect even if the client has stopped waiting.
    /// Returns the ticket if it expects more responses.
    pub(crate) fn respond(
        self,
        index: Index,
        reply: AnyReply<'_>,
        completion: Completion<'_>,
    ) -> Option<Self> {
        let Self {
            waiter,
            permit,
            deadline,
            timeline,
        } = self;
        let completion = completion.of(timeline);
        // The waiter and the entry kind are chosen together, so the reply always has the matching
        // kind.
        match (waiter, reply) {
            (Waiter::Commands(sender), Reply::Answer(response)) => {
                let sender = sender.respond(index, response, completion)?;
                return Some(Self {
                    waiter: Waiter::Commands(sender),
                    permit,
                    deadline,
                    timeline,
                });
            }
            (Waiter::Session(waiter), Reply::Session(response)) => {
                waiter.send(response.map(|response| (index, response)), completion);
            }
            (Waiter::Shared(responder), reply) => {
                lock(&responder).respond(reply);
                return Some(Self {
                    waiter: Waiter::Shared(responder),
                    permit,
                    deadline,
                    timeline,
                });
            }
            _ => debug_assert!(false, "a proposal got a reply of another kind"),
        }
        None
    }

    /// Returns the number of responses that this ticket still expects.
    pub(crate) fn responses_left(&self) -> u32 {
        match &self.waiter {
            Waiter::Commands(sender) => sender.responses_left(),
            Waiter::Session(_) | Waiter::Shared(_) => 1,
        }
    }

    /// Fails the proposal with `error`.
    pub(crate) fn fail(self, error: Error, completion: Completion<'_>) {
        // Release the budget first, because the client may send its next request at once.
        drop(self.permit);
        self.waiter.fail(error, completion.of(self.timeline));
    }
}

/// The response channel of one or more commands of any state machine.
pub(crate) trait ResponseSender: Send {
    /// Delivers the next response. Returns the sender if it expects more responses.
    fn respond(
        self: Box<Self>,
        index: Index,
        response: &mut dyn AnyResponse,
        completion: Completion<'_>,
    ) -> Option<Box<dyn ResponseSender>>;

    /// Returns the number of responses that the sender still expects.
    fn responses_left(&self) -> u32;

    fn fail(self: Box<Self>, error: Error, completion: Completion<'_>);
}

impl<A: Send + 'static> ResponseSender for oneshot::Sender<WriteResponse<A>> {
    fn respond(
        self: Box<Self>,
        index: Index,
        response: &mut dyn AnyResponse,
        completion: Completion<'_>,
    ) -> Option<Box<dyn ResponseSender>> {
        drop(self.send(completion.with(Ok((index, response.take())))));
        None
    }

    fn responses_left(&self) -> u32 {
        1
    }

    fn fail(self: Box<Self>, error: Error, completion: Completion<'_>) {
        drop(self.send(completion.with(Err(error))));
    }
}

/// Collects the responses of an atomic batch, and sends them all at once.
struct BatchResponses<A> {
    sender: oneshot::Sender<WriteResponse<Vec<A>>>,
    responses: Vec<A>,
    count: usize,
}

impl<A: Send + 'static> ResponseSender for BatchResponses<A> {
    fn respond(
        mut self: Box<Self>,
        index: Index,
        response: &mut dyn AnyResponse,
        completion: Completion<'_>,
    ) -> Option<Box<dyn ResponseSender>> {
        self.responses.push(response.take());
        if self.responses.len() < self.count {
            return Some(self);
        }
        drop(
            self.sender
                .send(completion.with(Ok((index, self.responses)))),
        );
        None
    }

    fn responses_left(&self) -> u32 {
        (self.count - self.responses.len()) as u32
    }

    fn fail(self: Box<Self>, error: Error, completion: Completion<'_>) {
        drop(self.sender.send(completion.with(Err(error))));
    }
}

impl Waiter {
    pub(crate) fn of_batch<A: Send + 'static>(
        sender: oneshot::Sender<WriteResponse<Vec<A>>>,
        count: usize,
    ) -> Self {
        Self::Commands(Box::new(BatchResponses {
            sender,
            responses: Vec::with_capacity(count),
            count,
        }))
    }

    /// Sends `error` to the client.
    pub(crate) fn fail(self, error: Error, completion: Completion<'_>) {
        match self {
            Self::Commands(sender) => sender.fail(error, completion),
            Self::Session(waiter) => waiter.send(Err(error), completion),
            // The clients see that their channels are closed.
            Self::Shared(_) => {}
        }
    }
}

/// The work of a read. Each variant also receives the error that prevents the read.
pub(crate) enum ReadFn {
    /// Reads the state machine.
    State(Box<ReadState>),
    /// Reads or updates the applier.
    Applier(Box<ReadApplier>),
    /// Receives the applied index.
    Barrier(oneshot::Sender<Response<Index>>),
}

type ReadState = dyn FnOnce(Result<&dyn Any, Error>, Completion<'_>) + Send;
type ReadApplier = dyn FnOnce(Result<&mut AnyApplier, Error>, Completion<'_>) + Send;

impl ReadFn {
    /// Returns a read that runs `read` on the applier, and the receiver of its result.
    pub(crate) fn on_applier<A: Send + 'static>(
        read: impl FnOnce(&mut AnyApplier) -> A + Send + 'static,
    ) -> (Self, oneshot::Receiver<Response<A>>) {
        let (sender, receiver) = oneshot::channel();
        let read = Self::Applier(Box::new(move |applier, completion| {
            drop(sender.send(completion.with(applier.map(read))));
        }));
        (read, receiver)
    }

    pub(crate) fn fail(self, error: Error, completion: Completion<'_>) {
        match self {
            Self::State(read) => read(Err(error), completion),
            Self::Applier(read) => read(Err(error), completion),
            Self::Barrier(sender) => drop(sender.send(completion.with(Err(error)))),
        }
    }
}

/// A pending read, with its budget permit and its deadline.
pub(crate) struct ReadTicket {
    pub(crate) read: ReadFn,
    pub(crate) permit: Permit,
    pub(crate) deadline: Time,
    /// `None` for quorate's own requests, which are not measured.
    pub(crate) timeline: Option<Timeline>,
}

impl ReadTicket {
    /// Returns the ticket of a request that is measured from `started`, if that is set.
    pub(crate) fn new(read: ReadFn, permit: Permit, deadline: Time, started: Option<Time>) -> Self {
        Self {
            read,
            permit,
            deadline,
            timeline: started.map(Timeline::new),
        }
    }

    /// Returns whether the read is quorate's own request.
    pub(crate) const fn is_internal(&self) -> bool {
        self.timeline.is_none()
    }

    /// Records that the reads of `tickets` enter `stage`.
    pub(crate) fn enter(tickets: &mut [Self], stage: Stage, now: Time) {
        for timeline in tickets.iter_mut().flat_map(|ticket| &mut ticket.timeline) {
            timeline.enter(stage, now);
        }
    }

    /// Runs the read on the thread of the state machine.
    pub(crate) fn run(self, applier: &mut AnyApplier, completion: Completion<'_>) {
        drop(self.permit);
        let completion = completion.of(self.timeline);
        match self.read {
            ReadFn::State(read) => read(Ok(applier.machine()), completion),
            ReadFn::Applier(read) => read(Ok(applier), completion),
            ReadFn::Barrier(sender) => drop(sender.send(completion.with(Ok(applier.applied())))),
        }
    }

    /// Runs a [`ReadFn::State`] on `state`.
    pub(crate) fn run_on(self, state: &dyn Any, completion: Completion<'_>) {
        drop(self.permit);
        if let ReadFn::State(read) = self.read {
            read(Ok(state), completion.of(self.timeline));
        }
    }

    /// Completes a [`ReadFn::Barrier`].
    pub(crate) fn pass_barrier(self, applied: Index, completion: Completion<'_>) {
        drop(self.permit);
        if let ReadFn::Barrier(sender) = self.read {
            drop(sender.send(completion.of(self.timeline).with(Ok(applied))));
        }
    }

    pub(crate) fn fail(self, error: Error, completion: Completion<'_>) {
        drop(self.permit);
        self.read.fail(error, completion.of(self.timeline));
    }
}
