//! Property test that compares the store with a naive model, which keeps a full copy of the keys
//! for each revision.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::tests::model::Model;
use crate::{Detail, Direction, OrderBy, Property, Relation};

fn key() -> impl Strategy<Value = Bytes> {
    prop::sample::select(vec!["a", "a0", "ab", "b", "c"]).prop_map(Bytes::from)
}

fn range() -> impl Strategy<Value = KeyRange> {
    prop_oneof![
        key().prop_map(KeyRange::key),
        key().prop_map(KeyRange::prefix),
        key().prop_map(KeyRange::starting_at),
        (key(), key()).prop_map(|(start, end)| KeyRange::between(start, end)),
        Just(KeyRange::all()),
    ]
}

fn query() -> impl Strategy<Value = RangeQuery> {
    let order = prop::sample::select(vec![
        OrderBy::Key,
        OrderBy::Version,
        OrderBy::CreateRevision,
        OrderBy::ModRevision,
        OrderBy::Value,
    ]);
    let direction = prop::sample::select(vec![Direction::Ascending, Direction::Descending]);
    let revision = prop::option::of(1..12_u64);
    let limit = prop::option::of(0..4_u64);
    let within = prop::option::of((0..9_u64, 0..9_u64));
    (range(), revision, limit, order, direction, within).prop_map(
        |(range, revision, limit, by, direction, within)| {
            let mut query = RangeQuery::new(range).order(by, direction);
            (query.revision, query.limit) = (revision.map(Revision), limit);
            match within {
                Some((first, last)) => query.put_within(Revision(first), Revision(last)),
                None => query,
            }
        },
    )
}

fn transaction() -> impl Strategy<Value = Transaction> {
    let relation = prop::sample::select(vec![
        Relation::Equal,
        Relation::NotEqual,
        Relation::Greater,
        Relation::Less,
    ]);
    let property = prop_oneof![
        (0..3_i64).prop_map(Property::Version),
        (0..9_i64).prop_map(Property::CreateRevision),
        (0..9_i64).prop_map(Property::ModRevision),
        (0..3_u8).prop_map(|value| Property::Value(vec![value].into())),
    ];
    let condition = (range(), relation, property)
        .prop_map(|(range, relation, property)| Condition::new(range, relation, property));
    let put = (key(), 0..3_u8, any::<(bool, bool)>()).prop_map(|(key, value, (keeps, returns))| {
        let mut put = Put::new(key, vec![value]);
        put.returns_previous = returns;
        if keeps { put.keep_value() } else { put }
    });
    let delete = (range(), any::<bool>()).prop_map(|(range, returns_previous)| Delete {
        range,
        returns_previous,
    });
    let operation = prop_oneof![
        4 => put.prop_map(Operation::from),
        2 => delete.prop_map(Operation::from),
        2 => query().prop_map(Operation::from),
    ];
    let flat = (
        vec(condition, 0..3),
        vec(operation.clone(), 0..4),
        vec(operation, 0..3),
    );
    let flat = flat.prop_map(|(conditions, success, failure)| Transaction {
        conditions,
        success,
        failure,
    });
    flat.prop_recursive(2, 6, 2, |inner| {
        (inner.clone(), inner, any::<bool>()).prop_map(|(outer, inner, succeeds)| {
            if succeeds {
                outer.then_transaction(inner)
            } else {
                outer.otherwise_transaction(inner)
            }
        })
    })
}

#[derive(Clone, Debug)]
enum Action {
    Transact(Transaction),
    Compact(u64),
    Restore,
}

fn check_history(store: &Store, model: &Model, queries: &[RangeQuery]) {
    let contents = store.contents();
    for query in queries {
        let expected = model.read(query, model.compacted..=model.revision());
        assert_eq!(contents.range(query), expected, "{query:?}");
        let count_only = query.clone().detail(Detail::Count);
        assert_eq!(
            contents.range(&count_only).map(|response| response.count),
            expected.map(|response| response.count)
        );
    }
    let events = contents
        .changes_from(Revision::ZERO)
        .flat_map(|(_, events)| events.iter().cloned());
    assert_eq!(
        events.collect::<Vec<_>>(),
        model.changes(&KeyRange::all(), model.compacted, model.revision())
    );
}

proptest! {
    #[test]
    fn store_under_random_commands_matches_model(
        actions in vec(prop_oneof![
            8 => transaction().prop_map(Action::Transact),
            1 => (1..10_u64).prop_map(Action::Compact),
            1 => Just(Action::Restore),
        ], 1..16),
        queries in vec(query(), 4),
    ) {
        let mut log = Log::default();
        let mut model = Model::default();
        for action in actions {
            match action {
                Action::Transact(transaction) => {
                    let response = log.apply(Command::Transaction(transaction.clone()));
                    let expected = model.transact(&transaction).map(Done::Transaction);
                    prop_assert_eq!(response, expected, "{:?}", transaction);
                }
                Action::Compact(revision) => {
                    let expected = model.compact(Revision(revision), model.revision()).map(Done::Revision);
                    prop_assert_eq!(log.apply(Command::Compact(Revision(revision))), expected);
                }
                Action::Restore => {
                    let restored = restored(&log.store);
                    prop_assert_eq!(restored.digest(), log.store.digest());
                    prop_assert_eq!(restored.contents().live_bytes(), log.store.contents().live_bytes());
                    log.store = restored;
                }
            }
            check_history(&log.store, &model, &queries);
        }
    }
}
