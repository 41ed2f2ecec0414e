//! An operator's listing of locks, and their resolution when the primary partition is lost or was
//! rebuilt.

use futures::future::{join, join_all};
use futures::{StreamExt, stream};
use quorate_consensus_api::{GroupId, Time};
use quorate_partitions::{Key, KeyRange, Span};

use crate::coordinator::Coordinator;
use crate::error::Error;
use crate::lock_report::{LockDecision, LockInfo, LockList, LockPlan, PlannedLock};
use crate::mutation::mutated;
use crate::name::Attempt;
use crate::protocol::{
    Answer, HeldKey, LISTED_LOCKS_MAX, LockRecord, Query, Resolution, Step, Verdict,
};
use crate::range::RangePart;
use crate::route::Freshness;
use crate::time::{HybridTime, millis};

/// Maximum number of partitions whose locks are requested concurrently.
const QUERIES_IN_FLIGHT_MAX: usize = 64;

/// The response of one partition to a request for its locks.
struct PartLocks {
    part: RangePart,
    response: Result<Answer, Error>,
    /// True if the partition has no quorum, so that any replica was asked.
    is_stale: bool,
}

impl Coordinator {
    /// Lists the oldest locks of all partitions.
    pub(crate) async fn list_locks(&self) -> Result<LockList, Error> {
        let query = |part: RangePart| async move {
            let mut response = self.query_locks(&part, Freshness::Linearizable).await;
            let is_stale = response.as_ref().is_err_and(Error::is_transient);
            if is_stale {
                response = self.query_locks(&part, Freshness::Any).await;
            }
            PartLocks {
                part,
                response,
                is_stale,
            }
        };
        let mut responses = stream::iter(self.parts(&KeyRange::all())?)
            .map(query)
            .buffered(QUERIES_IN_FLIGHT_MAX);
        let mut list = LockList::default();
        while let Some(PartLocks {
            part,
            response,
            is_stale,
        }) = responses.next().await
        {
            match response {
                Ok(Answer::Locks(records)) => {
                    for record in records {
                        list.locks.push(self.lock_info(record, is_stale));
                    }
                    if is_stale {
                        list.stale.push(self.span_of(&part.key())?);
                    }
                }
                Ok(_) => return Err(Error::unexpected()),
                Err(error) if error.is_transient() => {
                    list.unreachable.push(self.span_of(&part.key())?);
                }
                Err(error) => return Err(error),
            }
            list.locks
                .sort_by(|one, other| one.holder.cmp(&other.holder));
            list.is_truncated |= list.locks.len() > LISTED_LOCKS_MAX;
            list.locks.truncate(LISTED_LOCKS_MAX);
        }
        Ok(list)
    }

    async fn query_locks(&self, part: &RangePart, freshness: Freshness) -> Result<Answer, Error> {
        let deadline = self.short_deadline();
        self.retry(deadline, || {
            self.query(Query::Locks(part.keys.clone()), freshness, deadline)
        })
        .await
    }

    fn lock_info(&self, record: LockRecord, is_stale: bool) -> LockInfo {
        let now = self.clock.wall();
        let age = record.age(now);
        let is_stuck = record.is_stuck(now);
        let LockRecord {
            held_key: HeldKey { key, holder },
            key_count,
            ..
        } = record;
        let primary = Key(holder.name.primary.clone());
        LockInfo {
            key: Key(key),
            key_count,
            holder: holder.name,
            primary,
            age,
            is_stuck,
            is_stale,
            attempt: holder.number,
        }
    }

    /// Finds the locks that need an operator, and what their resolution would do. `rebuilt` names
    /// the groups that were rebuilt from a replica that may have been stale.
    pub(crate) async fn plan_lock_resolution(
        &self,
        rebuilt: &[GroupId],
    ) -> Result<LockPlan, Error> {
        let LockList {
            locks,
            is_truncated,
            stale,
            unreachable,
        } = self.list_locks().await?;
        let plan = |lock: LockInfo| {
            // The listing has already waited for the quorum of these partitions.
            let lacks_quorum = stale
                .iter()
                .chain(&unreachable)
                .any(|span| span.contains(&lock.primary.0));
            let deadline = if lacks_quorum {
                self.short_deadline()
            } else {
                self.deadline()
            };
            self.plan_lock(lock, rebuilt, deadline)
        };
        let mut locks = join_all(locks.into_iter().map(plan))
            .await
            .into_iter()
            .collect::<Result<Vec<_>, _>>()?;
        locks.retain(|planned| {
            planned.lock.is_stuck || planned.lock.is_stale || planned.may_lose_atomicity
        });
        let timestamps = stream::iter(stale.clone()).map(|span| self.last_timestamp(span));
        let timestamps: Vec<_> = timestamps.buffered(QUERIES_IN_FLIGHT_MAX).collect().await;
        Ok(LockPlan {
            locks,
            is_truncated,
            stale,
            unreachable,
            // `None` sorts first, so one missing timestamp makes the result unknown.
            complete_until: timestamps.into_iter().min().flatten(),
        })
    }

    /// Returns the closed timestamp of any replica of `span`. The replica has the writes or the
    /// locks of all commits up to that timestamp.
    async fn last_timestamp(&self, span: Span) -> Option<HybridTime> {
        let key = self.slot_keys.key_in(&span);
        let deadline = self.short_deadline();
        let read = || {
            self.query(
                Query::Read {
                    keys: vec![key.clone()],
                    moment: None,
                },
                Freshness::Any,
                deadline,
            )
        };
        match self.retry(deadline, read).await {
            Ok(Answer::Rows { closed, .. }) => Some(closed),
            _ => None,
        }
    }

    /// Asks the primary for the decision about the holder of `lock`, and determines whether the
    /// resolution may lose atomicity.
    async fn plan_lock(
        &self,
        lock: LockInfo,
        rebuilt: &[GroupId],
        deadline: Time,
    ) -> Result<PlannedLock, Error> {
        let holder = lock.held_key().holder;
        let ask = |freshness| {
            let holder = &holder;
            self.retry(deadline, move || {
                self.query_decision(holder, freshness, deadline)
            })
        };
        // A decision is final, so that of a surviving replica is as good as that of a quorum.
        let decision = match join(ask(Freshness::Linearizable), ask(Freshness::Any)).await {
            (Ok(Some(verdict)), _) | (_, Ok(Some(verdict))) => match verdict {
                Verdict::Forgotten { .. } => LockDecision::Expired,
                verdict if verdict.time_of(&holder).is_some() => LockDecision::Committed,
                _ => LockDecision::Aborted,
            },
            (Ok(None), _) => LockDecision::Undecided,
            (Err(error), _) if error.is_transient() => LockDecision::Unknown,
            (Err(error), _) => return Err(error),
        };
        let is_rebuilt = |key: &Key| {
            self.route
                .group_of(&key.0)
                .is_some_and(|group| rebuilt.contains(&group))
        };
        let may_lose_atomicity = match decision {
            LockDecision::Committed => false,
            // A rebuilt primary may have lost the commit, and may have recorded an abort since.
            LockDecision::Aborted | LockDecision::Undecided => is_rebuilt(&lock.primary),
            // A rebuilt secondary may hold a lock again whose commit it had applied before.
            LockDecision::Expired => is_rebuilt(&lock.primary) || is_rebuilt(&lock.key),
            LockDecision::Unknown => true,
        };
        Ok(PlannedLock {
            lock,
            decision,
            may_lose_atomicity,
        })
    }

    /// Releases the locks of `plan`, and returns their number.
    pub(crate) async fn resolve_locks(&self, plan: &LockPlan) -> Result<usize, Error> {
        // A partition without a quorum accepts no resolution.
        let resolvable: Vec<&PlannedLock> = plan
            .locks
            .iter()
            .filter(|planned| !planned.lock.is_stale)
            .collect();
        for locks in resolvable.chunks(LISTED_LOCKS_MAX) {
            join_all(locks.iter().map(|planned| self.resolve_planned(planned)))
                .await
                .into_iter()
                .collect::<Result<(), _>>()?;
        }
        Ok(resolvable.len())
    }

    /// Returns true unless discarding the writes of `attempt` would be a resolution by force. Aborts
    /// an undecided attempt that is older than `lock_timeout`, as any request that waits for its
    /// locks would.
    pub(crate) async fn may_discard(&self, attempt: &Attempt) -> bool {
        // A resolution by force first waits for the primary for longer than `lock_timeout`. So the
        // usual release after a conflict costs no further request.
        let age_ms = self
            .now()
            .wall()
            .millis_since(attempt.name.created_at.wall());
        if age_ms < millis(self.config.lock_timeout) {
            return true;
        }
        // A decision is final, so any replica can report it.
        let deadline = self.short_deadline();
        let verdict = match self.query_decision(attempt, Freshness::Any, deadline).await {
            Ok(Some(verdict)) => Ok(verdict),
            _ => self.abort(attempt, deadline).await,
        };
        verdict.is_ok_and(|verdict| verdict.time_of(attempt).is_none())
    }

    /// Asks the primary again, because it may have returned since the plan. Discards writes without
    /// a decision only if the plan said so.
    async fn resolve_planned(&self, planned: &PlannedLock) -> Result<(), Error> {
        let held_key = planned.lock.held_key();
        let deadline = self.deadline();
        let of_quorum = self.retry(deadline, || self.abort_holder(&held_key, deadline));
        let of_survivor = self.retry(deadline, || {
            self.query_decision(&held_key.holder, Freshness::Any, deadline)
        });
        let (quorum_verdict, mut survivor_verdict) = join(of_quorum, of_survivor).await;
        if mutated("recovery/survivor-ignored") {
            survivor_verdict = Ok(None);
        }
        let committed = match (quorum_verdict, survivor_verdict) {
            (Ok(verdict), _) | (_, Ok(Some(verdict))) => verdict.time_of(&held_key.holder),
            (Err(error), _)
                if error.is_transient() && planned.decision == LockDecision::Unknown =>
            {
                None
            }
            (Err(error), _) => return Err(error),
        };
        let HeldKey { key, holder } = held_key;
        let finish = Resolution::Finish {
            attempt: holder,
            keys: [key.clone()].into(),
            committed,
        };
        let deadline = self.deadline();
        // This step changes nothing, and makes a host demand the permission to administer.
        let step = Step::ExpireTickets { key, before: 0 };
        let send = || async {
            let sent = self
                .send_with(finish.clone().into(), step.clone(), deadline)
                .await;
            sent.map(drop).map_err(Error::of_route)
        };
        self.retry(deadline, send).await
    }
}
