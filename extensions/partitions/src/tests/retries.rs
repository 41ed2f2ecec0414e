//! Retries on a host: an error never denies the effect of an earlier attempt, and names the
//! cause that a replica has reported.

use std::future::ready;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quorate_retry::RetrySafety;

use super::table::Append;
use super::world::TestEngine::Raft;
use super::world::{ClusterSpec, SECOND, World};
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

/// Returns four hosts, of which hosts 1 to 3 have the only partition, and full disks.
pub(super) fn world_with_full_disks() -> World {
    let mut world = World::filled(Raft, 1, ClusterSpec::quiet(4));
    world.sim.run_for(5 * SECOND);
    // The logs still have room in their preallocated files, and free more by compacting.
    for _ in 0..1000 {
        for host in 1..=3 {
            assert!(world.sim.limit_free_space(host, 0));
        }
        let append = Append(vec![vec![b'a'; 200].into()], 1);
        let outcome = world.on(1, async move |actor| actor.partitions.propose(append).await);
        // The logs become full at different times. Until the last does, a write may be in some logs.
        if outcome.is_err_and(|error| !error.may_have_happened()) {
            return world;
        }
    }
    panic!("the disks do not become full");
}

#[test]
fn unreachable_replica_does_not_hide_full_disk() {
    let mut world = world_with_full_disks();
    let leader = world.leader_of(crate::Map::FIRST_GROUP);
    world.sim.sever(4, leader % 3 + 1);
    world.sim.run_for(SECOND);
    let outcome = world.on(4, async |actor| {
        actor.partitions.propose(Append(vec!["a".into()], 2)).await
    });
    assert_eq!(outcome, Err(Error::unavailable("the disk is full")));
}
