//! [`hedged`]: sends a command to a second member while the first member has not replied.
//!
//! A frozen member, or a member whose state machine is stuck, gives no sign of its fault. A short
//! timeout would also end the requests that are only slow. So the first attempt continues, and the
//! first success of either attempt counts. Sessions make the duplicate harmless.

use std::pin::{Pin, pin};

use futures::future::{Either, select};
use quorate_consensus_api::Error;
use quorate_node::SessionAnswer;

use crate::protocol::message::{Reply, Request};

/// A larger command may be slow because of its size, and a duplicate would halve its bandwidth.
const COMMAND_BYTES_MAX: usize = 64 * 1024;

/// Returns whether a duplicate of `request` is cheap. A query would run twice.
pub(super) fn is_allowed(request: &Request) -> bool {
    matches!(request, Request::Session { command, .. } if command.len() <= COMMAND_BYTES_MAX)
}

/// Returns the first success of two attempts, with the attempt that it comes from. If both fail,
/// returns the error of `first`, unless only `second` may have taken effect.
pub(super) async fn hedged(
    first: Pin<&mut impl Future<Output = Result<Reply, Error>>>,
    second: impl Future<Output = Result<Reply, Error>>,
) -> Result<Winner, Error> {
    let (of_first, of_second) = match select(first, pin!(second)).await {
        Either::Left((Ok(reply), _)) if is_complete(&reply) => return Ok(Winner::First(reply)),
        Either::Right((Ok(reply), _)) if is_complete(&reply) => return Ok(Winner::Second(reply)),
        Either::Left((of_first, second)) => (of_first, second.await),
        Either::Right((of_second, first)) => (first.await, of_second),
    };
    match (of_first, of_second) {
        (Ok(reply), _) if is_complete(&reply) => Ok(Winner::First(reply)),
        (_, Ok(reply)) => Ok(Winner::Second(reply)),
        (Ok(reply), Err(_)) => Ok(Winner::First(reply)),
        (Err(first @ Error::OutcomeUnknown { .. }), Err(_)) => Err(first),
        (Err(_), Err(second @ Error::OutcomeUnknown { .. })) => Err(second),
        (Err(first), Err(_)) => Err(first),
    }
}

/// Returns `false` if `reply` lacks the response, which the other attempt may still bring: a
/// response that is too large for the session's cache goes only to the attempt that was applied.
const fn is_complete(reply: &Reply) -> bool {
    !matches!(reply, Reply::Session(_, SessionAnswer::CarriedOut))
}

/// The reply of the attempt that succeeded first.
pub(super) enum Winner {
    First(Reply),
    Second(Reply),
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use quorate_consensus_api::Index;

    use super::*;

    async fn answer_after(seconds: u64, answer: SessionAnswer) -> Result<Reply, Error> {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        Ok(Reply::Session(Index(1), answer))
    }

    #[tokio::test]
    async fn expired_session_does_not_hide_unknown_outcome() {
        let session = quorate_consensus_api::SessionId::default();
        let first = pin!(async { Err(Error::SessionExpired { session }) });
        let ended = hedged(first, async { Err(Error::outcome_unknown("")) }).await;
        assert!(matches!(ended, Err(Error::OutcomeUnknown { .. })));
    }

    #[tokio::test(start_paused = true)]
    async fn reply_without_response_waits_for_other_attempt() {
        let first = pin!(answer_after(2, SessionAnswer::Answered(Bytes::new())));
        let winner = hedged(first, answer_after(1, SessionAnswer::CarriedOut)).await;
        assert!(matches!(winner, Ok(Winner::First(_))));
    }
}
