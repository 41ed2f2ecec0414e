//! Tests of large deletes, large reads and negative lease IDs, before and after version 1.

use futures::FutureExt;

use super::*;

fn put_keys(log: &mut Log, count: usize, lease: Option<LeaseId>) {
    for first in (0..count).step_by(OPERATIONS_MAX) {
        let mut puts = Transaction::new();
        for number in first..count.min(first + OPERATIONS_MAX) {
            let put = Put::new(format!("k/{number:07}"), "1");
            puts = puts.then(match lease {
                Some(lease) => put.lease(lease),
                None => put,
            });
        }
        log.transact(puts);
    }
}

/// Returns a log whose values exceed the bytes that version 0 returns.
fn with_large_values() -> Log {
    let mut log = Log::default();
    for key in ["a", "b", "c"] {
        log.transact(Transaction::new().then(Put::new(key, vec![0; 11 << 20])));
    }
    log
}

/// Asserts that version 0 refuses `transaction` without a change, as all releases without version 1
/// do. Returns the response of version 1.
fn refused_until_upgrade(log: &mut Log, transaction: Transaction) -> TransactionAnswer {
    let digest = log.store.digest();
    let refusal = Refusal::ReadsTooMuch {
        keys_max: 1_000_000,
        bytes_max: 32 << 20,
    };
    let response = log.apply(Command::Transaction(transaction.clone()));
    assert_eq!(
        (response.err(), log.store.digest()),
        (Some(refusal), digest)
    );
    log.store.version_agreed(LARGE_TRANSACTIONS);
    log.transact(transaction)
}

#[test]
fn deletes_over_key_limit_apply_only_from_version_1() {
    let mut log = Log::default();
    put_keys(&mut log, 8_000, None);
    let revision = log.store.contents().revision();
    // Version 0 counts the keys again for each delete.
    let deletes = (0..OPERATIONS_MAX).fold(Transaction::new(), |all, _| {
        all.then(Delete::new(KeyRange::all()))
    });
    let response = refused_until_upgrade(&mut log, deletes);
    assert_eq!(response.revision, revision.next());
    assert_eq!(log.store.contents().key_count(), 0);
}

#[test]
fn delete_over_byte_limit_applies_only_from_version_1() {
    let delete = Delete::new(KeyRange::all()).return_previous();
    let response = refused_until_upgrade(&mut with_large_values(), Transaction::new().then(delete));
    let [OperationAnswer::Delete { count, previous }] = &response.answers[..] else {
        panic!("the response belongs to no delete")
    };
    assert_eq!((*count, previous.len()), (3, 3));
}

#[test]
fn transaction_from_version_1_returns_whole_store_once() {
    let mut log = with_large_values();
    let once = Transaction::new().then(RangeQuery::new(KeyRange::all()));
    assert_eq!(
        refused_until_upgrade(&mut log, once.clone()).answers.len(),
        1
    );
    let twice = once.then(RangeQuery::new(KeyRange::all()));
    assert_eq!(
        log.store.preview(&twice).err(),
        Some(Refusal::ReadsTooMuch {
            keys_max: 1_000_006,
            bytes_max: (65 << 20) + 3,
        })
    );
}

#[test]
#[ignore = "takes about a minute without optimisation"]
fn million_keys_end_in_one_revision_by_delete_or_revocation() {
    const KEYS: usize = 1_050_000;
    let mut log = Log::default();
    let lease = LeaseId(7);
    let grant = Command::Grant {
        lease: Some(lease),
        ttl_seconds: 60,
    };
    log.apply(grant).unwrap();
    put_keys(&mut log, KEYS, Some(lease));
    let revision = log.store.contents().revision().next();
    let mut other = Log::default();
    other.store.contents = log.store.contents.clone();
    other.store.leases = log.store.leases.clone();
    let mut watch = log.store.watches().watch(KeyRange::prefix("k/"), None);

    let delete = Transaction::new()
        .when(Condition::missing("other"))
        .then(Delete::new(KeyRange::prefix("k/")));
    assert_eq!(refused_until_upgrade(&mut log, delete).revision, revision);
    let changes = watch.next().now_or_never().unwrap().unwrap();
    assert_eq!((changes.revision, changes.events.len()), (revision, KEYS));

    assert_eq!(
        other.apply(Command::Revoke(lease)),
        Ok(Done::Revision(revision))
    );
    assert_eq!(other.store.contents().key_count(), 0);
}

#[test]
fn freed_deletes_leave_same_state_on_restored_replica() {
    let mut log = Log::default();
    put_keys(&mut log, 100, None);
    log.put("twice", "1");
    let inner = |operation: Operation| Transaction::new().then(operation);
    let revision = log
        .transact(
            Transaction::new()
                .then(Delete::new(KeyRange::prefix("k/")))
                .then_transaction(inner(Put::new("twice", "2").into()))
                .then_transaction(inner(Delete::new("twice").into())),
        )
        .revision;
    log.put("k/0000001", "again");
    log.apply(Command::Compact(revision)).unwrap();
    let mut restored_before = restored(&log.store);
    let size_bytes = log.store.size_bytes();
    log.store.free_compacted_deletes();
    restored_before.free_compacted_deletes();
    assert!(log.store.size_bytes() < size_bytes / 2);

    let summary = |store: &Store| {
        let mut watch = store.watches().watch(KeyRange::all(), Some(revision));
        let events = watch.next().now_or_never().unwrap().unwrap().events;
        (events, store.size_bytes(), store.digest())
    };
    let expected = summary(&log.store);
    assert_eq!((expected.0.len(), &expected.0[0].before), (103, &None));
    assert_eq!(summary(&restored_before), expected);
    assert_eq!(summary(&restored(&log.store)), expected);
}

#[test]
fn negative_lease_id_is_granted_only_from_version_1() {
    let mut log = Log::default();
    let lease = LeaseId(i64::MIN);
    let grant = |lease| Command::Grant {
        lease: Some(lease),
        ttl_seconds: 2,
    };
    assert_eq!(
        Store::version_needed(&grant(lease)),
        log.store.machine_version()
    );
    assert_eq!(log.apply(grant(lease)), Err(Refusal::NoLease(lease)));
    log.store.version_agreed(NEGATIVE_LEASE_IDS);
    assert_eq!(
        log.apply(grant(LeaseId(0))),
        Err(Refusal::NoLease(LeaseId(0)))
    );
    log.apply(grant(lease)).unwrap();
    assert_eq!(lease.to_string(), "-8000000000000000");
    put_keys(&mut log, 1, Some(lease));
    log.store = restored(&log.store);
    assert_eq!(log.store.lease(lease).unwrap().keys.len(), 1);
    log.wait(4_000);
    assert_eq!(log.store.contents().key_count(), 0);
}
