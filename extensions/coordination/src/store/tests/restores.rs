//! The gaps that restores leave in the revisions.

use std::collections::BTreeMap;

use futures::FutureExt;
use quorate_consensus_api::Prng;

use super::*;

/// A store with the value of one key at each readable revision.
#[derive(Default)]
struct Model {
    log: Log,
    values: BTreeMap<u64, Option<u64>>,
    /// The revisions that have an event.
    written: Vec<u64>,
}

impl Model {
    fn revision(&self) -> u64 {
        self.log.store.contents().revision().0
    }

    fn step(&mut self, random: &mut Prng) {
        let value = self.values.get(&self.revision()).copied().flatten();
        match random.below(8) {
            0 => {
                let start = Index(self.revision() + 1 + random.below(5));
                self.log.store.cluster_restored(start);
                assert_eq!(self.revision(), start.0);
                self.values.insert(start.0, value);
            }
            1 => {
                let revision = 1 + random.below(self.revision());
                let compacted = self.log.apply(Command::Compact(Revision(revision)));
                if compacted.is_ok() {
                    assert!(self.values.contains_key(&revision));
                    self.values.retain(|kept, _| *kept >= revision);
                }
            }
            2 => {
                let size = self.log.store.size_bytes();
                let mut bytes = Vec::new();
                self.log.store.snapshot().write_to(&mut bytes).unwrap();
                self.log.store.restore(&mut &*bytes).unwrap();
                assert_eq!(self.log.store.size_bytes(), size);
            }
            _ => {
                let put = Transaction::new().then(Put::new("key", "value"));
                self.log.apply(Command::Transaction(put)).unwrap();
                self.values.insert(self.revision(), Some(self.revision()));
                self.written.push(self.revision());
            }
        }
    }

    fn check_read(&self, revision: u64) {
        let query = RangeQuery {
            revision: Some(Revision(revision)),
            ..RangeQuery::new("key")
        };
        let read = self.log.store.contents().range(&query).ok();
        let value = read.map(|read| read.pairs.first().map(|pair| pair.mod_revision.0));
        assert_eq!(value, self.values.get(&revision).copied(), "at {revision}");
    }

    /// Checks a watch of a client that has seen the revision `seen`.
    fn check_watch(&self, seen: u64) {
        let mut watch = self
            .log
            .store
            .watches()
            .watch("key", Some(Revision(seen + 1)));
        let mut received = Vec::new();
        while let Some(changes) = watch.next().now_or_never() {
            let Ok(changes) = changes else {
                return assert!(!self.values.contains_key(&seen), "after {seen}");
            };
            received.extend(changes.events.iter().map(|it| it.now.mod_revision.0));
        }
        // A watch may begin at a revision that it can read.
        assert!(
            self.values.range(seen..=seen + 1).count() > 0,
            "after {seen}"
        );
        let later = self.written.iter().filter(|revision| **revision > seen);
        assert!(received.iter().eq(later), "after {seen}: {received:?}");
    }
}

#[test]
fn history_with_random_gaps_serves_kept_revisions_and_refuses_others() {
    for seed in 0..100 {
        let mut random = Prng(seed);
        let mut model = Model::default();
        model.values.insert(1, None);
        for _ in 0..30 {
            model.step(&mut random);
            for revision in 1..=model.revision() {
                model.check_read(revision);
                model.check_watch(revision);
            }
        }
    }
}

#[test]
fn snapshot_with_gap_matches_stored_bytes() {
    let mut model = Model::default();
    let put = || Command::Transaction(Transaction::new().then(Put::new("key", "value")));
    model.log.apply(put()).unwrap();
    model.log.store.cluster_restored(Index(100));
    model.log.apply(put()).unwrap();
    let mut bytes = Vec::new();
    model.log.store.snapshot().write_to(&mut bytes).unwrap();
    let stored = include_bytes!("data/a1548ed6/snapshot");
    assert_eq!(bytes, stored);

    let mut model = Model::default();
    model.log.store.restore(&mut &stored[..]).unwrap();
    model.values = [(1, None), (2, Some(2)), (100, Some(2)), (101, Some(101))].into();
    (1..=102).for_each(|revision| model.check_read(revision));
}
