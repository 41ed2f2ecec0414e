//! [`Reply`]: the response to an applied command, with and without its type.
//!
//! A *session* numbers a client's commands, so that a retry is not applied again.

use std::any::Any;

use bytes::Bytes;
use consensus_api::{Error, SessionId};

/// The response to an applied command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply<A> {
    /// The state machine's response to a command outside a session.
    Answer(A),
    /// The result of a session request.
    Session(Result<SessionAnswer, Error>),
}

/// A response of any type, which can be taken once. It is an `Option`, so that a response on the
/// stack reaches its client without an allocation.
pub trait AnyResponse: Any + Send {
    /// Moves the response to the heap.
    fn take_boxed(&mut self) -> Box<dyn AnyResponse>;
}

impl<A: Send + 'static> AnyResponse for Option<A> {
    fn take_boxed(&mut self) -> Box<dyn AnyResponse> {
        Box::new(self.take())
    }
}

impl dyn AnyResponse {
    /// Takes the response.
    ///
    /// # Panics
    /// If `A` is not the response type of the applier's state machine, or at the second call.
    #[inline]
    pub fn take<A: 'static>(&mut self) -> A {
        let response = (self as &mut dyn Any).downcast_mut().and_then(Option::take);
        response.expect("a response is taken once, with the type of its state machine")
    }
}

/// A reply that borrows its response.
pub type AnyReply<'a> = Reply<&'a mut dyn AnyResponse>;

/// A reply that owns its response, for example until a transaction is committed.
pub(crate) type BoxedReply = Reply<Box<dyn AnyResponse>>;

impl AnyReply<'_> {
    pub(crate) fn into_boxed(self) -> BoxedReply {
        match self {
            Self::Answer(response) => Reply::Answer(response.take_boxed()),
            Self::Session(result) => Reply::Session(result),
        }
    }
}

impl BoxedReply {
    /// Passes the reply to `receive`.
    #[doc(hidden)]
    pub fn lend<T>(self, receive: impl FnOnce(AnyReply<'_>) -> T) -> T {
        match self {
            Self::Answer(mut response) => receive(Reply::Answer(&mut *response)),
            Self::Session(result) => receive(Reply::Session(result)),
        }
    }
}

/// The receiver of an entry's replies. The default drops the replies without a dynamic call, for
/// an entry that another node has proposed.
#[derive(Default)]
pub struct ReplySink<'a>(Option<&'a mut dyn FnMut(AnyReply<'_>)>);

impl<'a> ReplySink<'a> {
    /// Returns a sink that passes each reply to `receive`.
    pub const fn new(receive: &'a mut dyn FnMut(AnyReply<'_>)) -> Self {
        Self(Some(receive))
    }

    #[inline]
    pub(crate) fn send(&mut self, reply: AnyReply<'_>) {
        if let Some(receive) = &mut self.0 {
            receive(reply);
        }
    }
}

/// The response to a session request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SessionAnswer {
    /// A session was opened.
    Opened(SessionId),
    /// The command was applied, now or earlier. Holds the state machine's encoded response, which
    /// is the same for every retry.
    Answered(Bytes),
    /// The command was applied exactly once, but its response is unavailable: it could not be
    /// encoded, or was too large to cache.
    CarriedOut,
    /// The session is closed.
    Closed,
}
