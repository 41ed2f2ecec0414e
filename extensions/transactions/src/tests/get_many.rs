//! Tests of [`Transaction::get_many`]. Round trips are counted in simulated time.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::FutureExt;
use quorate_consensus_api::Raw;
use quorate_partitions::KeyRange;
use quorate_testkit::hosts::Process;

use super::clients::{KEYS, key};
use super::faulty_route::CommandFault;
use super::scripted::{SECOND, is_finish, world};
use super::world::{Backend, World};
use crate::{Error, KEY_BYTES_MAX, TRANSACTION_KEYS_MAX, Transaction};

/// The delay of a query. It is far above the latency of the simulated network.
const ROUND_TRIP: Duration = Duration::from_millis(50);
/// Number of rows. Each of the three partitions has more rows than fit into one query.
const ROWS: u8 = 4 * KEYS;

/// Returns the key of the row with the value `number`.
fn row(number: u8) -> [u8; 2] {
    [key(number % KEYS)[0], number]
}

fn write_rows(world: &mut World) {
    let write = async |t: &mut Transaction| (0..ROWS).try_for_each(|it| t.put(row(it), it));
    let written = world.on(1, async move |app| app.table.transact(write).await);
    assert_eq!(written, Ok(()));
    world.sim.run_for(SECOND / 10);
}

/// Returns the output of `work`, and the number of round trips that `work` has waited for.
async fn count_round_trips<T>(process: &Process, work: impl Future<Output = T>) -> (T, u32) {
    let start = process.now();
    let output = work.await;
    let elapsed = process.now().saturating_sub(start);
    (
        output,
        (elapsed.as_micros() / ROUND_TRIP.as_micros()) as u32,
    )
}

#[test]
fn get_many_in_three_partitions_takes_one_round_trip() {
    let mut world = world(Backend::Raft);
    write_rows(&mut world);
    world.command_faults().query_delay = ROUND_TRIP;
    let counted = world.sim.call(2, async |app, process| {
        let work = app.table.transact(async |t| {
            let all = || (0..ROWS).map(row);
            let first = count_round_trips(&process, t.get_many::<u8>(all())).await;
            let again = count_round_trips(&process, t.get_many::<u8>(all())).await;
            let one_by_one = async {
                for absent in ["x", "y", "z"] {
                    t.get::<u8>(absent).await?;
                }
                Ok::<_, Error>(())
            };
            let single = count_round_trips(&process, one_by_one).await;
            single.0?;
            Ok::<_, Error>((first.0?, again.0?, [first.1, again.1, single.1]))
        });
        work.await
    });
    let values: Vec<_> = (0..ROWS).map(Some).collect();
    assert_eq!(counted, Some(Ok((values.clone(), values, [1, 0, 3]))));
}

/// The commit of the rows is decided, and two of their partitions still hold its locks.
#[test]
fn get_many_and_scan_of_locked_keys_resolve_locks_concurrently() {
    let mut world = world(Backend::Raft);
    world.command_faults().script = Some(Box::new(|command| {
        is_finish(command).then_some(CommandFault::Delay)
    }));
    write_rows(&mut world);
    world.command_faults().query_delay = ROUND_TRIP;
    let counted = world.sim.call(2, async |app, process| {
        let work = app.table.transact(async |t| {
            let locked = t.get_many::<u8>([4, 5, 6, 16, 17].map(row));
            let (values, of_keys) = count_round_trips(&process, locked).await;
            let scan = t.scan(KeyRange::starting_at(key(8).to_vec()), usize::MAX);
            let (entries, of_scan) = count_round_trips(&process, scan).await;
            Ok::<_, Error>((values?, entries?.len(), [of_keys, of_scan]))
        });
        work.await
    });
    // The keys take a read and a query of the decision. The scan first reads its page.
    let values = [4, 5, 6, 16, 17].map(Some).to_vec();
    assert_eq!(counted, Some(Ok((values, 16, [2, 3]))));
}

#[test]
fn get_many_with_duplicates_and_own_writes_reads_other_keys_once() {
    let mut world = world(Backend::Raft);
    write_rows(&mut world);
    let values = world.on(1, async |app| {
        let work = app.table.transact(async |t| {
            t.put(row(4), 40_u8)?;
            t.delete(row(5))?;
            assert_eq!(t.get_many::<u8>([""; 0]).await?, []);
            t.get_many::<Raw>([row(0)]).await?;
            t.get_many::<u8>([9, 4, 2, 9, 5, 0, ROWS, 2].map(row)).await
        });
        work.await
    });
    let expected = [
        Some(9),
        Some(40),
        Some(2),
        Some(9),
        None,
        Some(0),
        None,
        Some(2),
    ];
    assert_eq!(values, Ok(expected.to_vec()));
    assert_eq!(world.command_faults().keys_read, 4);
}

#[test]
fn get_many_across_unknown_split_runs_closure_once() {
    let mut world = world(Backend::Model);
    write_rows(&mut world);
    let model = world.model.clone();
    let (values, runs) = world.on(1, async move |app| {
        let runs = AtomicU32::new(0);
        let work = app.table.transact(async |t| {
            runs.fetch_add(1, Ordering::Relaxed);
            model.split(&key(2));
            t.get_many::<u8>([3, 1].map(row)).await
        });
        (work.await, runs.into_inner())
    });
    assert_eq!((values, runs), (Ok(vec![Some(3), Some(1)]), 1));
}

#[test]
fn get_many_cancelled_leaves_keys_readable() {
    let mut world = world(Backend::Raft);
    write_rows(&mut world);
    world.command_faults().query_delay = ROUND_TRIP;
    let values = world.on(1, async |app| {
        let work = app.table.transact(async |t| {
            let cancelled = t.get_many::<u8>([1, 5, 9].map(row)).now_or_never();
            assert_eq!(cancelled, None);
            t.put(row(2), 20_u8)?;
            t.get_many::<u8>([9, 1].map(row)).await
        });
        work.await
    });
    assert_eq!(values, Ok(vec![Some(9), Some(1)]));
}

#[test]
fn get_many_over_limit_with_ignored_error_reads_and_writes_nothing() {
    let too_many = (0..TRANSACTION_KEYS_MAX).map(|number| number.to_le_bytes().to_vec());
    let too_long = vec![vec![1], vec![0; KEY_BYTES_MAX + 1]];
    let mut world = world(Backend::Model);
    for keys in [too_many.collect(), too_long] {
        let work = async move |t: &mut Transaction| {
            t.put("a", ())?;
            assert!(t.get_many::<u8>(&keys).await.is_err());
            Ok::<_, Error>(())
        };
        let ended = world.on(1, async move |app| app.table.transact(work).await);
        assert!(matches!(ended, Err(Error::TooLarge { .. })), "{ended:?}");
    }
    let command_faults = world.command_faults();
    assert_eq!((command_faults.keys_read, command_faults.sent), (0, 0));
}
