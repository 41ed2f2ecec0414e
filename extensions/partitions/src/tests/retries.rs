//! Retries on a host: an error never denies the effect of an earlier attempt.

use std::future::ready;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use consensus_api::internal::RetrySafety;

use super::world::TestEngine::Raft;
use super::world::{ClusterSpec, World};
use crate::Error;

#[test]
fn import_step_with_lost_response_has_unknown_outcome() {
    let mut world = World::filled(Raft, 1, ClusterSpec::quiet(3));
    let outcome = world.on(1, async |actor| {
        let is_first = AtomicBool::new(true);
        let attempt = |_| {
            let error = if is_first.swap(false, Relaxed) {
                Error::unknown("the response was lost")
            } else {
                Error::unavailable("no leader")
            };
            ready(Err::<(), _>(error))
        };
        actor
            .partitions
            .router()
            .retry(RetrySafety::Idempotent, attempt)
            .await
    });
    assert_eq!(outcome, Err(Error::unknown("no leader")));
}

#[test]
fn operation_refused_after_lost_response_has_unknown_outcome() {
    let mut world = World::filled(Raft, 1, ClusterSpec::quiet(3));
    let outcome = world.on(1, async |actor| {
        let mut attempts = actor.partitions.context().attempts(RetrySafety::Idempotent);
        assert_eq!(
            attempts
                .succeeded_or_wait(Err(Error::unknown("the response was lost")))
                .await,
            Ok(false)
        );
        attempts
            .succeeded_or_wait(Err(Error::refused("no such host")))
            .await
    });
    assert_eq!(outcome, Err(Error::unknown("no such host")));
}
