//! [`Servable`]: the bounds of a state machine that a program serves.

use std::fmt::Debug;

use quorate::Queryable;
use quorate::machine::SerdePayload;

/// A state machine with queries, whose types convert to and from JSON.
///
/// You do not need to implement this trait. Implement [`Queryable`], or `DiskQueryable` for a state
/// on disk, and derive `Debug` for the command and the response.
pub trait Servable:
    Queryable<
        Command: SerdePayload + Debug,
        Response: SerdePayload + Debug,
        Query: SerdePayload,
        Answer: SerdePayload,
    >
{
}

impl<S> Servable for S where
    S: Queryable<
            Command: SerdePayload + Debug,
            Response: SerdePayload + Debug,
            Query: SerdePayload,
            Answer: SerdePayload,
        >
{
}
