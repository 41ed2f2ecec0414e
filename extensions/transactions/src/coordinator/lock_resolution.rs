//! Resolution of in-doubt locks. A request that finds a lock asks the holder's primary partition
//! for the outcome, and aborts the holder after `lock_timeout`.
//!
//! The timeout uses the waiter's monotonic clock. Log time does not advance in an idle group, and a
//! wall clock that is ahead would abort every transaction.

use quorate_consensus_api::Time;

use crate::coordinator::Coordinator;
use crate::error::Error;
use crate::mutation::mutated;
use crate::name::Attempt;
use crate::protocol::{Answer, HeldKey, Query, Reply, Step, Verdict};
use crate::route::Freshness;
use crate::time::HybridTime;

/// The result of resolving a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LockOutcome {
    /// The holder committed at this timestamp.
    Committed(HybridTime),
    /// The holder never commits.
    Aborted,
    /// The lock no longer exists. The caller must read the key again, with at least this freshness.
    Released(Freshness),
}

impl Coordinator {
    /// Queries the primary for the decision about `attempt`.
    pub(super) async fn query_decision(
        &self,
        attempt: &Attempt,
        freshness: Freshness,
        deadline: Time,
    ) -> Result<Option<Verdict>, Error> {
        match self
            .query(Query::Verdict(attempt.clone()), freshness, deadline)
            .await?
        {
            Answer::Verdict(verdict) => Ok(verdict),
            _ => Err(Error::unexpected()),
        }
    }

    /// Aborts the attempt unless it is decided, and returns the decision.
    pub(super) async fn abort(&self, attempt: &Attempt, deadline: Time) -> Result<Verdict, Error> {
        self.ask_primary(Step::Abort(attempt.clone()), deadline)
            .await
    }

    /// Aborts the holder of a lock unless it is decided. The holder's timestamp is trusted, because
    /// the partition that granted the lock accepted it.
    pub(super) async fn abort_holder(
        &self,
        held_key: &HeldKey,
        deadline: Time,
    ) -> Result<Verdict, Error> {
        self.observe_time(held_key.holder.name.created_at);
        self.abort(&held_key.holder, deadline).await
    }

    /// Proposes an `Abort` or a `Withdraw`, and returns the decision that the primary then has.
    pub(super) async fn ask_primary(&self, step: Step, deadline: Time) -> Result<Verdict, Error> {
        match self.send(step, deadline).await.map_err(Error::of_route)? {
            Reply::Decided(verdict) => Ok(verdict),
            Reply::ClockAhead(refused) => Err(self.clock_error(refused)),
            _ => Err(Error::unexpected()),
        }
    }

    /// Waits until the lock's holder is decided or the lock is gone, and aborts the holder after
    /// `lock_timeout`. Decisions are final, so they can be read from any replica.
    pub(super) async fn resolve(
        &self,
        held_key: &HeldKey,
        deadline: Time,
    ) -> Result<LockOutcome, Error> {
        let abort_at = self.clock.now() + self.config.lock_timeout;
        let mut polls = 0_u32;
        let mut freshness = Freshness::Any;
        loop {
            let mut verdict = self
                .query_decision(&held_key.holder, Freshness::Any, deadline)
                .await?;
            if mutated("coordinator/undecided-taken-for-aborted") {
                verdict = verdict.or(Some(Verdict::Aborted));
            }
            if verdict.is_none() && self.clock.now() >= abort_at {
                verdict = Some(self.abort_holder(held_key, deadline).await?);
            }
            if let Some(verdict) = verdict {
                if let Some(time) = verdict.time_of(&held_key.holder) {
                    return Ok(LockOutcome::Committed(time));
                }
                self.finish_abort(&held_key.holder, [held_key.key.clone()].into(), &[]);
                // A holder whose outcome has expired may have committed, if its lock was read from
                // a lagging replica.
                if !matches!(verdict, Verdict::Forgotten { .. }) {
                    return Ok(LockOutcome::Aborted);
                }
                if !mutated("coordinator/lagging-replica-awaited") {
                    freshness = Freshness::Linearizable;
                }
            }
            // A coordinator that gives up releases its locks without recording an abort in the
            // primary.
            let query = Query::Holds(held_key.clone());
            if self.query(query, freshness, deadline).await? == Answer::Holds(false) {
                return Ok(LockOutcome::Released(freshness));
            }
            if self.clock.now() >= deadline {
                return Err(Error::Conflict);
            }
            self.backoff(polls).await;
            polls = polls.saturating_add(1);
        }
    }

    /// Calls [`resolve`](Self::resolve) for a writer, and queues the release of the lock for the
    /// next command to the lock's partition.
    pub(super) async fn resolve_and_release(
        &self,
        held_key: HeldKey,
        deadline: Time,
    ) -> Result<LockOutcome, Error> {
        let outcome = self.resolve(&held_key, deadline).await?;
        if let LockOutcome::Committed(time) = outcome {
            self.finish_foreign_commit(held_key, time);
        }
        Ok(outcome)
    }
}
