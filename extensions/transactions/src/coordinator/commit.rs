//! Two-phase commit. *Patterns of Distributed Systems*, "Two-Phase Commit".
//!
//! All partitions except the primary prepare in parallel. Then a single entry in the primary's log validates and writes the primary's
//! keys, and records the decision. The primary therefore takes no locks, and a single-partition transaction is that entry alone.

use bytes::Bytes;
use consensus_api::Time;
use futures::future::join_all;

use crate::coordinator::{ByGroup, Coordinator, locked};
use crate::error::Error;
use crate::mutation::mutated;
use crate::name::{Attempt, TransactionName};
use crate::protocol::{Access, Commit, HeldKey, Keys, Reply, Step, Verdict};
use crate::route::Freshness;
use crate::time::HybridTime;

/// The reason why an attempt did not commit.
enum AttemptFailure {
    /// The attempt conflicted with this lock.
    Locked(HeldKey),
    Failed(Error),
}

impl From<Error> for AttemptFailure {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl Coordinator {
    /// Runs one commit attempt. Returns the commit recorded under `name`, which may be that of an earlier call.
    pub(crate) async fn commit(
        &self,
        name: TransactionName,
        mut accesses: Vec<Access>,
        encoded_result: Bytes,
        deadline: Time,
    ) -> Result<Commit, Error> {
        let attempt = Attempt { name, number: locked(&self.prng).roll() };
        let after = self.now().max(self.time_upper_bound()?.unwrap_or_default());
        let secondaries = self.take_secondaries(&mut accesses, &attempt.name.primary)?;
        let prepared: Keys =
            secondaries.iter().flat_map(|(_, accesses)| accesses).map(|access| access.key.clone()).collect();

        let decided = match self.prepare_all(&attempt, after, secondaries, deadline).await {
            Ok(after) => {
                let (sent, prepared) = (attempt.clone(), prepared.clone());
                self.decide(
                    &attempt,
                    Step::Commit { attempt: sent, after, accesses, prepared, encoded_result },
                    deadline,
                )
                .await
            }
            Err(failure) => Err(failure),
        };

        match &decided {
            Ok(commit) if commit.number == attempt.number => {
                self.finish_commit(&attempt, prepared, commit.time);
            }
            // The locks stay. A request that finds them asks the primary for the outcome.
            Err(AttemptFailure::Failed(Error::OutcomeUnknown { .. })) => {}
            _ => self.finish_abort(&attempt, prepared),
        }
        match decided {
            Ok(commit) => self.acknowledge(&attempt.name, commit, deadline).await,
            Err(AttemptFailure::Failed(error)) => Err(error),
            // Waiting for another lock cannot deadlock here, because the release of this attempt's locks is already queued.
            Err(AttemptFailure::Locked(held_key)) => {
                self.resolve_and_release(held_key, deadline).await.and(Err(Error::Conflict))
            }
        }
    }

    /// Removes and returns the accesses outside the primary partition.
    fn take_secondaries(
        &self,
        accesses: &mut Vec<Access>,
        primary: &Bytes,
    ) -> Result<ByGroup<Vec<Access>>, Error> {
        if accesses.iter().all(|access| access.key == *primary) {
            return Ok(ByGroup::new());
        }
        let group = self.group_of(primary)?;
        let is_other =
            |access: &mut Access| access.key != *primary && self.route.group_of(&access.key) != Some(group);
        self.by_group(accesses.extract_if(.., is_other), |access| &access.key)
    }

    /// Prepares all secondary partitions. Returns the timestamp that the commit must exceed.
    async fn prepare_all(
        &self,
        attempt: &Attempt,
        after: HybridTime,
        mut secondaries: ByGroup<Vec<Access>>,
        deadline: Time,
    ) -> Result<HybridTime, AttemptFailure> {
        let vote = |(_, accesses)| self.prepare(attempt, after, accesses, deadline);
        match secondaries.len() {
            0 => Ok(after),
            // The most common case avoids the allocations of `join_all`.
            1 => Ok(after.max(vote(secondaries.remove(0)).await?)),
            _ => {
                let votes = join_all(secondaries.into_iter().map(vote)).await;
                votes.into_iter().try_fold(after, |after, vote| Ok(after.max(vote?)))
            }
        }
    }

    async fn prepare(
        &self,
        attempt: &Attempt,
        after: HybridTime,
        accesses: Vec<Access>,
        deadline: Time,
    ) -> Result<HybridTime, AttemptFailure> {
        let step = Step::Prepare { attempt: attempt.clone(), after, accesses };
        match self.send(step, deadline).await.map_err(Error::of_route)? {
            Reply::Prepared(time) => Ok(time),
            refusal => Err(self.failure_of(&attempt.name, refusal)),
        }
    }

    async fn decide(
        &self,
        attempt: &Attempt,
        commit: Step,
        deadline: Time,
    ) -> Result<Commit, AttemptFailure> {
        let unknown = || Error::OutcomeUnknown { name: attempt.name.clone() };
        let reply = match self.send(commit, deadline).await {
            Ok(reply) => reply,
            Err(error) if !error.may_have_happened() => return Err(Error::of_route(error).into()),
            Err(error) => {
                if mutated("coordinator/silence-taken-for-abort") {
                    return Err(Error::of_route(error).into());
                }
                // The commit may still be in flight. Of commit and abort, the first in the primary's log wins.
                match self.retry(deadline, || self.abort(attempt, deadline)).await {
                    Ok(Verdict::Forgotten { .. }) | Err(_) => return Err(unknown().into()),
                    Ok(verdict) => Reply::Decided(verdict),
                }
            }
        };
        match reply {
            Reply::Decided(Verdict::Committed(commit)) => Ok(commit),
            refusal => Err(self.failure_of(&attempt.name, refusal)),
        }
    }

    fn failure_of(&self, name: &TransactionName, refusal: Reply) -> AttemptFailure {
        AttemptFailure::Failed(match refusal {
            Reply::Conflict(Some(held_key)) => return AttemptFailure::Locked(held_key),
            Reply::Conflict(None) | Reply::Decided(Verdict::Aborted | Verdict::Committed(_)) => {
                Error::Conflict
            }
            Reply::Decided(Verdict::Withdrawn) => Error::Withdrawn { name: name.clone() },
            Reply::Decided(Verdict::Forgotten { .. }) => Error::Forgotten { name: name.clone() },
            Reply::ClockAhead(refused) => self.clock_error(refused),
            Reply::Done | Reply::Prepared(_) => Error::unexpected(),
        })
    }

    /// Performs the clock-bound wait for a commit. No lock is held for the wait: the secondary partitions finish concurrently.
    async fn acknowledge(
        &self,
        name: &TransactionName,
        commit: Commit,
        deadline: Time,
    ) -> Result<Commit, Error> {
        let is_past = self.wait_past(commit.time, deadline).await;
        is_past.then_some(commit).ok_or_else(|| Error::OutcomeUnknown { name: name.clone() })
    }

    /// Returns the commit under `name`, if the nearest replica of the primary has applied it.
    pub(crate) async fn find_commit(
        &self,
        name: &TransactionName,
        deadline: Time,
    ) -> Result<Option<Commit>, Error> {
        let any = Attempt { name: name.clone(), number: 0 };
        match self.query_decision(&any, Freshness::Any, deadline).await? {
            Some(Verdict::Committed(commit)) => self.acknowledge(name, commit, deadline).await.map(Some),
            _ => Ok(None),
        }
    }

    /// Returns the commit under `name`. If there is none, prevents any future commit under `name`.
    pub(crate) async fn withdraw(
        &self,
        name: &TransactionName,
        deadline: Time,
    ) -> Result<Option<Commit>, Error> {
        let ask = || self.ask_primary(Step::Withdraw(name.clone()), deadline);
        match self.retry(deadline, ask).await {
            Ok(Verdict::Committed(commit)) => self.acknowledge(name, commit, deadline).await.map(Some),
            Ok(Verdict::Aborted | Verdict::Withdrawn) => Ok(None),
            Ok(Verdict::Forgotten { .. }) => Err(Error::Forgotten { name: name.clone() }),
            Err(error) if error.is_transient() => Err(Error::OutcomeUnknown { name: name.clone() }),
            Err(error) => Err(error),
        }
    }
}
