//! Tests of the sweeper, with locks that no request encounters.

use bytes::Bytes;
use futures::future::join_all;
use quorate_consensus_api::Time;

use super::clients::key;
use super::scripted::{SECOND, world};
use super::world::{Backend, Scenario, World};
use crate::name::Attempt;
use crate::protocol::{Access, Answer, Command, LEFTOVERS_MAX, Query, Reply, Step};
use crate::route::Freshness;

/// Leaves `count` locks in the partition of key 0, as a crashed coordinator would. Returns the
/// newest holder.
fn abandon(world: &mut World, primary: u8, count: usize) -> Attempt {
    world.on(1, async move |app| {
        let attempts: Vec<_> = (0..count)
            .map(|_| Attempt {
                name: app.table.name(key(primary)),
                number: 1,
            })
            .collect();
        let prepare = |attempt: &Attempt| {
            let key = Bytes::from([&key(0)[..], &attempt.name.nonce.to_le_bytes()].concat());
            let accesses = vec![Access {
                key,
                read: None,
                write: None,
            }];
            let step = Step::Prepare {
                attempt: attempt.clone(),
                after: attempt.name.created_at,
                accesses,
            };
            let limits = Scenario::new(Backend::Model, 0).config().limits();
            app.route.propose(
                Command {
                    limits,
                    resolutions: Vec::new(),
                    step,
                },
                Time::MAX,
            )
        };
        let replies = join_all(attempts.iter().map(prepare)).await;
        assert!(
            replies
                .iter()
                .all(|reply| matches!(reply, Ok(Reply::Prepared(_)))),
            "{replies:?}"
        );
        attempts.into_iter().max().unwrap()
    })
}

fn locks_after(world: &mut World, after: Attempt) -> usize {
    let query = Query::MoreLeftovers {
        key: key(0).to_vec().into(),
        after,
    };
    match world.on(1, async move |app| {
        app.route
            .query(query, Freshness::Linearizable, Time::MAX)
            .await
    }) {
        Ok(Answer::Leftovers(leftovers)) => leftovers.locks.len(),
        other => panic!("{other:?}"),
    }
}

#[test]
pub(super) fn sweeper_dead_primary_delays_only_its_own_locks() {
    let mut world = world(Backend::Model);
    let lock_timeout = Scenario::new(Backend::Model, 0).time_unit();
    world.model.set_silent(&key(4), true);
    let newest = abandon(&mut world, 4, LEFTOVERS_MAX + 2);
    // Repeats at different points of the sweeper's wait for the unavailable primary.
    for _ in 0..3 {
        world.sim.run_for(lock_timeout * 2);
        abandon(&mut world, 8, 2);
        assert_eq!(locks_after(&mut world, newest.clone()), 2);
        world.sim.run_for(lock_timeout * 3);
        assert_eq!(locks_after(&mut world, newest.clone()), 0);
    }
    assert_eq!(world.leftovers(1, 0).unwrap().locks.len(), LEFTOVERS_MAX);
    world.model.set_silent(&key(4), false);
    world.sim.run_for(SECOND);
    assert_eq!(world.leftovers(1, 0).unwrap().locks, []);
}
