//! [`Comparer`]: the worker's part in the continuous comparison of replicas. It takes a view of the
//! state when a round begins, and computes its digest on another thread.

use std::time::Duration;

use quorate_consensus_api::{Entry, Failure, Index, StoreId, Time};
use quorate_memory::MemoryUsage;
use quorate_replica::internal::{Answer, ComparisonStatus, Step, catch_panic, caught};

use crate::worker::large_snapshots::has_room_for_copy;
use crate::worker::{Background, Feedback, Worker};

/// Maximum number of digests in progress. A new round need not wait for an outdated round.
const DIGESTS_MAX: usize = 2;

/// What a worker knows about its own digests.
pub(super) struct Comparer {
    store: StoreId,
    /// Half of the option `compare_interval_min`. Zero disables the digests.
    pause: Duration,
    /// The earliest time of a digest that is not urgent. A replica that replays its log meets many
    /// rounds that have ended.
    next_at: Time,
    digests: Vec<Background>,
    /// The latest round that this node has proposed.
    own_round: Index,
    /// The fields `has_new_commands` and `begun` of the last status.
    reported: Option<(bool, Index)>,
}

impl Comparer {
    pub(super) fn new(store: StoreId, interval_min: Duration, now: Option<Time>) -> Self {
        let pause = interval_min / 2;
        Self {
            store,
            pause,
            next_at: now.unwrap_or_default() + pause,
            digests: Vec::new(),
            own_round: Index::ZERO,
            reported: None,
        }
    }
}

impl Worker {
    /// Returns whether [`inspect`](Self::inspect) needs the state right after `entry`.
    #[inline]
    pub(super) fn inspects(&self, entry: &Entry) -> bool {
        self.strict.is_some() || Step::urgency_in(entry).is_some()
    }

    /// Compares the state after `entry`, which is the last applied entry.
    #[cold]
    pub(super) fn inspect(&mut self, entry: &Entry) {
        if let Some(strict) = &mut self.strict {
            strict.entry_applied(entry, self.node, &mut self.applier);
        }
        let Some(is_urgent) = Step::urgency_in(entry) else {
            return;
        };
        if self.applier.comparison_record().round() != entry.index {
            return;
        }
        if entry.proposal.node == self.node {
            self.comparer.own_round = entry.index;
        }
        let now = self.latencies.now().unwrap_or_default();
        if (is_urgent || now >= self.comparer.next_at) && self.may_digest() {
            self.comparer.next_at = now + self.comparer.pause;
            self.begin_digest(entry.index, now);
        }
    }

    fn may_digest(&mut self) -> bool {
        self.comparer.digests.retain_mut(Background::is_running);
        let digests = self.comparer.digests.len();
        let has_copy = digests > 0 || self.writing.as_mut().is_some_and(Background::is_running);
        let fits = || MemoryUsage::now().is_none_or(has_room_for_copy);
        !self.comparer.pause.is_zero()
            && self.applier.is_comparable()
            && digests < DIGESTS_MAX
            && (!has_copy || self.is_on_disk() || fits())
    }

    fn begin_digest(&mut self, round: Index, began: Time) {
        let program = self.applier.digest_program().unwrap_or_default();
        let view = self.applier.view();
        let (latencies, feedback) = (self.latencies.clone(), self.feedback.clone());
        let since = move |start| latencies.now().map_or_default(|now| now.since(start));
        let copying = since(began);
        let store = self.comparer.store;
        let latencies = self.latencies.clone();
        let digest = move || {
            // The wait for a thread takes no CPU time.
            let started = latencies.now().unwrap_or_default();
            let digest = view.and_then(catch_panic);
            let answer = Answer {
                store,
                program,
                micros: (copying + since(started)).as_micros() as u64,
                digest: digest.as_ref().ok().copied(),
            };
            let failure = digest.err().map(|Failure(cause)| cause);
            // The node may have stopped meanwhile.
            let _ = feedback.unbounded_send(Feedback::Digest(Box::new((round, answer, failure))));
        };
        // Without a thread, this replica gives no answer.
        if let Ok(digest) = self.in_background("quorate-compare", digest) {
            self.comparer.digests.push(digest);
            self.applier.digested_round = round;
        }
    }

    /// Reports the status of the comparisons if it has changed, and the outcomes of the entries.
    pub(super) fn report_comparisons(
        &mut self,
        feedback: &mut Vec<Feedback>,
    ) -> Result<(), Failure> {
        let outcomes = self.strict.as_mut().and_then(|it| it.take_outcomes());
        feedback.extend(outcomes.map(Feedback::Outcomes));
        let has_new_commands = self.applier.has_uncompared_commands();
        let current = Some((has_new_commands, self.applier.digested_round));
        if !self.applier.take_record_changed() && self.comparer.reported == current {
            return Ok(());
        }
        self.comparer.reported = current;
        let record = self.applier.comparison_record().clone();
        if !record.is_sound() {
            // A restarted node must know that before it serves anything.
            self.applier.flush()?;
        }
        feedback.push(Feedback::Comparison(Box::new(ComparisonStatus {
            record,
            has_new_commands,
            begun: self.applier.digested_round,
            copies_state: !self.is_on_disk(),
            own_round: self.comparer.own_round,
        })));
        Ok(())
    }

    /// Withdraws the digests that have not begun, and waits for those that keep a database open.
    /// The others hold only a copy of the state, and cannot be cancelled.
    pub(super) async fn end_digests(&mut self) {
        for mut digest in std::mem::take(&mut self.comparer.digests) {
            if self.is_on_disk() {
                digest.end().await;
            }
            // Dropping the state machine's snapshot may panic.
            let _ = caught(|| drop(digest));
        }
    }
}
