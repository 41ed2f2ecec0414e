//! Unit tests of the store: revisions, transactions, compaction and snapshots.

mod lease_timer;
mod leases;
mod model;
mod paging;
mod restores;
mod versions;

use bytes::Bytes;
use quorate_consensus_api::{ApplyContext, Index, LogTime, Snapshot, StateMachine};

use super::*;
use crate::{
    Command, Condition, Delete, KeyRange, Operation, OperationAnswer, Put, RangeQuery, Revision,
    Transaction, TransactionAnswer,
};

/// A store that applies commands sequentially, each as its own log entry.
#[derive(Default)]
struct Log {
    store: Store,
    index: u64,
    time: LogTime,
}

impl Log {
    fn apply(&mut self, command: Command) -> Answer {
        self.index += 1;
        let at = ApplyContext {
            index: Index(self.index),
            offset: 0,
            time: self.time,
        };
        self.store.apply(at, command)
    }

    /// Advances log time by `millis`, with a `Command::Tick` every 500 ms, as on an idle cluster.
    fn wait(&mut self, millis: u64) {
        for _ in 0..millis / 500 {
            self.time.0 += 500;
            self.apply(Command::Tick).unwrap();
        }
    }

    fn transact(&mut self, transaction: Transaction) -> TransactionAnswer {
        match self.apply(Command::Transaction(transaction)) {
            Ok(Done::Transaction(response)) => response,
            other => panic!("{other:?}"),
        }
    }

    fn put(&mut self, key: &'static str, value: &'static str) -> Revision {
        self.transact(Transaction::new().then(Put::new(key, value)))
            .revision
    }
}

fn restored(store: &Store) -> Store {
    let mut bytes = Vec::new();
    store.snapshot().write_to(&mut bytes).unwrap();
    let mut restored = Store::default();
    restored.restore(&mut &bytes[..]).unwrap();
    restored
}

#[test]
fn revision_increments_only_on_change() {
    let mut log = Log::default();
    assert_eq!(
        log.transact(Transaction::new().then(Delete::new("a")))
            .revision,
        Revision(1)
    );
    assert_eq!(log.put("a", "1"), Revision(2));
    assert_eq!(
        log.put("a", "1"),
        Revision(3),
        "a put of an equal value also creates a revision"
    );
    let both = Transaction::new()
        .then(Put::new("a", "2"))
        .then(Put::new("b", "2"));
    assert_eq!(log.transact(both).revision, Revision(4));
    let b = log.store.contents().get(b"b").unwrap();
    assert_eq!(
        (b.create_revision, b.mod_revision, b.version),
        (Revision(4), Revision(4), 1)
    );
}

#[test]
fn earlier_writes_visible_to_operations_but_not_nested_conditions() {
    let mut log = Log::default();
    let inner = Transaction::new()
        .when(Condition::missing("a"))
        .then(RangeQuery::new("a"));
    let response = log.transact(
        Transaction::new()
            .then(Put::new("a", "1"))
            .then_transaction(inner),
    );
    let [
        OperationAnswer::Put(None),
        OperationAnswer::Transaction {
            succeeded: true,
            answers: 1,
        },
        read,
    ] = &response.answers[..]
    else {
        panic!("{response:?}")
    };
    let OperationAnswer::Range(read) = read else {
        panic!("{read:?}")
    };
    assert_eq!(
        (read.count, read.revision, &read.pairs[0].value[..]),
        (1, Revision(2), &b"1"[..])
    );
}

#[test]
fn key_put_and_deleted_in_one_revision_is_never_readable() {
    let mut log = Log::default();
    let inner = |operation: Operation| Transaction::new().then(operation);
    let put = Put::new("a", "1").into();
    let delete = Delete::new("a").into();
    log.transact(
        Transaction::new()
            .then_transaction(inner(put))
            .then_transaction(inner(delete)),
    );
    for store in [restored(&log.store), log.store] {
        let count = |revision| {
            store
                .contents()
                .range(&RangeQuery::new("a").at(Revision(revision)))
                .unwrap()
                .count
        };
        assert_eq!((count(1), count(2)), (0, 0));
        assert_eq!(
            store
                .contents()
                .changes_from(Revision(2))
                .next()
                .unwrap()
                .1
                .len(),
            2
        );
    }
}

#[test]
fn transaction_rejected_changes_nothing() {
    let mut log = Log::default();
    log.put("a", "1");
    for refused in [
        Transaction::new()
            .then(Put::new("b", "1"))
            .then(RangeQuery::new("a").at(Revision(9))),
        Transaction::new()
            .then(Put::new("b", "1"))
            .then(Put::new("c", "1").lease(LeaseId(7))),
        Transaction::new()
            .then(Put::new("b", "1"))
            .then(Put::new("c", "1").keep_value()),
    ] {
        log.apply(Command::Transaction(refused)).unwrap_err();
    }
    assert_eq!(log.store.contents().revision(), Revision(2));
    assert!(log.store.contents().get(b"b").is_none());
}

#[test]
fn compaction_keeps_its_revision_and_frees_older_revisions() {
    let mut log = Log::default();
    for _ in 0..1000 {
        log.put("a", "1");
    }
    log.apply(Command::Compact(Revision(900))).unwrap();
    let read = |log: &Log, revision| {
        log.store
            .contents()
            .range(&RangeQuery::new("a").at(Revision(revision)))
    };
    assert_eq!(
        read(&log, 899),
        Err(Refusal::Compacted {
            asked: Revision(899),
            compacted: Revision(900)
        })
    );
    assert_eq!(
        read(&log, 900).unwrap().pairs[0].mod_revision,
        Revision(900)
    );
    log.apply(Command::Compact(Revision(900))).unwrap_err();
    log.wait(20_000);
    assert_eq!(
        log.store
            .contents()
            .changes_from(Revision::ZERO)
            .next()
            .unwrap()
            .0,
        Revision(900)
    );
    assert_eq!(log.store.contents().replaced_count(), 102);
}

#[test]
fn reclaim_under_sustained_writes_bounds_history() {
    let mut log = Log::default();
    for round in 0..100_u64 {
        let many = (0..128).fold(Transaction::new(), |all, key| {
            all.then(Put::new(format!("{key}"), "1"))
        });
        let newest = log.transact(many).revision;
        log.apply(Command::Compact(newest)).unwrap();
        assert!(log.store.contents().replaced_count() <= 4 * 128, "{round}");
    }
}

#[test]
fn select_over_key_limit_returns_none_at_any_revision() {
    let mut log = Log::default();
    for key in ["a", "b", "c"] {
        log.transact(Transaction::new().then(Put::new(key, "1")));
    }
    let contents = log.store.contents();
    let all = RangeQuery::new(KeyRange::all()).limit(1);
    assert_eq!(contents.select(&all, 2), Ok(None));
    assert_eq!(contents.select(&all.clone().at(Revision(2)), 2), Ok(None));
    let found = contents.select(&all, 3).unwrap().unwrap();
    assert_eq!(
        (found.pairs.len(), found.has_more, found.count),
        (1, true, 3)
    );
}

#[test]
fn select_does_not_count_compacted_unreclaimed_keys() {
    let mut log = Log::default();
    let many = (0..128).fold(Transaction::new(), |all, key| {
        all.then(Put::new(format!("{key}"), "1"))
    });
    log.transact(many);
    log.transact(Transaction::new().then(Delete::new(KeyRange::all())));
    let kept_revision = log
        .transact(Transaction::new().then(Put::new("a", "1")))
        .revision;
    log.transact(Transaction::new().then(Put::new("a", "2")));
    log.apply(Command::Compact(kept_revision)).unwrap();
    assert!(log.store.contents().replaced_count() > 1);
    let found = log
        .store
        .contents()
        .select(&RangeQuery::new(KeyRange::all()).at(kept_revision), 1);
    assert_eq!(found.unwrap().unwrap().count, 1);
}

#[test]
fn pages_concatenated_equal_full_range() {
    let mut log = Log::default();
    for key in 0..100 {
        log.transact(Transaction::new().then(Put::new(format!("{key:02}"), vec![0; key])));
    }
    let contents = log.store.contents().clone();
    log.transact(Transaction::new().then(Delete::new(KeyRange::all())));
    let whole = contents
        .range(&RangeQuery::new(KeyRange::all()))
        .unwrap()
        .pairs;
    for contents in [&contents, log.store.contents()] {
        let mut pages = Vec::new();
        let mut next = Vec::new();
        loop {
            let query = RangeQuery::new(KeyRange::starting_at(next))
                .at(Revision(101))
                .limit(7);
            let (page, has_more) = contents.page(&query, 400).unwrap();
            next = [&page.last().unwrap().key[..], b"\0"].concat();
            pages.push(page);
            if !has_more {
                break;
            }
        }
        assert_eq!(
            (pages[0].len(), pages[13].len()),
            (7, 5),
            "page 0 ends at the key limit, page 13 at the byte limit"
        );
        assert_eq!(pages.concat(), whole);
    }
}

#[test]
fn digest_at_revision_is_unchanged_by_later_writes() {
    let mut log = Log::default();
    log.put("a", "1");
    let before = log.store.contents().digest_at(Revision(2)).unwrap();
    log.put("a", "2");
    assert_eq!(log.store.contents().digest_at(Revision(2)), Ok(before));
    assert_ne!(log.store.contents().digest_at(Revision(3)), Ok(before));
    log.store.contents().digest_at(Revision(4)).unwrap_err();
}

#[test]
fn preview_matches_transaction_and_changes_nothing() {
    let mut log = Log::default();
    log.put("a", "1");
    let transaction = Transaction::new()
        .then(Put::new("b", "1"))
        .then(RangeQuery::new(KeyRange::all()));
    let preview = log.store.preview(&transaction).unwrap();
    assert_eq!(log.store.contents().revision(), Revision(2));
    assert_eq!(log.transact(transaction), preview);
}

#[test]
fn history_bytes_drop_after_compaction() {
    let mut log = Log::default();
    for _ in 0..100 {
        log.put("a", "1");
    }
    log.transact(Transaction::new().then(Delete::new("a")));
    let bytes = |store: &Store| {
        (
            store.contents().live_bytes(),
            store.contents().history_bytes(),
        )
    };
    assert_eq!(
        (bytes(&log.store), bytes(&restored(&log.store))),
        ((0, 200), (0, 200))
    );
    log.apply(Command::Compact(Revision(102))).unwrap();
    (0..4).for_each(|_| drop(log.apply(Command::Tick)));
    assert_eq!(
        bytes(&log.store),
        (0, 2),
        "only the pair that the last change deleted remains"
    );
}

#[test]
fn transaction_over_read_limit_is_rejected() {
    let mut log = Log::default();
    for key in ["a", "b", "c", "d"] {
        log.transact(Transaction::new().then(Put::new(key, vec![0; 1 << 20])));
    }
    let read = |times: usize| {
        (0..times).fold(Transaction::new(), |all, _| {
            all.then(RangeQuery::new(KeyRange::all()))
        })
    };
    assert_eq!(log.transact(read(7)).answers.len(), 7);
    let long = Transaction::new().then(Put::new("e", vec![0; 8 << 20]));
    let reads_own_write = (0..5).fold(long, |all, _| all.then(RangeQuery::new("e")));
    for too_much in [read(8), reads_own_write] {
        let refused = log.apply(Command::Transaction(too_much));
        assert!(
            matches!(refused, Err(Refusal::ReadsTooMuch { .. })),
            "{refused:?}"
        );
    }
}

#[test]
fn snapshot_truncated_or_with_trailing_bytes_is_rejected() {
    let mut log = Log::default();
    log.put("a", "1");
    log.put("b", "2");
    let mut bytes = Vec::new();
    log.store.snapshot().write_to(&mut bytes).unwrap();
    Store::proofread(0, &mut &bytes[..]).unwrap();
    for cut in 0..bytes.len() {
        Store::proofread(0, &mut &bytes[..cut]).unwrap_err();
    }
    bytes.push(0);
    Store::proofread(0, &mut &bytes[..]).unwrap_err();
}

#[test]
fn size_counts_history_until_compaction_on_every_replica() {
    let mut log = Log::default();
    log.put("a", "1");
    let first = log.store.size_bytes();
    for _ in 0..1_000 {
        let put = Command::Transaction(Transaction::new().then(Put::new("a", "1")));
        let before = log.store.size_bytes();
        let added_bytes_max = put.added_bytes_max();
        log.apply(put).unwrap();
        assert!((before + 1..=before + added_bytes_max).contains(&log.store.size_bytes()));
    }
    log.apply(Command::Compact(log.store.contents().revision()))
        .unwrap();
    assert!(
        log.store.contents().replaced_count() > 500,
        "most of the history is not reclaimed yet"
    );
    assert!(log.store.size_bytes() < 2 * first);
    assert_eq!(restored(&log.store).size_bytes(), log.store.size_bytes());
    log.transact(Transaction::new().then(Put::new("b", vec![0; 1 << 20])));
    assert_eq!(
        log.store.contents().replaced_count(),
        1,
        "a large value reclaims as much as it adds"
    );
}
