//! The sweeper: ends what dead coordinators left in the partitions that this host leads, and has idle ones collect their garbage.
//!
//! It looks at the local replica, which wakes no group, and writes only where something is left.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use consensus_api::Time;
use futures::future::join_all;

use crate::coordinator::Coordinator;
use crate::error::Error;
use crate::mutation::mutated;
use crate::name::Attempt;
use crate::protocol::{Answer, HeldKey, Leftovers, Query, Step};
use crate::route::Freshness;
use crate::time::{millis, sleep_until};

impl Coordinator {
    /// Never returns.
    pub(crate) async fn sweep(self: Arc<Self>) {
        let mut suspects = BTreeSet::new();
        loop {
            sleep_until(&*self.clock, self.clock.now() + self.config.lock_timeout).await;
            if mutated("coordinator/nobody-sweeps") {
                continue;
            }
            let deadline = self.deadline();
            let swept =
                self.route.led().into_iter().map(|key| self.sweep_partition(key, &suspects, deadline));
            let seen = join_all(swept).await;
            suspects = seen.into_iter().flatten().collect();
        }
    }

    /// Ends what is left of the `suspects`, which the last sweep saw already. Returns the attempts that it sees itself.
    async fn sweep_partition(
        &self,
        key: Bytes,
        suspects: &BTreeSet<Attempt>,
        deadline: Time,
    ) -> Vec<Attempt> {
        let answer = self.query(Query::Leftovers(key.clone()), Freshness::Any, deadline).await;
        let Ok(Answer::Leftovers(leftovers)) = answer else { return Vec::new() };
        let has_garbage = self.has_garbage(&leftovers);
        let Leftovers { locks, unsettled, .. } = leftovers;
        let holders = locks.iter().map(|held| &held.holder);
        let seen = holders.chain(unsettled.iter().map(|commit| &commit.attempt)).cloned().collect();

        for commit in unsettled.into_iter().filter(|commit| suspects.contains(&commit.attempt)) {
            self.finish_commit(&commit.attempt, commit.keys, commit.time);
        }
        // What fails here is still there for the next sweep.
        let stuck = locks.into_iter().filter(|held| suspects.contains(&held.holder));
        join_all(stuck.map(|held| self.break_lock(held, deadline))).await;
        if has_garbage {
            let _ = self.send(Step::Collect(key), deadline).await;
        }
        seen
    }

    async fn break_lock(&self, held: HeldKey, deadline: Time) -> Result<(), Error> {
        match self.abort(&held.holder, deadline).await?.time_of(&held.holder) {
            Some(time) => self.finish_for(held, time),
            None => self.finish_abort(&held.holder, vec![held.key]),
        }
        Ok(())
    }

    /// A guess by this host's wall clock, because an idle log's time stands still. The tablet decides by the time of the entry,
    /// which is also worth one if the two clocks disagree.
    fn has_garbage(&self, leftovers: &Leftovers) -> bool {
        let now = self.clock.wall().0;
        let is_older = |since: Option<u64>, age| since.is_some_and(|since| now.abs_diff(since) > millis(age));
        is_older(leftovers.history_since_ms, self.config.history_retention)
            || is_older(leftovers.outcomes_since_ms, self.config.outcome_retention)
    }
}
