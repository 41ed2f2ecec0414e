//! The store beside a naive model that keeps a whole copy of the keys for each revision.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::transaction::steps::{Branches, Step, steps};
use crate::{Detail, Direction, KeyValue, OrderBy, Property, RangeAnswer, Relation};

type Keys = BTreeMap<Bytes, KeyValue>;

/// All keys at each revision, from that of the new store on.
struct Model {
    states: Vec<Keys>,
    compacted: u64,
}

impl Model {
    fn revision(&self) -> Revision {
        Revision(self.states.len() as u64)
    }

    fn range(&self, keys: &Keys, query: &RangeQuery) -> RangeAnswer {
        let within = keys.values().filter(|pair| query.range.contains(&pair.key));
        let count = within.clone().count() as u64;
        let mut pairs: Vec<_> = within.filter(|pair| query.includes(pair)).cloned().collect();
        pairs.sort_by(|one, other| query.compare(one, other));
        let limit = query.limit.map_or(usize::MAX, |limit| limit as usize);
        let has_more = pairs.len() > limit;
        pairs.truncate(limit);
        RangeAnswer { revision: self.revision(), pairs, has_more, count }
    }

    fn state_at(&self, revision: Option<Revision>) -> Option<&Keys> {
        let revision = revision.unwrap_or(self.revision()).0;
        if revision < self.compacted { None } else { self.states.get((revision as usize).max(1) - 1) }
    }

    fn holds(&self, condition: &Condition) -> bool {
        let pairs = self.states.last().unwrap().values();
        let mut within = pairs.filter(|pair| condition.range.contains(&pair.key)).peekable();
        match within.peek() {
            Some(_) => within.all(|pair| condition.holds_for(Some(pair))),
            None => condition.holds_for(None),
        }
    }

    /// Carries out operations on `keys`. `None` if one cannot be.
    fn carry_out(
        &self,
        transaction: Branches<'_>,
        keys: &mut Keys,
        answers: &mut Vec<OperationAnswer>,
    ) -> Option<bool> {
        let (next, before) = (self.revision().next(), self.states.last().unwrap());
        let succeeded = transaction.conditions.iter().all(|condition| self.holds(condition));
        for step in steps(if succeeded { transaction.success } else { transaction.failure }) {
            let answer = match step {
                Step::Range(query) => {
                    let state = self.state_at(query.revision)?;
                    let mut answer = self.range(if query.revision.is_some() { state } else { keys }, query);
                    let changes = answers.iter().any(changes);
                    answer.revision = if changes { next } else { self.revision() };
                    OperationAnswer::Range(answer)
                }
                Step::Put(put) => {
                    let old = keys.get(&put.key).cloned();
                    let value = put.value.clone().or_else(|| Some(before.get(&put.key)?.value.clone()))?;
                    let now = KeyValue {
                        key: put.key.clone(),
                        value,
                        create_revision: old.as_ref().map_or(next, |old| old.create_revision),
                        mod_revision: next,
                        version: old.as_ref().map_or(0, |old| old.version) + 1,
                        lease: None,
                    };
                    keys.insert(put.key.clone(), now);
                    OperationAnswer::Put(old.filter(|_| put.returns_previous))
                }
                Step::Delete(delete) => {
                    let gone: Vec<_> =
                        keys.values().filter(|pair| delete.range.contains(&pair.key)).cloned().collect();
                    gone.iter().for_each(|pair| drop(keys.remove(&pair.key)));
                    let count = gone.len() as u64;
                    OperationAnswer::Delete {
                        count,
                        previous: if delete.returns_previous { gone } else { Vec::new() },
                    }
                }
                Step::Transaction(inner) => {
                    let at = answers.len();
                    answers.push(OperationAnswer::Transaction { succeeded: true, answers: 0 });
                    let succeeded = self.carry_out(inner, keys, answers)?;
                    let own = (answers.len() - at - 1) as u32;
                    answers[at] = OperationAnswer::Transaction { succeeded, answers: own };
                    continue;
                }
            };
            answers.push(answer);
        }
        Some(succeeded)
    }

    fn transact(&mut self, transaction: &Transaction) -> Option<TransactionAnswer> {
        transaction.check().ok()?;
        let (mut keys, mut answers) = (self.states.last().unwrap().clone(), Vec::new());
        let succeeded = self.carry_out(Branches::of(transaction), &mut keys, &mut answers)?;
        if answers.iter().any(changes) {
            self.states.push(keys);
        }
        Some(TransactionAnswer { revision: self.revision(), succeeded, answers })
    }
}

fn changes(answer: &OperationAnswer) -> bool {
    match answer {
        OperationAnswer::Put(_) => true,
        OperationAnswer::Delete { count, .. } => *count > 0,
        _ => false,
    }
}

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
    let (revision, limit) = (prop::option::of(1..12_u64), prop::option::of(0..4_u64));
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
    let relation =
        prop::sample::select(vec![Relation::Equal, Relation::NotEqual, Relation::Greater, Relation::Less]);
    let property = prop_oneof![
        (0..3_i64).prop_map(Property::Version),
        (0..9_i64).prop_map(Property::CreateRevision),
        (0..9_i64).prop_map(Property::ModRevision),
        (0..3_u8).prop_map(|value| Property::Value(vec![value].into())),
    ];
    let condition = (range(), relation, property)
        .prop_map(|(range, relation, what)| Condition::new(range, relation, what));
    let put = (key(), 0..3_u8, any::<(bool, bool)>()).prop_map(|(key, value, (keeps, returns))| {
        let mut put = Put::new(key, vec![value]);
        put.returns_previous = returns;
        if keeps { put.keep_value() } else { put }
    });
    let delete =
        (range(), any::<bool>()).prop_map(|(range, returns_previous)| Delete { range, returns_previous });
    let operation = prop_oneof![
        4 => put.prop_map(Operation::from),
        2 => delete.prop_map(Operation::from),
        2 => query().prop_map(Operation::from),
    ];
    let flat = (vec(condition, 0..3), vec(operation.clone(), 0..4), vec(operation, 0..3));
    let flat = flat.prop_map(|(conditions, success, failure)| Transaction { conditions, success, failure });
    flat.prop_recursive(2, 6, 2, |inner| {
        (inner.clone(), inner, any::<bool>()).prop_map(|(outer, inner, succeeds)| {
            if succeeds { outer.then_transaction(inner) } else { outer.otherwise_transaction(inner) }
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
        let wanted = model.state_at(query.revision).filter(|_| query.revision <= Some(model.revision()));
        let wanted = wanted.map(|keys| model.range(keys, query));
        assert_eq!(contents.range(query).ok(), wanted, "{query:?}");
        let without = query.clone().detail(Detail::Count);
        assert_eq!(
            contents.range(&without).ok().map(|answer| answer.count),
            wanted.map(|answer| answer.count)
        );
    }
    for (revision, events) in contents.changes_from(Revision(2)) {
        let [before, after] = [revision.prev(), revision].map(|at| &model.states[at.0 as usize - 1]);
        let mut state = before.clone();
        for event in events.iter() {
            assert_eq!(event.before.as_deref(), state.get(&event.now.key), "{revision}");
            match (!event.is_delete).then_some(&event.now) {
                Some(now) => drop(state.insert(now.key.clone(), now.as_ref().clone())),
                None => drop(state.remove(&event.now.key)),
            }
        }
        assert_eq!(&state, after, "{revision}");
    }
}

proptest! {
    #[test]
    fn the_store_does_what_the_model_does(
        actions in vec(prop_oneof![
            8 => transaction().prop_map(Action::Transact),
            1 => (1..10_u64).prop_map(Action::Compact),
            1 => Just(Action::Restore),
        ], 1..16),
        queries in vec(query(), 4),
    ) {
        let mut log = Log::default();
        let mut model = Model { states: vec![Keys::new()], compacted: 0 };
        for action in actions {
            match action {
                Action::Transact(transaction) => {
                    let answer = log.apply(Command::Transaction(transaction.clone())).ok();
                    let wanted = model.transact(&transaction).map(Done::Transaction);
                    prop_assert_eq!(answer, wanted, "{:?}", transaction);
                }
                Action::Compact(revision) => {
                    let compacts = revision > model.compacted && revision <= model.revision().0;
                    prop_assert_eq!(log.apply(Command::Compact(Revision(revision))).is_ok(), compacts);
                    model.compacted = if compacts { revision } else { model.compacted };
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
