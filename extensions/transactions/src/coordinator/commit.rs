//! Two-phase commit. *Patterns of Distributed Systems*, "Two-Phase Commit".
//!
//! All partitions but the home prepare, at once. Then one entry in the home's log checks and writes the home's own keys, and is the
//! decision. So the home locks nothing, and a transaction within one partition is that entry alone.

use consensus_api::Time;
use futures::future::join_all;

use crate::coordinator::{ByGroup, Coordinator, locked};
use crate::error::Error;
use crate::mutation::mutated;
use crate::name::{Attempt, TransactionName};
use crate::protocol::{Access, Commit, HeldKey, Keys, Reply, Step, Verdict};
use crate::route::Freshness;
use crate::small_bytes::SmallBytes;
use crate::time::HybridTime;

/// Why an attempt has not committed.
enum Setback {
    /// This lock was in the way.
    Locked(HeldKey),
    Failed(Error),
}

impl From<Error> for Setback {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl Coordinator {
    /// Makes one attempt. Returns the commit that there is under the name: its own, or that of an earlier call.
    pub(crate) async fn commit(
        &self,
        name: TransactionName,
        mut accesses: Vec<Access>,
        answer: SmallBytes,
        deadline: Time,
    ) -> Result<Commit, Error> {
        let attempt = Attempt { name, number: locked(&self.prng).roll() };
        let after = self.now().max(self.latest()?.unwrap_or_default());
        let others = self.take_others(&mut accesses, &attempt.name.home)?;
        let prepared: Keys =
            others.iter().flat_map(|(_, accesses)| accesses).map(|access| access.key.clone()).collect();

        let decided = match self.prepare_all(&attempt, after, others, deadline).await {
            Ok(after) => {
                let (sent, prepared) = (attempt.clone(), prepared.clone());
                self.decide(
                    &attempt,
                    Step::Commit { attempt: sent, after, accesses, prepared, answer },
                    deadline,
                )
                .await
            }
            Err(setback) => Err(setback),
        };

        match &decided {
            Ok(commit) if commit.number == attempt.number => {
                self.finish_commit(&attempt, prepared, commit.time);
            }
            // Whoever meets the locks asks the home.
            Err(Setback::Failed(Error::OutcomeUnknown { .. })) => {}
            _ => self.finish_abort(&attempt, prepared),
        }
        match decided {
            Ok(commit) => self.acknowledge(&attempt.name, commit, deadline).await,
            Err(Setback::Failed(error)) => Err(error),
            // Only now, with its own locks on their way out, may it wait for another's.
            Err(Setback::Locked(held)) => self.clear(held, deadline).await.and(Err(Error::Conflict)),
        }
    }

    /// Takes out the accesses that are not in the home's partition.
    fn take_others(
        &self,
        accesses: &mut Vec<Access>,
        home: &SmallBytes,
    ) -> Result<ByGroup<Vec<Access>>, Error> {
        if accesses.iter().all(|access| access.key == *home) {
            return Ok(ByGroup::new());
        }
        let group = self.group_of(home)?;
        let is_other =
            |access: &mut Access| access.key != *home && self.route.group_of(&access.key) != Some(group);
        self.by_group(accesses.extract_if(.., is_other), |access| &access.key)
    }

    /// Returns the time that the commit has to come after.
    async fn prepare_all(
        &self,
        attempt: &Attempt,
        after: HybridTime,
        mut others: ByGroup<Vec<Access>>,
        deadline: Time,
    ) -> Result<HybridTime, Setback> {
        let vote = |(_, accesses)| self.prepare(attempt, after, accesses, deadline);
        match others.len() {
            0 => Ok(after),
            // The most common case does without the allocations of `join_all`.
            1 => Ok(after.max(vote(others.remove(0)).await?)),
            _ => {
                let votes = join_all(others.into_iter().map(vote)).await;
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
    ) -> Result<HybridTime, Setback> {
        let step = Step::Prepare { attempt: attempt.clone(), after, accesses };
        match self.send(step, deadline).await.map_err(Error::of_route)? {
            Reply::Prepared(time) => Ok(time),
            refusal => Err(self.setback(&attempt.name, refusal)),
        }
    }

    async fn decide(&self, attempt: &Attempt, commit: Step, deadline: Time) -> Result<Commit, Setback> {
        let unknown = || Error::OutcomeUnknown { name: attempt.name.clone() };
        let reply = match self.send(commit, deadline).await {
            Ok(reply) => reply,
            Err(error) if !error.may_have_happened() => return Err(Error::of_route(error).into()),
            Err(error) => {
                if mutated("coordinator/silence-taken-for-abort") {
                    return Err(Error::of_route(error).into());
                }
                // The commit may still be on its way. Whichever of the two is first in the home's log stands.
                match self.persist(deadline, || self.abort(attempt, deadline)).await {
                    Ok(Verdict::Forgotten { .. }) | Err(_) => return Err(unknown().into()),
                    Ok(verdict) => Reply::Decided(verdict),
                }
            }
        };
        match reply {
            Reply::Decided(Verdict::Committed(commit)) => Ok(commit),
            refusal => Err(self.setback(&attempt.name, refusal)),
        }
    }

    fn setback(&self, name: &TransactionName, refusal: Reply) -> Setback {
        Setback::Failed(match refusal {
            Reply::Conflict(Some(held)) => return Setback::Locked(held),
            Reply::Conflict(None) | Reply::Decided(Verdict::Aborted | Verdict::Committed(_)) => {
                Error::Conflict
            }
            Reply::Decided(Verdict::Withdrawn) => Error::Withdrawn { name: name.clone() },
            Reply::Decided(Verdict::Forgotten { .. }) => Error::Forgotten { name: name.clone() },
            Reply::ClockAhead(refused) => self.clock_error(refused),
            Reply::Done | Reply::Prepared(_) => Error::unexpected(),
        })
    }

    /// Holds a commit back until its time is past. It holds no lock for that: the other partitions finish meanwhile.
    async fn acknowledge(
        &self,
        name: &TransactionName,
        commit: Commit,
        deadline: Time,
    ) -> Result<Commit, Error> {
        let is_past = self.wait_past(commit.time, deadline).await;
        is_past.then_some(commit).ok_or_else(|| Error::OutcomeUnknown { name: name.clone() })
    }

    /// The commit under the name, if the nearest replica of its home knows of one.
    pub(crate) async fn recall(
        &self,
        name: &TransactionName,
        deadline: Time,
    ) -> Result<Option<Commit>, Error> {
        let any = Attempt { name: name.clone(), number: 0 };
        match self.verdict(&any, Freshness::Any, deadline).await? {
            Some(Verdict::Committed(commit)) => self.acknowledge(name, commit, deadline).await.map(Some),
            _ => Ok(None),
        }
    }

    /// The commit under the name. If there is none, there never will be.
    pub(crate) async fn withdraw(
        &self,
        name: &TransactionName,
        deadline: Time,
    ) -> Result<Option<Commit>, Error> {
        let ask = || self.ask_home(Step::Withdraw(name.clone()), deadline);
        match self.persist(deadline, ask).await {
            Ok(Verdict::Committed(commit)) => self.acknowledge(name, commit, deadline).await.map(Some),
            Ok(Verdict::Aborted | Verdict::Withdrawn) => Ok(None),
            Ok(Verdict::Forgotten { .. }) => Err(Error::Forgotten { name: name.clone() }),
            Err(error) if error.is_transient() => Err(Error::OutcomeUnknown { name: name.clone() }),
            Err(error) => Err(error),
        }
    }
}
