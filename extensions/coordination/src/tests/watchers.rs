//! [`Watcher`]: a simulated client that watches a key range, stalls at times and moves between
//! members. Checks the watch properties.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use quorate_consensus_api::{NodeId, Time};
use quorate_testkit::Random;

use super::model::Model;
use super::order::{Order, Replica};
use super::properties::{
    ATOMIC, BOOKMARKABLE, COMPACTED, FILTER, Findings, ORDERED, PREVIOUS, RELIABLE, RESUMABLE,
    UNIQUE, WOKEN,
};
use super::requests;
use crate::watch::dispatcher::QUEUE_LEN_MAX;
use crate::{Changes, Event, KeyRange, Refusal, Revision, Watch};

/// A waker that records whether the watcher's task was woken.
#[derive(Debug)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A simulated client that watches `range`.
#[derive(Debug)]
pub(super) struct Watcher {
    range: KeyRange,
    /// The first revision that the watcher has not seen.
    next: Revision,
    /// The node of the current or last watch.
    pub(super) node: NodeId,
    open: Option<OpenWatch>,
    sleeps_until: Time,
}

/// An open watch on a node.
#[derive(Debug)]
struct OpenWatch {
    watch: Watch,
    first: Revision,
    task: Arc<WakeFlag>,
    /// True if the last poll was pending and no snapshot was restored since, so that new changes go
    /// through the queue.
    is_synced: bool,
    /// True if the node has restored a snapshot and the watch has delivered nothing since.
    is_restored: bool,
}

impl Watcher {
    /// Starts a watch on a random range, from the current, a past or a future revision.
    pub(super) fn new(
        replica: &Replica,
        order: &Order,
        rng: &mut Random,
        findings: &mut Findings,
    ) -> Self {
        let range = requests::range(rng);
        let (_, newest) = order.revisions(replica).into_inner();
        let first = (!rng.one_in(4)).then(|| requests::revision(rng, newest.next()));
        let next = first.unwrap_or(newest.next());
        findings.count(match first {
            Some(first) if first <= newest => "watches from the past",
            Some(first) if first > newest.next() => "watches from the future",
            _ => "watches from now on",
        });
        let mut watcher = Self {
            range,
            next,
            node: replica.node,
            open: None,
            sleeps_until: Time::ZERO,
        };
        watcher.open(replica, first);
        watcher
    }

    fn open(&mut self, replica: &Replica, first: Option<Revision>) {
        let watch = replica.store.watches().watch(self.range.clone(), first);
        let task = Arc::new(WakeFlag(AtomicBool::new(true)));
        self.node = replica.node;
        self.open = Some(OpenWatch {
            watch,
            first: self.next,
            task,
            is_synced: false,
            is_restored: false,
        });
    }

    pub(super) const fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Drops the watch, because its node has restarted.
    pub(super) fn close(&mut self) {
        self.open = None;
    }

    /// Reopens the watch on `replica` after the last change or progress seen, as etcd's clients do.
    pub(super) fn resume(&mut self, replica: &Replica, findings: &mut Findings) {
        findings.count_if(
            replica.node != self.node,
            "watches resumed on another member",
        );
        let lags = replica.store.contents().revision().next() < self.next;
        findings.count_if(lags, "watches resumed on a member that lags");
        self.open(replica, Some(self.next));
    }

    /// Records that the watch's node has restored a snapshot.
    pub(super) fn record_restore(&mut self) {
        if let Some(open) = &mut self.open {
            (open.is_synced, open.is_restored) = (false, true);
        }
    }

    /// Stops polling for up to 3 s.
    pub(super) fn sleep(&mut self, now: Time, rng: &mut Random) {
        self.sleeps_until = now + Duration::from_millis(rng.below(3_000));
    }

    /// Checks the watch's progress, and polls the watch if its task was woken. Returns false if the
    /// watch was rejected.
    pub(super) fn poll(
        &mut self,
        now: Time,
        replica: &Replica,
        order: &Order,
        findings: &mut Findings,
    ) -> bool {
        let node = self.node;
        let (compacted, newest) = order.revisions(replica).into_inner();
        self.check_progress(newest, &order.model, findings);
        let Some(open) = self.open.as_mut().filter(|_| now >= self.sleeps_until) else {
            return true;
        };
        let undelivered = order.model.changes(&self.range, self.next, newest);
        if !open.task.0.swap(false, Ordering::Relaxed) {
            findings.require(WOKEN, undelivered.is_empty(), || {
                format!("node {node} has {undelivered:?}")
            });
            return true;
        }
        let overflows =
            std::mem::take(&mut open.is_synced) && revisions(&undelivered).len() > QUEUE_LEN_MAX;
        findings.count_if(overflows, "watches too slow for their queue");
        let waker = Waker::from(open.task.clone());
        match open.watch.poll_next(&mut Context::from_waker(&waker)) {
            Poll::Pending if open.task.0.load(Ordering::Relaxed) => {}
            Poll::Pending => {
                open.is_synced = true;
                findings.require(RELIABLE, undelivered.is_empty(), || {
                    format!("node {node} withholds {undelivered:?}")
                });
                let progress = open.watch.progress();
                let expected = (newest.next() >= open.first).then_some(newest);
                findings.require(BOOKMARKABLE, progress == expected, || {
                    format!("{progress:?}, not {expected:?}")
                });
            }
            Poll::Ready(Ok(changes)) => {
                waker.wake();
                findings.count_if(
                    std::mem::take(&mut open.is_restored),
                    "watches fed from a snapshot",
                );
                let first = open.first;
                self.check_changes(first, &changes, &order.model, findings);
                self.next = changes.revision.next();
            }
            Poll::Ready(Err(refusal)) => {
                let is_valid = matches!(refusal, Refusal::Compacted { asked, compacted: reported }
                    if reported == compacted && (self.next..compacted).contains(&asked));
                let next = self.next;
                findings.require(COMPACTED, is_valid, || {
                    format!("at {next}, with {compacted} left: {refusal}")
                });
                findings.count("watches refused as compacted");
                return false;
            }
        }
        true
    }

    fn check_progress(&mut self, newest: Revision, model: &Model, findings: &mut Findings) {
        let Some(open) = &self.open else { return };
        let Some(progress) = open.watch.progress() else {
            return findings.count("progress withheld");
        };
        let unseen = model.changes(&self.range, self.next, progress);
        let is_valid = unseen.is_empty() && (open.first.prev()..=newest).contains(&progress);
        findings.require(BOOKMARKABLE, is_valid, || {
            format!("{progress} at {newest}, before {unseen:?}")
        });
        if is_valid && progress >= self.next {
            findings.count("progress beyond the last change");
            self.next = progress.next();
        }
    }

    /// Checks that `changes` equal the model's events. Each property covers a single aspect, so
    /// that a violation names the defect.
    fn check_changes(
        &self,
        first: Revision,
        changes: &Changes,
        model: &Model,
        findings: &mut Findings,
    ) {
        let delivered = &changes.events;
        let expected = model.changes(&self.range, self.next, changes.revision);
        let mut require = |property, holds| {
            let Self {
                node, range, next, ..
            } = self;
            findings.require(property, holds, || {
                format!("node {node}, {range:?} at {next}: {changes:?}, not {expected:?}")
            });
        };
        let at = |event: &Event| event.now.mod_revision;
        let last = delivered.last();
        let positions = |events: &[Event]| {
            events
                .iter()
                .map(|it| (at(it), it.now.key.clone()))
                .collect::<Vec<_>>()
        };
        require(
            FILTER,
            delivered
                .iter()
                .all(|event| self.range.contains(&event.now.key)),
        );
        require(
            ORDERED,
            delivered.is_sorted_by_key(at) && last.map(at) == Some(changes.revision),
        );
        require(RESUMABLE, delivered.iter().all(|event| at(event) >= first));
        require(
            UNIQUE,
            delivered
                .iter()
                .all(|event| !(first..self.next).contains(&at(event))),
        );
        require(
            RELIABLE,
            revisions(&expected).is_subset(&revisions(delivered)),
        );
        let whole = revisions(delivered)
            .into_iter()
            .flat_map(|revision| model.changes(&self.range, revision, revision));
        let whole: Vec<_> = whole.collect();
        require(ATOMIC, positions(delivered) == positions(&whole));
        require(
            PREVIOUS,
            positions(delivered) != positions(&whole) || *delivered == whole,
        );
        findings.count_if(
            revisions(delivered).len() > 1,
            "several revisions shown at once",
        );
        findings.count_if(
            revisions(delivered).len() < delivered.len(),
            "revisions of several changes shown",
        );
        let ends_lease = |event: &Event| {
            event.is_delete && event.before.as_ref().is_some_and(|it| it.lease.is_some())
        };
        findings.count_if(
            delivered.iter().any(ends_lease),
            "deletes of leased keys shown",
        );
    }

    /// Returns the latest revision that the watcher knows to be committed. A revision that was only
    /// requested may not exist yet.
    pub(super) fn known(&self) -> Revision {
        self.open
            .as_ref()
            .filter(|open| self.next > open.first)
            .map_or(Revision::ZERO, |_| self.next.prev())
    }
}

fn revisions(events: &[Event]) -> BTreeSet<Revision> {
    events.iter().map(|event| event.now.mod_revision).collect()
}
