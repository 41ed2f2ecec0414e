//! Where answers go: [`ProposalTicket`] and [`ReadTicket`].

use std::fmt;

use consensus_api::{Error, Index};
use tokio::sync::oneshot;

use crate::handle::share::Share;
use replica::caught;
use replica::{Reply, SessionAnswer};

const KEEP_PANICKED: &str = "the caller panicked over the answer";

/// The result of a write: its index and its answer.
pub(crate) type Written<A> = Result<(Index, A), Error>;

/// Where the answers to one or several commands go, and what the commands take of the node's budget until their entry is applied.
#[derive(Debug)]
pub(crate) struct ProposalTicket<A> {
    pub(crate) waiter: Waiter<A>,
    pub(crate) share: Share,
}

/// The channel for an answer.
#[derive(Debug)]
pub(crate) enum Waiter<A> {
    /// For the state machine's answer.
    Command(oneshot::Sender<Written<A>>),
    /// For the answers to several commands, all at once.
    Batch(Box<BatchAnswers<A>>),
    /// For a session's answer.
    Session(SessionWaiter),
}

/// Sends what its client keeps of a session's answer.
pub(crate) struct SessionWaiter(Box<dyn Send + FnOnce(Written<SessionAnswer>)>);

impl SessionWaiter {
    pub(crate) fn new<T: Send + 'static>(
        keep: impl FnOnce(SessionAnswer) -> T + Send + 'static,
    ) -> (Self, oneshot::Receiver<Written<T>>) {
        let (sender, receiver) = oneshot::channel();
        let send = move |written: Written<SessionAnswer>| {
            let kept = written.and_then(|(index, answer)| {
                caught(|| (index, keep(answer))).or(Err(Error::OutcomeUnknown { reason: KEEP_PANICKED }))
            });
            // If the client is gone, what it kept is dropped here, and may panic as well.
            let _ = caught(|| drop(sender.send(kept)));
        };
        (Self(Box::new(send)), receiver)
    }

    fn send(self, written: Written<SessionAnswer>) {
        (self.0)(written);
    }
}

impl fmt::Debug for SessionWaiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionWaiter")
    }
}

impl<A> ProposalTicket<A> {
    /// Sends an answer. The client may be gone: the write counts all the same. A ticket that waits for more answers is returned.
    pub(crate) fn answer(self, index: Index, reply: Reply<A>) -> Option<Self> {
        let Self { waiter, share } = self;
        // The waiter and the kind of the entry are chosen together, so each gets a reply of its own kind.
        match (waiter, reply) {
            (Waiter::Command(waiter), Reply::Answer(answer)) => {
                drop(waiter.send(Ok((index, answer))));
            }
            (Waiter::Batch(mut gathering), Reply::Answer(answer)) => {
                gathering.answers.push(answer);
                if gathering.answers.len() < gathering.count {
                    return Some(Self { waiter: Waiter::Batch(gathering), share });
                }
                drop(gathering.waiter.send(Ok((index, gathering.answers))));
            }
            (Waiter::Session(waiter), Reply::Session(answer)) => {
                waiter.send(answer.map(|answer| (index, answer)));
            }
            (waiter, _) => debug_assert!(false, "{} got another's reply", waiter.kind()),
        }
        None
    }

    /// Ends without an answer.
    pub(crate) fn fail(self, error: Error) {
        // First, because the client may send its next request at once.
        drop(self.share);
        self.waiter.fail(error);
    }
}

/// The answers of a batch, as they come.
#[derive(Debug)]
pub(crate) struct BatchAnswers<A> {
    waiter: oneshot::Sender<Written<Vec<A>>>,
    answers: Vec<A>,
    count: usize,
}

impl<A> Waiter<A> {
    pub(crate) fn of_batch(waiter: oneshot::Sender<Written<Vec<A>>>, count: usize) -> Self {
        Self::Batch(Box::new(BatchAnswers { waiter, answers: Vec::with_capacity(count), count }))
    }

    /// Ends without an answer.
    pub(crate) fn fail(self, error: Error) {
        match self {
            Self::Command(waiter) => drop(waiter.send(Err(error))),
            Self::Batch(gathering) => drop(gathering.waiter.send(Err(error))),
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

/// What a read does with the state, or with the error if there is none.
pub(crate) type ReadFn<S> = Box<dyn FnOnce(Result<&S, Error>) + Send>;

/// A read that waits for its turn.
pub(crate) struct ReadTicket<S> {
    pub(crate) read: ReadFn<S>,
    pub(crate) share: Share,
}

impl<S> ReadTicket<S> {
    /// Runs the read on this state, or reports why that is not possible.
    pub(crate) fn finish(self, state: Result<&S, Error>) {
        drop(self.share);
        (self.read)(state);
    }
}
