//! Compares the halves of a split with a model, after seeded random commands.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use quorate_consensus_api::{Outbox, Payload};
use quorate_partitions::{DiskPartition, KeyRange, Page};

use super::*;
use crate::command::{Internal, Kind};

/// All that the keys of a database have.
#[derive(Clone, Default, PartialEq, Debug)]
struct Model {
    sums: BTreeMap<Vec<u8>, u64>,
    notes: BTreeMap<(Vec<u8>, u64), String>,
    timers: BTreeMap<(Vec<u8>, u8), u64>,
    events: Vec<(u64, Vec<u8>, u8)>,
}

impl Model {
    fn apply(&mut self, key: &str, change: Change) {
        let key = key.as_bytes().to_vec();
        match change {
            Change::Add(euros) => *self.sums.entry(key).or_default() += euros,
            Change::Note(id, Some(text)) => _ = self.notes.insert((key, id), text),
            Change::Note(id, None) => _ = self.notes.remove(&(key, id)),
            Change::Timer(timer, Some(due)) => _ = self.timers.insert((key, timer), due),
            Change::Timer(timer, None) => _ = self.timers.remove(&(key, timer)),
            Change::Emit(event) => self.events.push((self.events.len() as u64 + 1, key, event)),
            Change::Steal(_) | Change::Scan => unreachable!(),
        }
    }

    fn part(&self, has_key: impl Fn(&[u8]) -> bool) -> Self {
        let mut part = self.clone();
        part.sums.retain(|key, _| has_key(key));
        part.notes.retain(|(key, _), _| has_key(key));
        part.timers.retain(|(key, _), _| has_key(key));
        part.events.retain(|(_, key, _)| has_key(key));
        part
    }

    /// Reads `state`. Fires each timer at its time, and finds it by its event.
    fn drain(state: &Temporary) -> Result<Self> {
        let take_events = || -> Result<Vec<_>> {
            let events = state.pending(usize::MAX)?;
            state.run(Redb::<Accounts>::acknowledge(u64::MAX));
            let events = events.into_iter();
            Ok(events.map(|(n, it)| (n, it.key, it.value)).collect())
        };
        let mut found = Self {
            events: take_events()?,
            ..Self::default()
        };
        let mut last_number = found.events.last().map_or(0, |event| event.0);
        while let Some((due, fire)) = state.next_timer()? {
            state.apply_at(due.0, fire)?;
            let events = take_events()?;
            assert!(!events.is_empty(), "the earliest timer fires");
            for (number, key, timer) in events {
                assert!(number > last_number, "the numbers of events rise");
                last_number = number;
                assert_eq!(found.timers.insert((key, timer), due.0), None);
            }
        }
        state.read(|rows| {
            for row in rows.scan(SUMS, ..)? {
                let row = row?;
                found.sums.insert(row.key, row.value);
            }
            for row in rows.scan(NOTES, ..)? {
                let row = row?;
                found.notes.insert((row.key, row.id), row.value);
            }
            Ok(found)
        })
    }
}

/// Short keys, many of which are prefixes of others.
fn key() -> impl Strategy<Value = String> {
    "[\0ab]{0,2}"
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        (0..200_u64).prop_map(Change::Add),
        (0..3_u64, prop::option::of("x{0,40}")).prop_map(|(id, text)| Change::Note(id, text)),
        (0..3_u8, prop::option::of(0..300_u64)).prop_map(|(id, due)| Change::Timer(id, due)),
        any::<u8>().prop_map(Change::Emit),
    ]
}

/// Returns the keys of a page.
fn keys_of(page: &Command<(String, Change)>) -> Vec<bytes::Bytes> {
    match page.kind() {
        Kind::Internal(Internal::InsertPage(page)) => {
            page.rows.iter().map(|row| row.key.clone()).collect()
        }
        _ => unreachable!(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 48,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        max_shrink_iters: 50,
        ..ProptestConfig::default()
    })]

    #[test]
    fn split_moves_all_state_of_its_keys_and_nothing_else(
        changes in prop::collection::vec((key(), change()), 0..40),
        start in key(),
        end in prop::option::of(key()),
        bytes_max in 0..200_usize,
    ) {
        let old = Temporary::<Accounts>::new();
        let new = Temporary::<Accounts>::new();
        let mut model = Model::default();
        for (key, change) in changes {
            old.run(command(&key, change.clone()));
            model.apply(&key, change);
        }
        let bytes = old.size_bytes().unwrap();
        let moved = KeyRange { start: start.into(), end: end.map(Into::into) };
        let mut rest = moved.clone();
        while let Some(Page { command, next }) = old.copy_range(&rest, bytes_max).unwrap() {
            let of_page = KeyRange { end: next.clone().or(rest.end.clone()), ..rest.clone() };
            prop_assert!(keys_of(&command).iter().all(|key| of_page.contains(key)));
            let encoded = command.into_bytes().unwrap();
            new.run(Command::decode(encoded).unwrap());
            let Some(next) = next else { break };
            prop_assert!(next > rest.start);
            rest.start = next;
        }
        old.run(Redb::<Accounts>::delete_range(moved.clone()));

        prop_assert_eq!(old.size_bytes().unwrap() + new.size_bytes().unwrap(), bytes);
        prop_assert_eq!(Model::drain(&new).unwrap(), model.part(|key| moved.contains(key)));
        prop_assert_eq!(Model::drain(&old).unwrap(), model.part(|key| !moved.contains(key)));
        old.run(Redb::<Accounts>::delete_range(KeyRange::all()));
        prop_assert_eq!(old.size_bytes(), Some(0));
    }
}

#[test]
fn page_ends_at_first_key_beyond_its_size() {
    let state = Temporary::<Accounts>::new();
    for key in ["a", "a", "b", "c"] {
        state.run(command(key, Change::Emit(0)));
    }
    let next = |bytes_max| {
        let page = state.copy_range(&KeyRange::all(), bytes_max);
        page.unwrap().unwrap().next
    };
    assert_eq!(
        [1, 40, 99].map(next),
        [Some("b".into()), Some("c".into()), None]
    );
}

#[test]
fn split_key_divides_bytes_most_evenly() {
    let state = Temporary::<Accounts>::new();
    let note = |key, bytes| state.run(command(key, Change::Note(0, Some("x".repeat(bytes)))));
    note("a", 100);
    state.run(command("a", Change::Add(1)));
    assert_eq!(state.split_key(), None);
    ["b", "c", "d"]
        .into_iter()
        .for_each(|key| _ = note(key, 100));
    assert_eq!(state.split_key(), Some("c".into()));
    note("d", 1000);
    assert_eq!(state.split_key(), Some("d".into()));
    note("a", 9000);
    assert_eq!(state.split_key(), Some("b".into()));
}
