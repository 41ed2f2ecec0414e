//! The sweeper: ends what dead coordinators left in the partitions that this host leads, and has idle ones collect their garbage.
//!
//! It looks at the local replica, and writes only where something is left. A round waits for no write, so a
//! partition that does not answer delays only what needs that partition.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use consensus_api::{GroupId, Time};
use futures::future::join_all;
use tokio::task::{AbortHandle, JoinSet};

use crate::coordinator::Coordinator;
use crate::error::Error;
use crate::mutation::mutated;
use crate::name::Attempt;
use crate::protocol::{Answer, HeldKey, Leftovers, Query, Step};
use crate::route::Freshness;
use crate::small_bytes::SmallBytes;
use crate::time::{millis, sleep_until};

/// The questions that one home is asked at once.
const QUESTIONS_MAX: usize = 128;

/// What may take long. Each is under way at most once.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    BreakLocks { home: GroupId },
    Collect(SmallBytes),
    AskLogTime,
}

#[derive(Default)]
struct Jobs {
    tasks: JoinSet<()>,
    under_way: BTreeMap<Job, AbortHandle>,
}

impl Jobs {
    fn start(&mut self, job: Job, work: impl Future<Output = ()> + Send + 'static) {
        self.under_way.entry(job).or_insert_with(|| self.tasks.spawn(work));
    }

    fn forget_finished(&mut self) {
        self.under_way.retain(|_, task| !task.is_finished());
        while self.tasks.try_join_next().is_some() {}
    }
}

impl Coordinator {
    /// Never returns.
    pub(crate) async fn sweep(self: Arc<Self>) {
        let (mut suspects, mut jobs) = (BTreeSet::new(), Jobs::default());
        loop {
            sleep_until(&*self.clock, self.clock.now() + self.config.lock_timeout).await;
            if mutated("coordinator/nobody-sweeps") {
                continue;
            }
            if mutated("sweeper/round-waits-for-all") {
                while jobs.tasks.join_next().await.is_some() {}
            }
            jobs.forget_finished();
            if self.check_wall() {
                let this = self.clone();
                jobs.start(Job::AskLogTime, async move { this.ask_log_time().await });
            }
            suspects = self.sweep_once(&suspects, &mut jobs).await;
        }
    }

    /// Ends what is left of the `suspects`, which the last round saw already. Returns the attempts that it sees itself.
    async fn sweep_once(
        self: &Arc<Self>,
        suspects: &BTreeSet<Attempt>,
        jobs: &mut Jobs,
    ) -> BTreeSet<Attempt> {
        let (led, deadline) = (self.route.led(), self.deadline());
        let found = join_all(led.iter().map(|key| self.leftovers(key, deadline))).await;
        let (mut seen, mut stuck) = (BTreeSet::new(), Vec::new());
        for (key, leftovers) in led.into_iter().zip(found) {
            if self.has_garbage(&leftovers) {
                let this = self.clone();
                jobs.start(Job::Collect(key.clone()), async move {
                    let _ = this.send(Step::Collect(key), this.deadline()).await;
                });
            }
            seen.extend(leftovers.attempts().cloned());
            let Leftovers { locks, unsettled, .. } = leftovers;
            for commit in unsettled.into_iter().filter(|commit| suspects.contains(&commit.attempt)) {
                self.finish_commit(&commit.attempt, commit.keys, commit.time);
            }
            stuck.extend(locks.into_iter().filter(|held| suspects.contains(&held.holder)));
        }
        for (home, locks) in self.by_group(stuck, |held| &held.holder.name.home).unwrap_or_default() {
            jobs.start(Job::BreakLocks { home }, self.clone().break_locks(locks));
        }
        seen
    }

    /// All that is left in the partition of the key, or as much as it tells by the deadline.
    async fn leftovers(&self, key: &SmallBytes, deadline: Time) -> Leftovers {
        let (mut all, mut query) = (Leftovers::default(), Query::Leftovers(key.clone()));
        while let Ok(Answer::Leftovers(mut page)) = self.query(query, Freshness::Any, deadline).await {
            let last = page.cut();
            all.locks.append(&mut page.locks);
            all.unsettled.append(&mut page.unsettled);
            all = Leftovers { locks: all.locks, unsettled: all.unsettled, ..page };
            let mut goes_on = self.clock.now() < deadline;
            goes_on &= !mutated("sweeper/first-page-only");
            let Some(after) = last.filter(|_| goes_on) else { break };
            query = Query::MoreLeftovers { key: key.clone(), after };
        }
        all
    }

    /// Of one home. What fails here is still there for a later round.
    async fn break_locks(self: Arc<Self>, locks: Vec<HeldKey>) {
        for locks in locks.chunks(QUESTIONS_MAX) {
            let deadline = self.deadline();
            let broken = join_all(locks.iter().map(|held| self.break_lock(held.clone(), deadline))).await;
            if broken.iter().all(Result::is_err) {
                return;
            }
        }
    }

    async fn break_lock(&self, held: HeldKey, deadline: Time) -> Result<(), Error> {
        match self.abort_holder(&held, deadline).await?.time_of(&held.holder) {
            Some(time) => self.finish_for(held, time),
            None => self.finish_abort(&held.holder, [held.key].into()),
        }
        Ok(())
    }

    /// A guess by this host's wall clock, because an idle log's time stands still. The tablet decides by the time of the entry,
    /// which is also worth one if the two clocks disagree.
    fn has_garbage(&self, leftovers: &Leftovers) -> bool {
        let now = self.wall().0;
        let is_older = |since: Option<u64>, age| since.is_some_and(|since| now.abs_diff(since) > millis(age));
        is_older(leftovers.history_since_ms, self.config.history_retention)
            || is_older(leftovers.outcomes_since_ms, self.config.outcome_retention)
    }
}
