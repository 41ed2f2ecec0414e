//! The results and the costs of limited queries and lagging watches, in stores whose trees and
//! histories have many nodes and segments.

use futures::FutureExt;
use quorate_consensus_api::Prng;

use super::*;
use crate::tests::model::Model;
use crate::{Detail, Import, KeyValue};

fn key(number: u64) -> Bytes {
    format!("{number:05}").into()
}

/// Returns a range of at most `len_max` of the 100 keys.
fn random_range(random: &mut Prng, len_max: u64) -> KeyRange {
    let start = random.below(100);
    match random.below(4) {
        0 => KeyRange::key(key(start)),
        _ => KeyRange::between(key(start), key(start + random.below(len_max))),
    }
}

fn random_transaction(random: &mut Prng) -> Transaction {
    let mut transaction = Transaction::new();
    for _ in 0..=random.below(3) {
        transaction = match random.below(8) {
            0 => transaction.then(Delete::new(random_range(random, 15))),
            1 => transaction.then(RangeQuery::new(random_range(random, 100)).limit(1)),
            _ => transaction.then(Put::new(key(random.below(100)), "")),
        };
    }
    transaction
}

fn check_page(store: &Store, model: &Model, random: &mut Prng) {
    let revision = Revision(1 + random.below(model.revision().0));
    let query = RangeQuery::new(random_range(random, 100)).at(revision);
    let query = query.limit(random.below(5));
    let expected = model.read(&query, model.compacted..=model.revision());
    assert_eq!(store.contents().range(&query), expected, "{query:?}");
    let counted = store.contents().range(&query.detail(Detail::Count));
    assert_eq!(counted.map(|it| it.count), expected.map(|it| it.count));
}

fn check_watch(store: &Store, model: &Model, random: &mut Prng) {
    let first = Revision(1 + random.below(model.revision().0)).max(model.compacted);
    let range = random_range(random, 30);
    let mut watch = store.watches().watch(range.clone(), Some(first));
    let mut events = Vec::new();
    while watch.progress().is_none() {
        if let Some(changes) = watch.next().now_or_never() {
            events.extend(changes.unwrap().events);
        }
    }
    assert_eq!(events, model.changes(&range, first, model.revision()));
}

#[test]
fn pages_and_lagging_watches_match_model() {
    for seed in 0..20 {
        let random = &mut Prng(seed);
        let mut log = Log::default();
        let mut model = Model::default();
        for _ in 0..250 {
            match random.below(60) {
                0 => {
                    let revision = Revision(1 + random.below(model.revision().0));
                    let expected = model.compact(revision, model.revision());
                    let response = log.apply(Command::Compact(revision));
                    assert_eq!(response, expected.map(Done::Revision));
                }
                1 => log.store = restored(&log.store),
                _ => {
                    let transaction = random_transaction(random);
                    let expected = model.transact(&transaction).map(Done::Transaction);
                    assert_eq!(log.apply(Command::Transaction(transaction)), expected);
                }
            }
            check_page(&log.store, &model, random);
            check_watch(&log.store, &model, random);
        }
    }
}

#[test]
fn page_visits_few_of_5000_keys_at_any_revision() {
    const KEYS: u64 = 5000;
    let put_all = |log: &mut Log| {
        for number in 0..KEYS {
            log.transact(Transaction::new().then(Put::new(key(number * 7919 % KEYS), "")));
        }
    };
    let check = |log: &Log, revision, count| {
        let page = RangeQuery::new(KeyRange::starting_at(key(100))).at(revision);
        for query in [page.clone().limit(10), page.detail(Detail::Count)] {
            let found = log.store.contents().select(&query, 100).unwrap();
            assert_eq!(found.map(|found| found.count), Some(count));
        }
    };
    let mut log = Log::default();
    put_all(&mut log);
    let listed = log.store.contents().revision();
    check(&log, listed, KEYS - 100);
    put_all(&mut log);
    check(&log, listed, KEYS - 100);
    log.put("02500 is new", "");
    log.transact(Transaction::new().then(Delete::new(key(3000))));
    check(&log, listed, KEYS - 100);
    let deleted = log.transact(Transaction::new().then(Delete::new(key(4000))));
    check(&log, deleted.revision, KEYS - 101);
}

fn imported_pair(create_revision: u64, mod_revision: u64, version: u64) -> KeyValue {
    KeyValue {
        key: key(0),
        create_revision: Revision(create_revision),
        mod_revision: Revision(mod_revision),
        version,
        ..KeyValue::default()
    }
}

fn count_at(store: &Store, revision: u64) -> u64 {
    let query = RangeQuery::new(KeyRange::all()).at(Revision(revision));
    let counted = store.contents().range(&query.detail(Detail::Count));
    counted.unwrap().count
}

#[test]
fn key_overwritten_and_deleted_in_one_revision_counts_before_it() {
    let mut import = Import::new(Revision::ZERO);
    import.put(imported_pair(2, 2, 1)).unwrap();
    import.put(imported_pair(2, 3, 2)).unwrap();
    import.delete(key(0), Revision(3)).unwrap();
    let store = import.finish(Revision(3));
    assert_eq!([1, 2, 3].map(|it| count_at(&store, it)), [0, 1, 0]);
}

#[test]
fn imported_key_with_future_create_revision_counts() {
    let mut import = Import::new(Revision::ZERO);
    import.put(imported_pair(9, 2, 1)).unwrap();
    import.put(imported_pair(9, 3, 2)).unwrap();
    let store = import.finish(Revision(3));
    assert_eq!([2, 3].map(|it| count_at(&store, it)), [1, 1]);
}
