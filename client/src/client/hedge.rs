//! [`hedged`]: sends a request to a second member while the first member has not replied.
//!
//! A frozen member, or a member whose state machine is stuck, gives no sign of its fault. A short
//! timeout would also end the requests that are only slow. So the first attempt continues, and the
//! first success of either attempt counts. Sessions make the duplicate harmless.

use std::pin::{Pin, pin};

use consensus_api::Error;
use futures::future::{Either, select};

/// Returns the first success of two attempts, with the attempt that it comes from. If both fail,
/// returns the error of `first`, unless only `second` may have taken effect.
pub(super) async fn hedged<T>(
    first: Pin<&mut impl Future<Output = Result<T, Error>>>,
    second: impl Future<Output = Result<T, Error>>,
) -> Result<Winner<T>, Error> {
    let (of_first, of_second) = match select(first, pin!(second)).await {
        Either::Left((Ok(reply), _)) => return Ok(Winner::First(reply)),
        Either::Right((Ok(reply), _)) => return Ok(Winner::Second(reply)),
        Either::Left((Err(of_first), second)) => match second.await {
            Ok(reply) => return Ok(Winner::Second(reply)),
            Err(of_second) => (of_first, of_second),
        },
        Either::Right((Err(of_second), first)) => match first.await {
            Ok(reply) => return Ok(Winner::First(reply)),
            Err(of_first) => (of_first, of_second),
        },
    };
    if of_second.may_have_happened() && !of_first.may_have_happened() {
        Err(of_second)
    } else {
        Err(of_first)
    }
}

/// The reply of the attempt that succeeded first.
pub(super) enum Winner<T> {
    First(T),
    Second(T),
}
