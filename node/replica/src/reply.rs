//! [`Reply`]: the response to an applied command, with and without its type.

use std::any::Any;

use bytes::Bytes;
use quorate_consensus_api::{Error, SessionId};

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
        self.try_take()
            .expect("a response is taken once, with the type of its state machine")
    }

    /// Returns the response, if it has the type `A` and has not been taken.
    pub(crate) fn peek<A: 'static>(&self) -> Option<&A> {
        (self as &dyn Any).downcast_ref().and_then(Option::as_ref)
    }

    /// Takes the response, if it has the type `A`.
    #[inline]
    pub(crate) fn try_take<A: 'static>(&mut self) -> Option<A> {
        (self as &mut dyn Any).downcast_mut().and_then(Option::take)
    }
}

/// A reply that borrows its response. For a command with an idempotency key, that response is a
/// [`KeyedReply`].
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

/// The response to a command with an idempotency key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeyedReply {
    /// The command was applied now. Holds the response, unless that cannot be encoded.
    Applied(Option<Bytes>),
    /// The command was applied earlier. Holds the response, if it is cached.
    Replayed(Option<Bytes>),
    /// Another command was applied with the key.
    KeyReused,
    /// The key is new, and has no room.
    TooManyKeys,
    /// The state cannot have keys, for this reason.
    Refused(&'static str),
}

impl KeyedReply {
    /// Converts this reply for the callers of [`Applier`](crate::Applier), whose [`Reply`] has no
    /// variant for keys.
    pub(crate) fn into_session_answer(self) -> Result<SessionAnswer, Error> {
        let reason = match self {
            Self::Applied(response) | Self::Replayed(response) => {
                return Ok(response.map_or(SessionAnswer::CarriedOut, SessionAnswer::Answered));
            }
            Self::KeyReused => "the idempotency key belongs to another command",
            Self::TooManyKeys => "there is no room for another idempotency key",
            Self::Refused(reason) => reason,
        };
        Err(Error::Refused {
            reason: reason.to_owned(),
        })
    }
}
