//! Tests of the watch guarantees under random interleavings of writes, snapshots and slow watchers.

use std::io::{self, Read};

use futures::FutureExt;
use proptest::collection::vec;
use proptest::prelude::*;
use quorate_consensus_api::{ApplyContext, Index, LogTime, Snapshot, StateMachine};

use super::*;
use crate::watch::history_index::HistoryIndex;
use crate::{Command, Delete, Put, Store, Transaction};

#[derive(Clone, Debug)]
enum Step {
    Put(&'static str),
    DeleteAll,
    /// Starts a watch on the range. The number is subtracted from the next revision, so a negative
    /// number starts in the future.
    Watch(KeyRange, i64),
    /// Drains the watch with this index.
    Receive(usize),
    Compact,
    Restore,
}

fn step() -> impl Strategy<Value = Step> {
    let ranges = vec![
        KeyRange::key("a"),
        KeyRange::prefix("a"),
        KeyRange::all(),
        KeyRange::between("ab", "c"),
    ];
    prop_oneof![
        8 => prop::sample::select(vec!["a", "ab", "b", "c"]).prop_map(Step::Put),
        1 => Just(Step::DeleteAll),
        3 => (prop::sample::select(ranges), -2..8_i64).prop_map(|(range, back)| Step::Watch(range, back)),
        6 => (0..4_usize).prop_map(Step::Receive),
        1 => Just(Step::Compact),
        1 => Just(Step::Restore),
    ]
}

/// A watch, with the events that it has delivered.
struct Watcher {
    watch: Watch,
    seen: Vec<Event>,
    is_refused: bool,
}

impl Watcher {
    fn receive(&mut self, compacted: Revision) {
        // A watch that reads the history may wake itself and return `Pending`, so poll repeatedly.
        let mut polls_left = 20;
        while polls_left > 0 {
            let Some(received) = self.watch.next().now_or_never() else {
                polls_left -= 1;
                continue;
            };
            match received {
                Ok(changes) => {
                    assert_eq!(
                        Some(changes.revision),
                        changes.events.last().map(|event| event.now.mod_revision)
                    );
                    self.seen.extend(changes.events);
                }
                Err(refusal) => {
                    assert!(
                        matches!(refusal, Refusal::Compacted { asked, .. } if asked < compacted),
                        "{refusal}"
                    );
                    self.is_refused = true;
                    return;
                }
            }
        }
    }

    /// Checks that the delivered events are a prefix of the expected events, and complete up to the
    /// reported progress.
    fn check(&self, history: &[Event]) {
        let is_match = |event: &&Event| {
            event.now.mod_revision >= self.watch.first && self.watch.range.contains(&event.now.key)
        };
        let expected: Vec<_> = history.iter().filter(is_match).cloned().collect();
        assert_eq!(
            self.seen,
            expected[..self.seen.len()],
            "events are delivered in order, each once"
        );
        let next = expected
            .get(self.seen.len())
            .map(|event| event.now.mod_revision);
        let last = self.seen.last().map(|event| event.now.mod_revision);
        assert!(
            next.is_none() || next != last,
            "revision {next:?} was delivered only in part"
        );
        if let Some(progress) = self.watch.progress().filter(|_| !self.is_refused) {
            assert!(
                next.is_none_or(|next| next > progress),
                "{next:?} was still to come at {progress}"
            );
        }
    }
}

fn apply(store: &mut Store, index: u64, command: Command) {
    let _ = store.apply(
        ApplyContext {
            index: Index(index),
            offset: 0,
            time: LogTime::ZERO,
        },
        command,
    );
}

/// An empty input that calls a function when it is read.
struct OnRead<F>(F);

impl<F: FnMut()> Read for OnRead<F> {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        (self.0)();
        Ok(0)
    }
}

#[test]
fn restore_frees_old_values_first_and_lagging_watch_misses_nothing() {
    let mut store = Store::default();
    let put = Transaction::new().then(Put::new("a", "1"));
    apply(&mut store, 1, Command::Transaction(put));
    let revision = store.contents().revision();
    let old_value = Arc::downgrade(store.contents().get(b"a").unwrap());
    let mut watch = store.watches().watch(KeyRange::all(), Some(revision));
    let mut snapshot = Vec::new();
    store.snapshot().write_to(&mut snapshot).unwrap();
    let first_read = OnRead(|| {
        assert_eq!(old_value.strong_count(), 0);
        assert!(watch.next().now_or_never().is_none());
        assert_eq!(watch.progress(), None);
    });
    store.restore(&mut first_read.chain(&snapshot[..])).unwrap();
    let changes = watch.next().now_or_never().unwrap().unwrap();
    assert_eq!((changes.revision, changes.events.len()), (revision, 1));
}

proptest! {
    #[test]
    fn watch_delivers_every_change_once_in_order(steps in vec(step(), 1..60)) {
        let mut store = Store::default();
        let mut watchers = Vec::<Watcher>::new();
        let mut history = Vec::new();
        for (index, step) in (1..).zip(steps) {
            let newest = store.contents().revision();
            match step {
                Step::Put(key) => {
                    apply(&mut store, index, Command::Transaction(Transaction::new().then(Put::new(key, "1"))));
                }
                Step::DeleteAll => {
                    let all = Transaction::new().then(Delete::new(KeyRange::all()));
                    apply(&mut store, index, Command::Transaction(all));
                }
                Step::Watch(range, back) => {
                    let first = Revision(newest.next().0.saturating_add_signed(-back).max(1));
                    let watch = store.watches().watch(range, Some(first));
                    watchers.push(Watcher { watch, seen: Vec::new(), is_refused: false });
                }
                Step::Receive(number) => {
                    if let Some(watcher) = watchers.get_mut(number) {
                        watcher.receive(store.contents().compacted());
                    }
                }
                Step::Compact => apply(&mut store, index, Command::Compact(newest)),
                Step::Restore => {
                    let mut bytes = Vec::new();
                    store.snapshot().write_to(&mut bytes).unwrap();
                    store.restore(&mut &bytes[..]).unwrap();
                }
            }
            let new = store.contents().changes_from(newest.next());
            history.extend(new.flat_map(|(_, events)| events.iter().cloned()));
            watchers.iter().for_each(|watcher| watcher.check(&history));
        }
        for watcher in &mut watchers {
            watcher.receive(store.contents().compacted());
            watcher.check(&history);
            let progress = watcher.watch.progress();
            prop_assert!(watcher.is_refused || progress.is_some() || watcher.watch.first > store.contents().revision());
        }
    }
}

#[test]
fn watch_wakes_on_change_and_unregisters_on_drop() {
    let mut store = Store::default();
    let watches = store.watches();
    let mut watch = watches.watch("a", None);
    let put = |key| Command::Transaction(Transaction::new().then(Put::new(key, "1")));
    let changes = futures::executor::block_on(async {
        let (changes, ()) = tokio::join!(watch.next(), async {
            apply(&mut store, 1, put("b"));
            apply(&mut store, 2, put("a"));
        });
        changes.unwrap()
    });
    assert_eq!((changes.revision, changes.events.len()), (Revision(3), 1));
    drop(watch);
    assert!(
        format!("{watches:?}").contains("inboxes: {}"),
        "{watches:?}"
    );
}

#[test]
fn watch_on_new_store_reports_first_revision_as_progress() {
    let watches = Store::default().watches();
    assert_eq!(watches.revision(), Revision::FIRST);
    let from_now = watches.watch("a", None);
    assert_eq!(
        (from_now.first, from_now.progress()),
        (Revision(2), Some(Revision::FIRST))
    );
}

#[test]
fn large_delete_reaches_exactly_the_watches_of_its_keys() {
    let mut store = Store::default();
    let puts = (10..50).fold(Transaction::new(), |all, number| {
        all.then(Put::new(number.to_string(), "1"))
    });
    apply(&mut store, 1, Command::Transaction(puts));
    let mut watches = [
        (KeyRange::key("17"), 1),
        (KeyRange::key("47"), 0),
        (KeyRange::prefix("2"), 10),
        (KeyRange::prefix("4"), 0),
        (KeyRange::between("35", "45"), 5),
    ]
    .map(|(range, count)| (store.watches().watch(range, None), count));
    let delete = Transaction::new().then(Delete::new(KeyRange::between("10", "40")));
    apply(&mut store, 2, Command::Transaction(delete));
    for (watch, count) in &mut watches {
        assert_eq!(watch.progress().is_none(), *count > 0);
        let changes = watch.next().now_or_never();
        assert_eq!(
            changes.map_or(0, |changes| changes.unwrap().events.len()),
            *count
        );
    }
}

#[test]
fn lagging_watches_sort_history_once_and_then_visit_few_events() {
    const KEYS: u64 = 10 * 2048;
    let key = |number: u64| (number * 7919 % KEYS).to_string();
    let mut store = Store::default();
    for number in 0..KEYS {
        let put = Transaction::new().then(Put::new(key(number), ""));
        apply(&mut store, 1, Command::Transaction(put));
    }
    let mut index = HistoryIndex::<2048>::default();
    let mut visited_events = |number, first| {
        let range = KeyRange::key(key(number));
        let mut next = Some(Revision(first));
        let mut found = Vec::new();
        let mut visited = 0;
        while let Some(first) = next {
            let batch = index.read(store.contents().history(), Revision::ZERO, &range, first);
            found.extend(batch.found.iter().map(|(revision, _)| *revision));
            visited += batch.visited as u64;
            next = batch.next;
        }
        assert_eq!(found, [Revision(number + 2)]);
        visited
    };
    // A watch that lags only a little sorts nothing.
    assert_eq!(visited_events(KEYS - 1, KEYS), 2);
    assert!(visited_events(5, 2) <= KEYS + 250);
    for number in [0, 9000, KEYS - 1] {
        assert!(visited_events(number, 2) <= 250);
    }
}

#[test]
fn history_of_few_large_transactions_is_sorted() {
    let mut store = Store::default();
    for first in (0..5000).step_by(100) {
        let puts = (first..first + 100).map(|number: u32| Put::new(number.to_string(), ""));
        let puts = puts.fold(Transaction::new(), Transaction::then);
        apply(&mut store, 1, Command::Transaction(puts));
    }
    let mut index = HistoryIndex::<2048>::default();
    let (history, range) = (store.contents().history(), KeyRange::key("4999"));
    for expected_sorted in [2, 0] {
        let (mut sorted, mut found) = (0, 0);
        let mut next = Some(Revision::FIRST);
        while let Some(first) = next {
            let batch = index.read(history, Revision::ZERO, &range, first);
            sorted += batch.sorted.len();
            found += batch.found.len();
            next = batch.next;
        }
        assert_eq!((sorted, found), (expected_sorted, 1));
    }
}

#[test]
fn segments_are_shared_until_they_are_compacted() {
    let mut store = Store::default();
    for _ in 0..20 {
        let put = Transaction::new().then(Put::new("a", ""));
        apply(&mut store, 1, Command::Transaction(put));
    }
    let watches = store.watches();
    let segments = || format!("{watches:?}").matches("Segment {").count();
    let mut watch = watches.watch("b", Some(Revision::FIRST));
    while watch.progress().is_none() {
        assert!(watch.next().now_or_never().is_none());
    }
    assert_eq!(segments(), 5);
    apply(&mut store, 2, Command::Compact(Revision(9)));
    assert_eq!(segments(), 2);
}
