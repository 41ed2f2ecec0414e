//! Tests of leases, locks and elections.

use std::time::{Duration, Instant};

use quorate::engine::Engine;
use quorate_coordination::{Command, Error, KeyRange, Put, Transaction};
use tokio::time::{sleep, timeout};

use crate::{settings, start, until_count};

/// Lease TTLs: `SHORT` can expire during a test, and `LONG` cannot.
const SHORT: Duration = Duration::from_secs(2);
const LONG: Duration = Duration::from_secs(60);

fn write(value: &'static str) -> Transaction {
    Transaction::new().then(Put::new("report", value))
}

pub(crate) async fn lock_contended_is_granted_in_request_order<E: Engine>() {
    let [a, b, c] = start::<E>(&settings());
    let first = a.lock("l").await.unwrap();
    let second = tokio::spawn({
        let b = b.clone();
        async move { b.lock("l").await }
    });
    until_count(&a, "l/", 2).await;
    let third = tokio::spawn(async move { c.lock("l").await });
    until_count(&a, "l/", 3).await;
    assert!(!second.is_finished() && !third.is_finished());
    let token = first.fencing_token();
    first.release().await.unwrap();
    let second = second.await.unwrap().unwrap();
    second.transaction(write("b")).await.unwrap();
    assert!(second.fencing_token() > token && !third.is_finished());
    let token = second.fencing_token();
    drop(second);
    assert!(third.await.unwrap().unwrap().fencing_token() > token);
}

/// A partitioned holder cannot renew its lease, and considers the lock lost before the next holder
/// acquires it.
pub(crate) async fn lock_of_partitioned_holder_is_lost_before_next_grant<E: Engine>() {
    let setup = settings::<E>();
    let [a, b, _c] = start(&setup);
    let lock = a.lease(SHORT).await.unwrap().lock("l").await.unwrap();
    let leadership = a.lease(SHORT).await.unwrap().elect("e", "a").await.unwrap();
    setup.network.isolate(1);
    let (next, next_leader) = tokio::join!(b.lock("l"), b.elect("e", "b"));
    let next = next.unwrap();
    let next_leader = next_leader.unwrap();
    assert!(lock.lease().is_lost() && leadership.lease().is_lost());
    lock.lost().await;
    leadership.lost().await;
    setup.network.heal();
    next.transaction(write("b")).await.unwrap();
    let late = loop {
        match lock.transaction(write("a")).await {
            Err(Error::Node(_)) => {} // the node has not reconnected yet
            late => break late,
        }
    };
    assert!(matches!(late, Err(Error::Lost { .. })), "{late:?}");
    assert_eq!(a.get("report").await.unwrap().unwrap().value, "b");
    assert!(next_leader.fencing_token() > leadership.fencing_token());
}

/// The lease is revoked without the holder noticing, as if the holder had been paused.
pub(crate) async fn lock_holder_with_revoked_lease_cannot_write<E: Engine>() {
    let [a, b, _c] = start::<E>(&settings());
    let lock = a.lease(LONG).await.unwrap().lock("l").await.unwrap();
    lock.transaction(write("a")).await.unwrap();
    b.node()
        .propose(Command::Revoke(lock.lease().id()))
        .await
        .unwrap()
        .unwrap();
    let next = b.lock("l").await.unwrap();
    assert!(next.fencing_token() > lock.fencing_token());
    let late = lock.transaction(write("a, late")).await;
    assert!(matches!(late, Err(Error::Lost { .. })), "{late:?}");
    let guarded = write("a, late").when(lock.condition());
    assert!(!b.transaction(guarded).await.unwrap().succeeded);
    assert_eq!(b.get("report").await.unwrap().unwrap().value, "a");
}

pub(crate) async fn lock_future_dropped_leaves_no_queue_key<E: Engine>() {
    let [a, b, _c] = start::<E>(&settings());
    let first_lock = a.lock("l").await.unwrap();
    let lease = b.lease(LONG).await.unwrap();
    // The first future is dropped before its key is put. The second future is dropped while it
    // waits.
    drop(timeout(Duration::ZERO, lease.lock("l")).await);
    let waiter = tokio::spawn({
        let lease = lease.clone();
        async move { lease.lock("l").await }
    });
    until_count(&a, format!("l/{}.1", lease.id()), 1).await;
    waiter.abort();
    until_count(&a, "l/", 1).await;
    assert!(
        !lease.is_lost(),
        "the queue key was deleted while its lease was still alive"
    );
    first_lock.release().await.unwrap();
    lease.lock("l").await.unwrap();
}

pub(crate) async fn election_leader_resigns_and_next_candidate_leads<E: Engine>() {
    let [a, b, c] = start::<E>(&settings());
    let mut leaders = c.observe_leader("e");
    assert_eq!(leaders.next().await.unwrap(), None);
    let first = a.elect("e", "a").await.unwrap();
    assert_eq!(leaders.next().await.unwrap().unwrap().value, "a");
    first.proclaim("a, ready").await.unwrap();
    assert_eq!(leaders.next().await.unwrap().unwrap().value, "a, ready");
    let second = tokio::spawn(async move { b.elect("e", "b").await });
    until_count(&a, "e/", 2).await;
    first.resign().await.unwrap();
    let second = second.await.unwrap().unwrap();
    assert_eq!(leaders.next().await.unwrap().unwrap().value, "b");
    second.lease().clone().revoke().await.unwrap();
    second.lost().await;
    assert!(matches!(
        second.proclaim("b").await,
        Err(Error::Lost { .. })
    ));
    assert_eq!(leaders.next().await.unwrap(), None);
}

pub(crate) async fn lease_renewed_outlives_its_ttl<E: Engine>() {
    let [a, b, _c] = start::<E>(&settings());
    // An overloaded machine may lose a short lease. Retry with a new lease.
    loop {
        let lease = a.lease(SHORT).await.unwrap();
        lease.put("alive", "a").await.unwrap();
        let begin = Instant::now();
        while begin.elapsed() < 3 * SHORT && !lease.is_lost() {
            assert!(b.get("alive").await.unwrap().is_some() || lease.is_lost());
            sleep(Duration::from_millis(100)).await;
        }
        if !lease.is_lost() {
            drop(lease);
            until_count(&b, "alive", 0).await;
            return;
        }
    }
}

pub(crate) async fn lock_with_deleted_key_is_lost<E: Engine>() {
    let [a, b, _c] = start::<E>(&settings());
    let lock = a.lock("l").await.unwrap();
    let ((), deleted) = tokio::join!(lock.lost(), b.delete(KeyRange::prefix("l/")));
    assert_eq!(deleted.unwrap(), 1);
    assert!(!lock.lease().is_lost());
}

pub(crate) async fn lock_waiter_with_deleted_key_fails_before_release<E: Engine>() {
    let [a, b, _c] = start::<E>(&settings());
    let _held = a.lease(LONG).await.unwrap().lock("l").await.unwrap();
    let lease = b.lease(LONG).await.unwrap();
    let key = format!("l/{}.0", lease.id());
    let waiter = tokio::spawn(async move { lease.lock("l").await });
    until_count(&a, key.clone(), 1).await;
    assert_eq!(a.delete(KeyRange::key(key)).await.unwrap(), 1);
    let waited = waiter.await.unwrap();
    assert!(matches!(waited, Err(Error::Lost { .. })), "{waited:?}");
}
