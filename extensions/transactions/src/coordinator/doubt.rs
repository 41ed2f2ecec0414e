//! Locks in doubt: whoever meets one asks its home, and in the end has the home decide.
//!
//! Patience is counted by the monotonic clock of whoever waits. Log time would not do, for it stands still in a group that nobody writes
//! to; nor would a wall clock, for one that is ahead would abort everybody.

use consensus_api::Time;

use crate::coordinator::Coordinator;
use crate::error::Error;
use crate::mutation::mutated;
use crate::name::Attempt;
use crate::protocol::{Answer, HeldKey, Query, Reply, Step, Verdict};
use crate::route::Freshness;
use crate::time::HybridTime;

/// What became of a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fate {
    /// Its holder has committed at this time.
    Committed(HybridTime),
    Aborted,
    /// It is no longer there: read the key again, from so fresh a state.
    Gone(Freshness),
}

impl Coordinator {
    pub(super) async fn verdict(
        &self,
        attempt: &Attempt,
        freshness: Freshness,
        deadline: Time,
    ) -> Result<Option<Verdict>, Error> {
        match self.query(Query::Verdict(attempt.clone()), freshness, deadline).await? {
            Answer::Verdict(verdict) => Ok(verdict),
            _ => Err(Error::unexpected()),
        }
    }

    /// Aborts the attempt unless it is decided, and returns the decision.
    pub(super) async fn abort(&self, attempt: &Attempt, deadline: Time) -> Result<Verdict, Error> {
        self.ask_home(Step::Abort(attempt.clone()), deadline).await
    }

    /// As [`abort`](Self::abort), for the holder of a lock: the partition that gave it the lock has accepted its name.
    pub(super) async fn abort_holder(&self, held: &HeldKey, deadline: Time) -> Result<Verdict, Error> {
        self.hear(held.holder.name.born);
        self.abort(&held.holder, deadline).await
    }

    pub(super) async fn ask_home(&self, step: Step, deadline: Time) -> Result<Verdict, Error> {
        match self.send(step, deadline).await.map_err(Error::of_route)? {
            Reply::Decided(verdict) => Ok(verdict),
            Reply::ClockAhead(refused) => Err(self.clock_error(refused)),
            _ => Err(Error::unexpected()),
        }
    }

    /// Waits until the lock's holder is decided or the lock is gone, and aborts a holder that takes too long. A decision is final, so
    /// any replica that has one may tell it.
    pub(super) async fn resolve(&self, held: &HeldKey, deadline: Time) -> Result<Fate, Error> {
        let patience = self.clock.now() + self.config.lock_timeout;
        let (mut looks, mut freshness) = (0_u32, Freshness::Any);
        loop {
            let mut verdict = self.verdict(&held.holder, Freshness::Any, deadline).await?;
            if mutated("coordinator/undecided-taken-for-aborted") {
                verdict = verdict.or(Some(Verdict::Aborted));
            }
            if verdict.is_none() && self.clock.now() >= patience {
                verdict = Some(self.abort_holder(held, deadline).await?);
            }
            if let Some(verdict) = verdict {
                if let Some(time) = verdict.time_of(&held.holder) {
                    return Ok(Fate::Committed(time));
                }
                self.finish_abort(&held.holder, [held.key.clone()].into());
                // A holder that is forgotten may have committed, if its lock was seen on a replica that lags.
                if !matches!(verdict, Verdict::Forgotten { .. }) {
                    return Ok(Fate::Aborted);
                }
                if !mutated("coordinator/lagging-replica-awaited") {
                    freshness = Freshness::Linearizable;
                }
            }
            // A coordinator that gives up frees its locks without a word to the home.
            if self.query(Query::Holds(held.clone()), freshness, deadline).await? == Answer::Holds(false) {
                return Ok(Fate::Gone(freshness));
            }
            if self.clock.now() >= deadline {
                return Err(Error::Conflict);
            }
            self.pause(looks).await;
            looks = looks.saturating_add(1);
        }
    }

    /// As [`resolve`](Self::resolve), for a writer: its next command to that partition takes the lock away.
    pub(super) async fn clear(&self, held: HeldKey, deadline: Time) -> Result<Fate, Error> {
        let fate = self.resolve(&held, deadline).await?;
        if let Fate::Committed(time) = fate {
            self.finish_for(held, time);
        }
        Ok(fate)
    }
}
