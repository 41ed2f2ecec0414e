//! Tests of scans, history holds and bulk loads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{LogTime, Raw};
use quorate_partitions::{Key, KeyRange};
use quorate_testkit::Random;

use super::clients::scan_all;
use super::scripted::{SECOND, world};
use super::world::{Backend, Scenario, World};
use crate::HistoryHold;
use crate::protocol::HoldScope;
use crate::{Entry, Error, HybridTime, TRANSACTION_KEYS_MAX, Table, Transaction};

fn raw(entries: Vec<Entry>) -> Vec<(Key, Bytes)> {
    entries.into_iter().map(Entry::into_raw).collect()
}

/// Returns `count` entries that are spread over all partitions, sorted by key.
fn entries(count: u32, value_bytes: usize) -> Vec<(Key, Bytes)> {
    let entry = |n: u32| {
        (
            format!("{}{n:05}", char::from(b'a' + (n * 12 / count) as u8)).into(),
            vec![n as u8; value_bytes].into(),
        )
    };
    (0..count).map(entry).collect()
}

async fn load(table: &Table, entries: Vec<(Key, Bytes)>) {
    let load = table.bulk_load(1);
    load.begin(table.now()).await.unwrap();
    load.write(entries).await.unwrap();
    load.finish().await.unwrap();
}

#[test]
fn scan_during_splits_and_writes_returns_its_snapshot_in_bounded_pages() {
    world(Backend::Raft).on(1, async |app| {
        let mut expected = entries(3300, 1);
        expected[..5]
            .iter_mut()
            .for_each(|(_, value)| *value = vec![7; 300 << 10].into());
        load(&app.table, expected.clone()).await;
        let hold = app.table.hold(KeyRange::all()).await.unwrap();
        let mut scan = hold.scan();
        let mut found = Vec::new();
        while let Some(page) = scan.next_page().await.unwrap().map(raw) {
            let bytes: usize = page.iter().map(|(_, value)| value.len()).sum();
            assert!(
                (1..=1024).contains(&page.len()) && bytes < 3 << 19,
                "{} entries, {bytes} bytes",
                page.len()
            );
            found.extend(page);
            let Some((ahead, _)) = expected.get(found.len() + 1100) else {
                continue;
            };
            let inserted = [ahead.as_ref(), b"+"].concat();
            app.table
                .transact(async |t| t.delete(ahead).and_then(|()| t.put(&inserted, ())))
                .await
                .unwrap();
            app.partitions
                .as_ref()
                .unwrap()
                .split(ahead.clone())
                .await
                .unwrap();
        }
        assert!(found == expected, "the scan has other rows");
    });
}

fn scans_in_transaction_match_model(mut world: World) {
    world.on(1, async |app| {
        let (mut random, mut model) = (Random::new(1), BTreeMap::<Key, Bytes>::new());
        for step in 0..60_u8 {
            let [start, end, put, deleted, read] =
                [(); 5].map(|()| Key::from(vec![b'a' + random.below(13) as u8]));
            let range = KeyRange {
                start,
                end: (!random.one_in(3)).then_some(end),
            };
            let limit = *random.pick(&[0, 1, 2, 5, usize::MAX]).unwrap();
            model.insert(put.clone(), vec![step].into());
            if step % 3 == 0 {
                model.remove(&deleted);
            }
            let scanned = range.clone();
            let found = app.table.transact(async move |t| {
                t.get::<Raw>(&read).await?;
                t.put(&put, Raw(vec![step].into()))?;
                if step % 3 == 0 {
                    t.delete(&deleted)?;
                }
                t.scan(scanned, limit).await.map(raw)
            });
            let expected = model
                .clone()
                .into_iter()
                .filter(|(key, _)| range.contains(&key.0));
            assert_eq!(
                found.await,
                Ok(expected.take(limit).collect()),
                "{range}, at most {limit}"
            );
        }
        let mut all = raw(scan_all(app.table.scan(KeyRange::all()).await.unwrap())
            .await
            .unwrap());
        all.sort();
        assert_eq!(all, Vec::from_iter(model));
    });
}

#[test]
fn scan_in_transaction_on_ranges_has_own_writes_and_limit() {
    scans_in_transaction_match_model(world(Backend::Model));
}

#[test]
fn scan_in_transaction_on_hash_partitions_has_own_writes_and_limit() {
    scans_in_transaction_match_model(World::new(Scenario {
        is_hashed: true,
        ..Scenario::new(Backend::Raft, 1)
    }));
}

/// Scans `"e".."z"` with a limit of 2, while another transaction inserts `inserted` during the
/// first run. Returns the number of runs.
fn runs_with_concurrent_insert(inserted: &'static str, writes: bool) -> u32 {
    world(Backend::Model).on(1, async move |app| {
        app.table
            .transact(async |t| t.put("f", ()).and_then(|()| t.put("k", ())))
            .await
            .unwrap();
        app.table.read(["f", "k"]).await.unwrap();
        let runs = Arc::new(AtomicU32::new(0));
        let table = app.table.clone();
        let work = app.table.transact(async move |t| {
            let found = t.scan(KeyRange::new("e", "z"), 2).await?.len();
            if found == 2 && runs.fetch_add(1, Ordering::Relaxed) == 0 {
                table.transact(async move |t| t.put(inserted, ())).await?;
            }
            if writes {
                t.put("a", ())?;
            }
            Ok::<_, Error>(runs.load(Ordering::Relaxed))
        });
        work.await.unwrap()
    })
}

#[test]
pub(super) fn insert_conflicts_with_scan_only_within_scanned_range() {
    for writes in [false, true] {
        assert!(
            ["e", "g", "j"]
                .into_iter()
                .all(|key| runs_with_concurrent_insert(key, writes) > 1)
        );
        assert!(
            ["d", "k\0"]
                .into_iter()
                .all(|key| runs_with_concurrent_insert(key, writes) == 1)
        );
    }
}

#[test]
pub(super) fn insert_after_scan_is_invisible_to_later_reads_of_the_run() {
    for (scans_again, writes) in [(false, false), (false, true), (true, false), (true, true)] {
        let seen = world(Backend::Model)
            .sim
            .call(1, async move |app, process| {
                let runs = Arc::new(AtomicU32::new(0));
                let table = app.table.clone();
                let work = app.table.transact(async move |t| {
                    let first = t.scan(KeyRange::new("e", "z"), 9).await?.len();
                    if runs.fetch_add(1, Ordering::Relaxed) == 0 {
                        table.transact(async |t| t.put("g", ())).await?;
                        process.sleep(SECOND / 10).await;
                    }
                    let second = if scans_again {
                        t.scan(KeyRange::new("f", "h"), 9).await?.len()
                    } else {
                        usize::from(t.get::<()>("g").await?.is_some())
                    };
                    if writes {
                        t.put("a", ())?;
                    }
                    Ok::<_, Error>((first, second))
                });
                work.await
            });
        assert_eq!(seen, Some(Ok((1, 1))));
    }
}

#[test]
fn scan_in_transaction_over_key_limit_is_too_large() {
    let scanned = world(Backend::Model).on(1, async |app| {
        load(&app.table, entries(TRANSACTION_KEYS_MAX as u32 + 1, 0)).await;
        app.table
            .transact(async |t| {
                t.scan(KeyRange::all(), usize::MAX)
                    .await
                    .map(|found| found.len())
            })
            .await
    });
    assert_eq!(
        scanned,
        Err(Error::TooLarge {
            max: TRANSACTION_KEYS_MAX,
            unit: "keys"
        })
    );
}

fn held_bytes(world: &mut World) -> u64 {
    world
        .statuses()
        .iter()
        .map(|status| status.held_bytes)
        .sum()
}

#[test]
pub(super) fn hold_outlasts_history_and_its_lease_until_its_host_dies() {
    let mut world = world(Backend::Model);
    let expected = entries(24, 10);
    let lease = world.scenario.config().lease();
    let loaded = expected.clone();
    let (unheld, hold) = world.on(2, async |app| {
        load(&app.table, loaded).await;
        let hold = app.table.hold(KeyRange::all()).await.unwrap();
        (
            app.table.scan_at(hold.timestamp().next(), KeyRange::all()),
            hold,
        )
    });
    let mut sizes = Vec::new();
    for round in 0..3 {
        let keys: Vec<Key> = expected.iter().map(|(key, _)| key.clone()).collect();
        world.sim.run_for(SECOND / 10);
        let change = move |t: &mut Transaction| {
            keys.iter().try_for_each(|key| {
                if round == 1 {
                    t.delete(key)
                } else {
                    t.put(key, round)
                }
            })
        };
        world
            .on(1, async move |app| {
                app.table.transact(async move |t| change(t)).await
            })
            .unwrap();
        world.model.split(&[b'b' + round]);
        world.sim.run_for(lease);
        sizes.push(held_bytes(&mut world));
    }
    assert!(
        sizes[0] > 0 && sizes.iter().all(|size| *size == sizes[0]),
        "{sizes:?}"
    );
    let scan = hold.scan();
    assert_eq!(
        world.on(2, async |_| scan_all(scan).await.map(raw)),
        Ok(expected)
    );
    assert!(matches!(
        world.on(2, async |_| scan_all(unheld).await),
        Err(Error::Collected { .. })
    ));

    world.sim.kill(2);
    world.sim.run_for(lease + SECOND);
    assert_eq!(held_bytes(&mut world), 0);
}

#[test]
fn holds_are_limited_with_places_for_backups_and_dropped_hold_frees_its_place() {
    world(Backend::Model)
        .sim
        .call(1, async |app, process| {
            let mut holds = Vec::new();
            for _ in 0..16 {
                holds.push(app.table.hold(KeyRange::all()).await.unwrap());
            }
            assert!(matches!(
                app.table.hold(KeyRange::all()).await,
                Err(Error::Refused { .. })
            ));
            let backup = HoldScope {
                range: KeyRange::all(),
                is_backup: true,
            };
            let acquire = || HistoryHold::acquire(app.table.coordinator(), backup.clone());
            let _backups = [acquire().await.unwrap(), acquire().await.unwrap()];
            assert!(matches!(acquire().await, Err(Error::Refused { .. })));
            holds.pop();
            process.sleep(Duration::from_millis(100)).await;
            app.table
                .hold(KeyRange::all())
                .await
                .unwrap()
                .release()
                .await;
        })
        .unwrap();
}

#[test]
fn bulk_load_is_invisible_until_finished_and_advances_clock() {
    let mut world = world(Backend::Model);
    let model = world.model.clone();
    let backup_time = HybridTime::at(LogTime(
        world.sim.app(1).unwrap().table.now().wall().0 + 3_600_000,
    ));
    world.on(1, async move |app| {
        let load = app.table.bulk_load(7);
        let other = app.table.bulk_load(8);
        let is_refused = |result| matches!(result, Err(Error::Refused { .. }));
        assert!(is_refused(load.write(entries(12, 1)).await));
        other.begin(HybridTime::ZERO).await.unwrap();
        other.write(entries(50, 1)).await.unwrap();
        assert!(is_refused(load.begin(backup_time).await) && app.table.now() < backup_time);
        other.abort().await.unwrap();

        for _ in 0..2 {
            load.begin(backup_time).await.unwrap();
            model.split(b"c");
            load.write(entries(12, 1)).await.unwrap();
        }
        assert!(matches!(
            app.table.read(["d00003"]).await,
            Err(Error::Unavailable { .. })
        ));
        assert!(matches!(
            app.table.transact(async |t| t.put("d", ())).await,
            Err(Error::Unavailable { .. })
        ));
        load.finish().await.unwrap();
        assert!(is_refused(load.abort().await) && is_refused(other.begin(backup_time).await));
    });
    world.on(2, async move |app| {
        let mut expected = entries(12, 1);
        let load = app.table.bulk_load(7);
        let (deleted, _) = expected.remove(3);
        app.table
            .transact(async move |t| t.delete(deleted))
            .await
            .unwrap();
        assert!(app.table.now() > backup_time);
        load.begin(backup_time).await.unwrap();
        load.write(entries(12, 1)).await.unwrap();
        assert_eq!(
            scan_all(app.table.scan(KeyRange::all()).await.unwrap())
                .await
                .map(raw),
            Ok(expected)
        );
    });
}
