//! The index of the `ApplyContext` keeps rising for a key that moves to another group.

use std::io::Cursor;

use super::table::{Append, INDEX, Lookup};
use super::world::TestEngine::{MultiPaxos, Paxos, Raft};
use super::world::{ClusterSpec, SECOND, World};
use crate::Key;

/// Applies some commands to the key `m`, and returns the indexes of the first and the last.
fn issue(world: &mut World) -> (u64, u64) {
    world.run_ok_on(1, async |actor| {
        let key = Key::from("m");
        let mut indexes = Vec::new();
        for _ in 0..20 {
            let command = Append(vec![key.clone()], INDEX);
            actor.partitions.propose(command).await?;
            let rows = actor.partitions.query(Lookup::Last(key.clone())).await?;
            indexes.extend(&rows[&key]);
        }
        Ok((indexes[0], indexes[19]))
    })
}

/// Checks that the next indexes are above `issued`, and returns the last of them.
#[track_caller]
fn issue_above(world: &mut World, issued: u64) -> u64 {
    let (first, last) = issue(world);
    assert!(first > issued, "{first} after {issued}");
    last
}

#[test]
fn split_and_restart_repeat_no_index() {
    for engine in [Raft, MultiPaxos, Paxos] {
        let mut world = World::filled(engine, 1, ClusterSpec::quiet(3));
        world.sim.run_for(SECOND);
        let (_, mut issued) = issue(&mut world);
        for at in ["i", "k"] {
            world.run_ok_on(1, async move |actor| actor.partitions.split(at).await);
            issued = issue_above(&mut world, issued);
        }
        let group = world.group_of("m");
        for host in 1..=3 {
            world.run_ok_on(host, async move |actor| {
                let replica = actor.partitions.context().replica(group).unwrap();
                replica.read(|_| ()).await?;
                Ok(replica.take_snapshot().await?)
            });
        }
        (1..=3).for_each(|host| world.sim.crash(host));
        (1..=3).for_each(|host| world.sim.start(host));
        world.run_ok_on(1, async |actor| actor.partitions.ready().await);
        issue_above(&mut world, issued);
    }
}

#[test]
fn restore_repeats_no_index() {
    for slots in [None, Some(2)] {
        let spec = ClusterSpec {
            slots,
            ..ClusterSpec::quiet(3)
        };
        let mut old = World::filled(Raft, 2, spec);
        let backup = old.run_ok_on(1, async |actor| {
            let mut bytes = Vec::new();
            actor.partitions.backup(&mut bytes).await.unwrap();
            Ok(bytes)
        });
        let (_, issued) = issue(&mut old);
        let mut new = World::new(Raft, 3, spec);
        new.run_ok_on(1, async |actor| {
            actor.partitions.ready().await?;
            actor.partitions.restore(Cursor::new(backup)).await.unwrap();
            Ok(())
        });
        issue_above(&mut new, issued);
    }
}

#[test]
fn recovery_repeats_no_index() {
    for lost in [&[4, 5][..], &[4, 5, 6]] {
        let mut world = World::filled(Raft, 4, ClusterSpec::quiet(6));
        world.run_ok_on(1, async |actor| actor.partitions.split("i").await);
        world.move_partition("m", &[(1, 4), (2, 5), (3, 6)]);
        let (_, issued) = issue(&mut world);
        world.sim.run_for(SECOND);
        lost.iter().for_each(|host| world.sim.crash(*host));
        world.recover(1, lost);
        issue_above(&mut world, issued);
    }
}
