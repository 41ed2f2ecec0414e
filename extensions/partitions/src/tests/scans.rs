//! Scans that are read one partition at a time.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures::StreamExt;

use super::actors::all_keys;
use super::table::{Lookup, Rows};
use super::world::TestEngine::Raft;
use super::world::{ClusterSpec, SECOND, World};
use crate::{Error, Key, KeyRange, Span};

fn rows_in(span: &Span) -> Lookup {
    Lookup::Rows(span.bounds())
}

/// Returns a cluster whose ranges begin at `e` and `i`. Host 4 has no replica.
fn with_three_ranges(seed: u64) -> World {
    let mut world = World::filled(Raft, seed, ClusterSpec::quiet(4));
    world.run_ok_on(4, async |actor| {
        actor.partitions.split("e").await?;
        actor.partitions.split("i").await
    });
    world
}

#[test]
fn scan_with_splits_between_its_reads_returns_each_key_once_in_order() {
    let mut world = with_three_ranges(50);
    let parts = world.run_ok_on(4, async |actor| {
        let partitions = &actor.partitions;
        let queries = AtomicUsize::new(0);
        let mut scan = partitions.scan(KeyRange::all(), |span| {
            queries.fetch_add(1, Ordering::Relaxed);
            rows_in(span)
        });
        let mut parts = Vec::from_iter(scan.next_result().await?);
        assert_eq!(queries.load(Ordering::Relaxed), 1);
        let stale = partitions.map();
        // A range that was read, and the next range.
        partitions.split("c").await?;
        partitions.split("g").await?;
        partitions.context().latest.rewind(stale);
        parts.extend(scan.await?);
        Ok(parts)
    });
    assert_eq!(
        parts.iter().map(Rows::len).collect::<Vec<_>>(),
        [4, 2, 2, 8]
    );
    let keys: Vec<Key> = parts.into_iter().flat_map(Rows::into_keys).collect();
    assert_eq!(keys, all_keys().collect::<Vec<_>>());
}

#[test]
fn scan_returns_the_partitions_before_a_partition_without_quorum() {
    let mut world = with_three_ranges(51);
    let first = world.group_of("a");
    world.run_ok_on(4, async move |actor| {
        actor.partitions.move_replica(first, 3, 4).await
    });
    world.sim.crash(2);
    world.sim.crash(3);
    world.sim.run_for(5 * SECOND);
    let results = world.on(4, async |actor| {
        let scan = actor.partitions.scan(KeyRange::all(), rows_in);
        let counts = scan.map(|rows| rows.map(|rows| rows.len()));
        counts.collect::<Vec<_>>().await
    });
    assert!(
        matches!(results[..], [Ok(4), Err(Error::Unavailable { .. })]),
        "{results:?}"
    );
}
