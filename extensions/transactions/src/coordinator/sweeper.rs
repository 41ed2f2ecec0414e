//! The sweeper: a background task for the partitions that this host leads. It resolves the locks
//! and commits of crashed coordinators, and triggers garbage collection in idle partitions.
//!
//! The sweeper reads the local replica, and writes only where there is work. A round waits for no
//! write, so an unavailable partition delays only the work that needs that partition.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use quorate_consensus_api::Time;

use crate::coordinator::Coordinator;
use crate::coordinator::jobs::{Job, Jobs};
use crate::coordinator::maintenance::Sequences;
use crate::error::Error;
use crate::mutation::mutated;
use crate::name::Attempt;
use crate::protocol::{Answer, HeldKey, Leftovers, Query, Step, Unsettled};
use crate::route::Freshness;
use crate::time::{millis, sleep_until};

/// Maximum number of concurrent abort requests to one primary.
const ABORTS_MAX: usize = 128;

impl Coordinator {
    /// Runs a sweep every `lock_timeout`. Never returns.
    pub(crate) async fn sweep(self: Arc<Self>) {
        let mut suspects = BTreeSet::new();
        let mut sequences = Sequences::new();
        let mut jobs = Jobs::default();
        loop {
            sleep_until(&*self.clock, self.clock.now() + self.config.lock_timeout).await;
            if mutated("coordinator/nobody-sweeps") {
                continue;
            }
            if mutated("sweeper/round-waits-for-all") {
                while jobs.tasks.join_next().await.is_some() {}
            }
            jobs.forget_finished();
            if self.refresh_anchor() {
                let this = self.clone();
                jobs.start(Job::AskLogTime, async move { this.ask_log_time().await });
            }
            sequences = self.maintain(&sequences, &mut jobs).await;
            suspects = self.sweep_once(&suspects, &mut jobs).await;
        }
    }

    /// Resolves the remaining `suspects`, which are the attempts that the previous round found.
    /// Returns the attempts that this round finds.
    async fn sweep_once(
        self: &Arc<Self>,
        suspects: &BTreeSet<Attempt>,
        jobs: &mut Jobs,
    ) -> BTreeSet<Attempt> {
        let led = self.route.led();
        let deadline = self.deadline();
        let found = join_all(led.iter().map(|key| self.leftovers(key, deadline))).await;
        let mut seen = BTreeSet::new();
        let mut stuck = Vec::new();
        for (key, leftovers) in led.into_iter().zip(found) {
            if self.has_garbage(&leftovers) {
                let this = self.clone();
                jobs.start(Job::Collect(key.clone()), async move {
                    let _ = this.send(Step::Collect(key), this.deadline()).await;
                });
            }
            seen.extend(leftovers.attempts().cloned());
            let Leftovers {
                locks, unsettled, ..
            } = leftovers;
            for commit in unsettled
                .into_iter()
                .filter(|commit| suspects.contains(&commit.attempt))
            {
                self.finish_unsettled(commit, deadline).await;
            }
            stuck.extend(
                locks
                    .into_iter()
                    .filter(|held_key| suspects.contains(&held_key.holder)),
            );
        }
        for (primary, locks) in self
            .by_group(stuck, |held_key| &held_key.holder.name.primary)
            .unwrap_or_default()
        {
            jobs.start(Job::BreakLocks { primary }, self.clone().break_locks(locks));
        }
        seen
    }

    /// Queues the release of all locks of a commit whose coordinator has not finished it.
    async fn finish_unsettled(&self, commit: Unsettled, deadline: Time) {
        let Unsettled {
            attempt,
            time,
            keys,
        } = commit;
        let query = Query::PreparedRanges(attempt.name.clone());
        if let Ok(Answer::PreparedRanges(Some(ranges))) =
            self.query(query, Freshness::Any, deadline).await
        {
            self.finish_commit(&attempt, keys, &ranges, time);
        }
    }

    /// Returns the unfinished work in the partition of `key`: all pages, or those that arrive
    /// before the deadline.
    async fn leftovers(&self, key: &Bytes, deadline: Time) -> Leftovers {
        let mut all = Leftovers::default();
        let mut query = Query::Leftovers(key.clone());
        while let Ok(Answer::Leftovers(mut page)) =
            self.query(query, Freshness::Any, deadline).await
        {
            let last = page.truncate_page();
            all.locks.append(&mut page.locks);
            all.unsettled.append(&mut page.unsettled);
            all.history_since_ms = page.history_since_ms;
            all.outcomes_since_ms = page.outcomes_since_ms;
            let mut goes_on = self.clock.now() < deadline;
            goes_on &= !mutated("sweeper/first-page-only");
            if !goes_on {
                break;
            }
            let Some(after) = last else { break };
            query = Query::MoreLeftovers {
                key: key.clone(),
                after,
            };
        }
        all
    }

    /// Resolves locks whose holders have the same primary. A later round retries the failures.
    async fn break_locks(self: Arc<Self>, locks: Vec<HeldKey>) {
        for locks in locks.chunks(ABORTS_MAX) {
            let deadline = self.deadline();
            let broken = join_all(
                locks
                    .iter()
                    .map(|held_key| self.break_lock(held_key.clone(), deadline)),
            )
            .await;
            if broken.iter().all(Result::is_err) {
                return;
            }
        }
    }

    /// Aborts the holder of a lock unless it has committed, and queues the release of the lock.
    async fn break_lock(&self, held_key: HeldKey, deadline: Time) -> Result<(), Error> {
        let verdict = self.abort_holder(&held_key, deadline).await?;
        match verdict.time_of(&held_key.holder) {
            Some(time) => self.finish_foreign_commit(held_key, time),
            None => self.finish_abort(&held_key.holder, [held_key.key].into(), &[]),
        }
        Ok(())
    }

    /// Estimates by this host's wall clock whether the partition has garbage, because log time does
    /// not advance in an idle log. The tablet decides by the time of the entry. A large difference
    /// in either direction justifies an entry.
    fn has_garbage(&self, leftovers: &Leftovers) -> bool {
        let now = self.wall().0;
        let is_older =
            |since: Option<u64>, age| since.is_some_and(|since| now.abs_diff(since) > millis(age));
        is_older(leftovers.history_since_ms, self.config.history_retention)
            || is_older(leftovers.outcomes_since_ms, self.config.outcome_retention)
    }
}
