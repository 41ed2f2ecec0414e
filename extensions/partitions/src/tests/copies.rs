//! Changes of the replication factor while clients write.

use std::collections::BTreeSet;

use quorate_consensus_api::{GroupId, NodeId};

use super::assert_no_violation;
use super::scripted::on_each_engine;
use super::world::TestEngine::{MultiPaxos, Raft};
use super::world::{ClusterSpec, SECOND, TIMEOUT, TestEngine, Violations, World};
use crate::Error;
use crate::map::placement::Stage;

on_each_engine! {
    copies_raised_through_power_loss_tolerate_two_failures => raise,
    copies_lowered_while_hosts_are_down_keep_working_replicas => lower,
}

impl World {
    fn set_copies(&mut self, copies: usize) -> Result<(), Error> {
        self.on(1, async move |actor| {
            actor.partitions.set_copies(copies).await
        })
    }

    /// Returns the number of hosts of each group, beginning with the map's group.
    fn replica_counts(&self) -> Vec<usize> {
        let map = self.map(1);
        map.groups().map(|(_, it)| it.hosts().len()).collect()
    }
}

fn raise(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 40, ClusterSpec::busy(5));
    world.split_until(1, "i", Stage::Bootstrapping);
    let sim = &mut world.sim;
    sim.spawn(1, async |actor, _| actor.partitions.set_copies(5).await);
    sim.run_until(TIMEOUT, |sim| {
        sim.app(1).unwrap().partitions.map().copies() == 5
    });
    assert!(!world.map(1).is_settled());
    world.sim.crash_all();
    (1..=5).for_each(|host| world.sim.start(host));
    world.sim.run_for(4 * SECOND);
    world.run_ok_on(1, async |actor| actor.partitions.settled().await);
    assert_eq!(world.replica_counts(), [5, 5, 5]);
    world.sim.crash(1);
    world.sim.crash(2);
    world.sim.run_for(5 * SECOND);
    world.write_all(3);
    world.run_ok_on(3, async |actor| actor.partitions.current_map().await);
    world.finish()
}

/// The removal of a running voter before those that are down would cost the quorum.
fn lower(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 41, ClusterSpec::busy(5));
    assert_eq!(world.set_copies(5), Ok(()));
    world.sim.crash(4);
    world.sim.crash(5);
    world.sim.run_for(5 * SECOND);
    assert_eq!(world.set_copies(1), Ok(()));
    assert_eq!(world.replica_counts(), [3, 1]);
    let voters = world.map(1).placement(GroupId::ZERO).unwrap().to_string();
    assert_eq!(voters, "on 1, 2, 3");
    world.write_all(2);
    assert_eq!(world.set_copies(3), Ok(()));
    assert_eq!(world.replica_counts(), [3, 3]);
    world.finish()
}

#[test]
fn copies_beyond_the_hosts_are_refused() {
    let mut world = World::filled(Raft, 42, ClusterSpec::quiet(5));
    world.run_ok_on(1, async |actor| actor.partitions.drain(5).await);
    world.sim.crash(4);
    for copies in [0, 5, 6] {
        let refusal = world.set_copies(copies);
        assert!(
            matches!(&refusal, Err(Error::Refused { reason }) if reason.contains("choose 1 to 4")),
            "{refusal:?}"
        );
    }
    let refusal = world.set_copies(4).unwrap_err();
    assert!(refusal.to_string().contains("start host 4"), "{refusal}");
    assert!(!refusal.may_have_happened());
    assert_eq!(world.replica_counts(), [3, 3]);
}

#[test]
fn copies_are_spread_over_zones() {
    const ZONES: &str = "aaabbc";
    let spec = ClusterSpec {
        slots: Some(4),
        zones: ZONES,
        group_config: |host, config| config.zone(&ZONES[host.0 as usize - 1..][..1]),
        ..ClusterSpec::quiet(6)
    };
    let mut world = World::filled(Raft, 43, spec);
    for copies in [5, 2, 3] {
        assert_eq!(world.set_copies(copies), Ok(()));
        let map = world.map(1);
        for (group, placement) in map.groups() {
            let zone = |host: &NodeId| ZONES.as_bytes()[host.0 as usize - 1];
            let zones: BTreeSet<u8> = placement.hosts().iter().map(zone).collect();
            let count = if group.0 == 0 { copies.max(3) } else { copies };
            let found = (placement.hosts().len(), zones.len());
            assert_eq!(found, (count, count.min(3)), "{map}");
        }
    }
    assert_no_violation("Raft", world.finish());
}
