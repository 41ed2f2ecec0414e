//! Tests of lease expiry, renewal and the lease clock.

use super::*;

fn grant(log: &mut Log, ttl_seconds: u64) -> LeaseId {
    match log.apply(Command::Grant {
        lease: None,
        ttl_seconds,
    }) {
        Ok(Done::Granted { lease, .. }) => lease,
        other => panic!("{other:?}"),
    }
}

fn renew(log: &mut Log, lease: LeaseId) -> u64 {
    match log.apply(Command::Renew(vec![lease])) {
        Ok(Done::Renewed { ttls_seconds, .. }) => ttls_seconds[0],
        other => panic!("{other:?}"),
    }
}

/// Applies `Command::Elapsed`, and returns the lease clock if any lease is left.
fn elapse(log: &mut Log, since_ms: u64, waited_ms: u64) -> Option<u64> {
    log.apply(Command::Elapsed {
        since_ms,
        waited_ms,
    })
    .unwrap();
    log.store.lease_clock().map(|clock| clock.now_ms)
}

#[test]
fn lease_after_ttl_deletes_its_keys_in_one_revision() {
    let mut log = Log::default();
    let lease = grant(&mut log, 10);
    let put = |key| Put::new(key, "1").lease(lease);
    log.transact(
        Transaction::new()
            .then(put("a"))
            .then(put("b"))
            .then(put("c")),
    );
    log.put("b", "without a lease");
    assert_eq!(log.store.lease(lease).unwrap().left_seconds, 10);
    log.wait(11_000); // the TTL plus 10 % clock drift
    assert_eq!(log.store.lease(lease).unwrap().keys, ["a", "c"]);
    log.wait(1_500);
    assert_eq!((log.store.lease(lease), renew(&mut log, lease)), (None, 0));
    let (revision, events) = log
        .store
        .contents()
        .changes_from(Revision(4))
        .next()
        .unwrap();
    let deleted: Vec<_> = events
        .iter()
        .map(|event| (event.now.key.clone(), event.is_delete))
        .collect();
    assert_eq!(
        (revision, deleted),
        (
            Revision(4),
            vec![(Bytes::from("a"), true), (Bytes::from("c"), true)]
        )
    );
    assert!(log.store.contents().get(b"b").is_some());
}

#[test]
fn lease_renewed_restarts_ttl() {
    let mut log = Log::default();
    let lease = grant(&mut log, 5);
    for _ in 0..10 {
        log.wait(4_000);
        assert_eq!(renew(&mut log, lease), 5);
    }
}

#[test]
fn lease_without_leader_does_not_expire() {
    let mut log = Log::default();
    let lease = grant(&mut log, 10);
    log.wait(5_000);
    log.time.0 += 3_600_000;
    assert_eq!(
        renew(&mut log, lease),
        10,
        "no client could renew the lease without a leader"
    );
}

#[test]
fn lease_on_monotonic_time_ignores_log_time_jumps() {
    let mut log = Log::default();
    log.apply(Command::MEASURE).unwrap();
    let lease = grant(&mut log, 2);
    log.store = restored(&log.store);
    log.wait(60_000);
    assert_eq!(log.store.lease(lease).unwrap().left_seconds, 2);
}

#[test]
fn elapsed_overlapping_waits_count_once_and_at_most_one_second() {
    let mut log = Log::default();
    grant(&mut log, 60);
    let mut elapse = |since_ms, waited_ms| elapse(&mut log, since_ms, waited_ms);
    assert_eq!(
        [elapse(0, 500), elapse(0, 600), elapse(0, 500)],
        [500, 600, 600].map(Some),
        "overlapping waits of 3 members"
    );
    assert_eq!(
        [elapse(600, u64::MAX), elapse(u64::MAX, 1_000)],
        [1_600, 2_600].map(Some)
    );
}

#[test]
fn lease_expires_after_ttl_plus_ten_percent_plus_one_step() {
    for (ttl_seconds, first_step_ms) in [(2, 200), (5, 200), (6, 1_000), (60, 1_000)] {
        let mut log = Log::default();
        log.apply(Command::MEASURE).unwrap();
        let lease = grant(&mut log, ttl_seconds);
        let began_ms = log.store.lease_clock().unwrap().now_ms;
        let mut now_ms = elapse(&mut log, began_ms, u64::MAX).unwrap();
        assert_eq!(now_ms - began_ms, first_step_ms, "{ttl_seconds}");
        let end_ms = now_ms + ttl_seconds * 1_100;
        while now_ms < end_ms - 1 {
            now_ms =
                elapse(&mut log, now_ms, end_ms - 1 - now_ms).expect("the lease expired early");
        }
        assert_eq!(
            log.store.lease_clock().unwrap().tick.as_millis(),
            100,
            "the lease is about to expire"
        );
        assert_eq!(
            (elapse(&mut log, now_ms, 1), log.store.lease(lease)),
            (None, None)
        );
    }
}

#[test]
fn grant_with_invalid_id_or_ttl_is_rejected() {
    let mut log = Log::default();
    let grant = |log: &mut Log, id, ttl_seconds| {
        log.apply(Command::Grant {
            lease: Some(LeaseId(id)),
            ttl_seconds,
        })
    };
    assert!(matches!(
        grant(&mut log, 7, 0),
        Ok(Done::Granted {
            ttl_seconds: TTL_SECONDS_MIN,
            ..
        })
    ));
    assert_eq!(
        grant(&mut log, 7, 60),
        Err(Refusal::LeaseExists(LeaseId(7)))
    );
    assert_eq!(grant(&mut log, -1, 60), Err(Refusal::NoLease(LeaseId(-1))));
    assert_eq!(
        grant(&mut log, 8, u64::MAX),
        Err(Refusal::LeaseTooLong {
            max_seconds: TTL_SECONDS_MAX
        })
    );
    assert_eq!(
        log.apply(Command::Revoke(LeaseId(8))),
        Err(Refusal::NoLease(LeaseId(8)))
    );
    assert!(log.apply(Command::Revoke(LeaseId(7))).is_ok());
}

#[test]
fn many_leases_due_at_once_expire_in_batches() {
    let mut log = Log::default();
    let leases: Vec<_> = (0..3 * EXPIRATIONS_MAX)
        .map(|_| grant(&mut log, 2))
        .collect();
    for lease in &leases {
        log.transact(Transaction::new().then(Put::new(lease.to_string(), "1").lease(*lease)));
    }
    log.wait(3_500);
    let living = leases
        .iter()
        .filter(|lease| log.store.lease(**lease).is_some())
        .count();
    assert!(living > 0 && living < leases.len(), "{living}");
    assert_eq!(
        log.store
            .contents()
            .range(&RangeQuery::new(KeyRange::all()))
            .unwrap()
            .count,
        living as u64
    );
    log.wait(1_500);
    assert_eq!(log.store.leases().count(), 0);
}

#[test]
fn lease_restored_from_snapshot_keeps_keys_and_expiry() {
    let mut log = Log::default();
    let lease = grant(&mut log, 10);
    log.transact(Transaction::new().then(Put::new("a", "1").lease(lease)));
    log.wait(6_000);
    log.store = restored(&log.store);
    assert_eq!(log.store.lease(lease).unwrap().keys, ["a"]);
    log.wait(7_000);
    assert!(log.store.contents().get(b"a").is_none());
}

/// Grants 250 leases of 2 s and a lease of 60 s, and applies `step` until the first lease ends.
fn expire_many(log: &mut Log, step: impl Fn(&mut Log)) {
    let leases = [2; 250]
        .into_iter()
        .chain([60])
        .map(|ttl_seconds| grant(log, ttl_seconds))
        .count();
    while log.store.leases().count() == leases {
        assert_eq!(log.store.next_timer(), None, "no lease has expired");
        step(log);
    }
}

fn measure_step(log: &mut Log) {
    elapse(log, log.store.leases.clock_ms, 100);
}

#[test]
fn timer_ends_expired_leases_without_advancing_lease_clock() {
    let mut log = Log::default();
    log.apply(Command::MEASURE).unwrap();
    expire_many(&mut log, measure_step);
    let clock_ms = log.store.leases.clock_ms;
    for left in [51, 1] {
        let (_, command) = log.store.next_timer().expect("expired leases are left");
        log.time.0 += 3_600_000;
        log.apply(command).unwrap();
        assert_eq!(
            (log.store.leases().count(), log.store.leases.clock_ms),
            (left, clock_ms)
        );
    }
    assert_eq!(log.store.next_timer(), None);
}

#[test]
fn timer_is_absent_while_lease_clock_follows_log_time() {
    let mut log = Log::default();
    expire_many(&mut log, |log| log.wait(500));
    assert_eq!(
        (log.store.leases().count(), log.store.next_timer()),
        (151, None)
    );
}

#[tokio::test]
async fn timer_on_node_without_ticker_ends_all_expired_leases() {
    let mut log = Log::default();
    log.apply(Command::MEASURE).unwrap();
    expire_many(&mut log, measure_step);
    let [node] = quorate::local::cluster(|| log.store.clone()).unwrap();
    let is_last_left = async || node.read(|store| store.leases().count()).await == Ok(1);
    ::quorate_tests::wait::eventually("only the lease of 60 s is left", is_last_left).await;
}

#[test]
fn snapshot_with_extended_lease_matches_stored_bytes() {
    let mut log = Log::default();
    let leases = [LeaseId(1), LeaseId(2)];
    for lease in leases.map(Some) {
        let ttl_seconds = 10;
        log.apply(Command::Grant { lease, ttl_seconds }).unwrap();
    }
    log.store.extend_lease(leases[0], 7);
    let mut bytes = Vec::new();
    log.store.snapshot().write_to(&mut bytes).unwrap();
    let stored = include_bytes!("data/f6bac1cc/snapshot");
    assert_eq!(bytes, stored);

    let mut store = Store::default();
    store.restore(&mut &stored[..]).unwrap();
    let terms = leases.map(|lease| store.lease_extended_in(lease));
    assert_eq!(terms, [Some(7), None]);
}
