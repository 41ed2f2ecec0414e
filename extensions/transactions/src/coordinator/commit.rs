//! Two-phase commit. *Patterns of Distributed Systems*, "Two-Phase Commit".
//!
//! All partitions except the primary prepare in parallel. Then a single entry in the primary's log
//! validates and writes the primary's keys, and records the decision. The primary therefore takes
//! no locks, and a single-partition transaction is that entry alone.
//!
//! A transaction may hold turns, the rights to write contended keys next. Its commit is then
//! pipelined with the commits of the previous turns, whose written values it has inherited.

use std::future::poll_fn;
use std::pin::pin;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::join_all;
use quorate_consensus_api::Time;
use quorate_partitions::{Error as RouteError, KeyRange};

use crate::access_set::AccessSet;
use crate::coordinator::key_queue::{PendingCommit, Signal};
use crate::coordinator::turns::Pipeline;
use crate::coordinator::{ByGroup, Coordinator, Turns, group_entry};
use crate::error::{Error, NO_MAP};
use crate::mutation::mutated;
use crate::name::{Attempt, TransactionName};
use crate::protocol::{Access, Commit, Conditions, Keys, Reply, Step, Verdict};
use crate::route::Freshness;
use crate::time::HybridTime;
use crate::turn_protocol::{AttemptFailure, Proposal};

/// The accesses and conditions of an attempt that one partition validates. Without conditions, the
/// steps of version 0 suffice.
#[derive(Default)]
struct Share {
    accesses: Vec<Access>,
    conditions: Conditions,
}

impl Share {
    /// Returns the share with `accesses`, and with the inherited values and the tickets of their
    /// keys.
    fn new(accesses: Vec<Access>, inherited: &[(Bytes, Option<Bytes>)], turns: &Turns) -> Self {
        let has = |key: &Bytes| accesses.iter().any(|access| access.key == key);
        let values = inherited
            .iter()
            .filter(|(key, _)| has(key))
            .cloned()
            .collect();
        let tickets = turns
            .tickets()
            .filter(|ticket| has(&ticket.key))
            .cloned()
            .collect();
        Self {
            accesses,
            conditions: Conditions {
                ranges: Vec::new(),
                values,
                tickets,
            },
        }
    }

    /// Returns the step for a secondary. Its timestamp will exceed `after`.
    fn into_prepare(self, attempt: Attempt, after: HybridTime) -> Step {
        let Self {
            accesses,
            conditions,
        } = self;
        if conditions.is_empty() {
            return Step::Prepare {
                attempt,
                after,
                accesses,
            };
        }
        Step::PrepareIf {
            attempt,
            after,
            accesses,
            conditions: Box::new(conditions),
        }
    }

    /// Returns the step for the primary. The commit timestamp will exceed `after`.
    fn into_commit(
        self,
        attempt: Attempt,
        after: HybridTime,
        locked: Locked,
        encoded_result: Bytes,
    ) -> Step {
        let Self {
            accesses,
            conditions,
        } = self;
        let Locked {
            keys: prepared,
            ranges: prepared_ranges,
        } = locked;
        if conditions.is_empty() && prepared_ranges.is_empty() {
            return Step::Commit {
                attempt,
                after,
                accesses,
                prepared,
                encoded_result,
            };
        }
        let conditions = Box::new(conditions);
        Step::CommitIf {
            attempt,
            after,
            accesses,
            prepared,
            encoded_result,
            conditions,
            prepared_ranges,
        }
    }
}

/// The keys and ranges that the secondaries of an attempt lock.
#[derive(Clone)]
struct Locked {
    keys: Keys,
    ranges: Vec<KeyRange>,
}

/// An attempt, divided among its partitions.
struct Shares {
    primary: Share,
    secondaries: ByGroup<Share>,
    locked: Locked,
}

/// Returns the commit in the primary's response.
fn commit_of(reply: Reply) -> Result<Commit, AttemptFailure> {
    match reply {
        Reply::Decided(Verdict::Committed(commit)) => Ok(commit),
        rejection => Err(AttemptFailure::Rejected(rejection)),
    }
}

impl Coordinator {
    /// Runs one commit attempt. Returns the commit recorded under `name`, which may be that of an
    /// earlier call.
    pub(crate) async fn commit(
        &self,
        name: TransactionName,
        access_set: AccessSet,
        encoded_result: Bytes,
        turns: &mut Turns,
        deadline: Time,
    ) -> Result<Commit, Error> {
        let attempt = Attempt {
            name: name.clone(),
            number: self.random(),
        };
        turns.last_attempt = Some(attempt.number);
        let after = self.now().max(self.time_upper_bound()?.unwrap_or_default());
        let proposal = Proposal {
            attempt,
            after,
            access_set,
            encoded_result,
        };
        let decided = if turns.is_remote() {
            Box::pin(self.run_attempt_on_host(proposal, turns, deadline)).await
        } else {
            self.run_attempt(proposal, turns, deadline).await
        };
        match decided {
            Ok(commit) => self.acknowledge(&name, commit, deadline).await,
            // Waiting for another lock cannot deadlock here, because the release of this attempt's
            // locks is already queued.
            Err(AttemptFailure::Rejected(Reply::Conflict(Some(held_key)))) => {
                self.resolve_and_release(held_key, deadline).await?;
                Err(Error::Conflict)
            }
            Err(AttemptFailure::Rejected(reply)) => Err(self.error_of(name, reply)),
            Err(AttemptFailure::Undelivered(error)) => Err(Error::of_route(error)),
            Err(AttemptFailure::Unknown) => Err(Error::OutcomeUnknown { name }),
        }
    }

    /// Sends the prepares and the commit of an attempt, and queues the release of its locks.
    pub(super) async fn run_attempt(
        &self,
        proposal: Proposal,
        turns: &mut Turns,
        deadline: Time,
    ) -> Result<Commit, AttemptFailure> {
        let Proposal {
            attempt,
            after,
            access_set,
            encoded_result,
        } = proposal;
        let mut pipeline = turns.begin_commit(&access_set.accesses);
        let no_map = |_| {
            AttemptFailure::Undelivered(RouteError::Unavailable {
                reason: NO_MAP.to_owned(),
            })
        };
        let Shares {
            primary,
            secondaries,
            locked,
        } = self
            .divide(access_set, &attempt.name.primary, turns)
            .map_err(no_map)?;
        if let Some(pipeline) = &pipeline {
            // A secondary locks its keys until the decision, so only commits in the primary can
            // follow each other without waiting.
            if turns.is_exclusive || primary.conditions.tickets.len() < turns.tickets().count() {
                self.await_predecessors(pipeline, |commit| &commit.committed)
                    .await?;
            } else {
                turns.hand_off(pipeline);
            }
        }

        let decided = async {
            let after = self
                .prepare_all(&attempt, after, secondaries, deadline)
                .await?;
            if let Some(pipeline) = &pipeline {
                self.await_predecessors(pipeline, |commit| &commit.sent)
                    .await?;
            }
            let commit =
                primary.into_commit(attempt.clone(), after, locked.clone(), encoded_result);
            let sent = pipeline.as_mut().and_then(|pipeline| pipeline.sent.take());
            self.decide(&attempt, commit, sent, deadline).await
        };
        let decided = decided.await;

        match &decided {
            Ok(commit) if commit.number == attempt.number => {
                self.finish_commit(&attempt, locked.keys, &locked.ranges, commit.time);
                if let Some(pipeline) = pipeline {
                    turns.hand_off(&pipeline);
                    let _ = pipeline.committed.send(());
                }
            }
            // The locks stay. A request that finds them asks the primary for the outcome.
            Err(AttemptFailure::Unknown) => {}
            // The attempt has failed, or another attempt under the same name has committed.
            _ => self.finish_abort(&attempt, locked.keys, &locked.ranges),
        }
        decided
    }

    /// Waits for an event of each commit from which the transaction has inherited a value. Fails if
    /// any of these commits has failed.
    async fn await_predecessors(
        &self,
        pipeline: &Pipeline,
        event: fn(&PendingCommit) -> &Signal,
    ) -> Result<(), AttemptFailure> {
        for commit in &pipeline.predecessors {
            if !self.await_signal(event(commit)).await {
                return Err(AttemptFailure::CONFLICT);
            }
        }
        Ok(())
    }

    /// Divides a transaction between its primary and its secondaries. Fails only if there is no
    /// map.
    fn divide(
        &self,
        access_set: AccessSet,
        primary_key: &Bytes,
        turns: &Turns,
    ) -> Result<Shares, Error> {
        let AccessSet {
            mut accesses,
            ranges,
            inherited,
            ..
        } = access_set;
        let others = self.take_secondaries(&mut accesses, primary_key)?;
        let keys = others
            .iter()
            .flat_map(|(_, accesses)| accesses)
            .map(|access| access.key.clone())
            .collect();
        let share = |accesses| Share::new(accesses, &inherited, turns);
        let mut secondaries: ByGroup<Share> = others
            .into_iter()
            .map(|(group, accesses)| (group, share(accesses)))
            .collect();
        let mut primary = share(accesses);
        let mut locked = Locked {
            keys,
            ranges: Vec::new(),
        };
        for range in ranges {
            let mut is_locked = false;
            for part in self.parts(&range)? {
                let group = self.group_of(&part.key())?;
                if group == self.group_of(primary_key)? {
                    primary.conditions.ranges.push(part);
                } else {
                    group_entry(&mut secondaries, group)
                        .conditions
                        .ranges
                        .push(part);
                    is_locked = true;
                }
            }
            if is_locked {
                locked.ranges.push(range);
            }
        }
        Ok(Shares {
            primary,
            secondaries,
            locked,
        })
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
        let is_other = |access: &mut Access| {
            access.key != *primary && self.route.group_of(&access.key) != Some(group)
        };
        self.by_group(accesses.extract_if(.., is_other), |access| &access.key)
    }

    /// Prepares all secondary partitions. Returns the timestamp that the commit must exceed.
    async fn prepare_all(
        &self,
        attempt: &Attempt,
        after: HybridTime,
        mut secondaries: ByGroup<Share>,
        deadline: Time,
    ) -> Result<HybridTime, AttemptFailure> {
        let vote = |(_, share)| self.prepare(attempt, after, share, deadline);
        match secondaries.len() {
            0 => Ok(after),
            // The most common case avoids the allocations of `join_all`.
            1 => Ok(after.max(vote(secondaries.remove(0)).await?)),
            _ => {
                let votes = join_all(secondaries.into_iter().map(vote)).await;
                votes
                    .into_iter()
                    .try_fold(after, |after, vote| Ok(after.max(vote?)))
            }
        }
    }

    /// Prepares one secondary partition, and returns the timestamp of its locks.
    async fn prepare(
        &self,
        attempt: &Attempt,
        after: HybridTime,
        share: Share,
        deadline: Time,
    ) -> Result<HybridTime, AttemptFailure> {
        let step = share.into_prepare(attempt.clone(), after);
        match self
            .send(step, deadline)
            .await
            .map_err(AttemptFailure::Undelivered)?
        {
            Reply::Prepared(time) => Ok(time),
            rejection => Err(AttemptFailure::Rejected(rejection)),
        }
    }

    /// Sends the commit to the primary. `sent` is notified once the commit is submitted, so that
    /// the next commit reaches the log after it.
    async fn decide(
        &self,
        attempt: &Attempt,
        commit: Step,
        mut sent: Option<oneshot::Sender<()>>,
        deadline: Time,
    ) -> Result<Commit, AttemptFailure> {
        let mut sending = pin!(self.send(commit, deadline));
        // The first poll submits the command.
        let reply = poll_fn(|cx| {
            let polled = sending.as_mut().poll(cx);
            if let Some(sent) = sent.take() {
                let _ = sent.send(());
            }
            polled
        });
        match reply.await {
            Ok(reply) => commit_of(reply),
            Err(error) if !error.may_have_happened() => Err(AttemptFailure::Undelivered(error)),
            Err(error) => {
                if mutated("coordinator/silence-taken-for-abort") {
                    return Err(AttemptFailure::Undelivered(error));
                }
                self.abort_unless_committed(attempt, deadline).await
            }
        }
    }

    /// Decides an attempt whose commit may still be in flight. Of commit and abort, the first in
    /// the primary's log wins.
    pub(super) async fn abort_unless_committed(
        &self,
        attempt: &Attempt,
        deadline: Time,
    ) -> Result<Commit, AttemptFailure> {
        match self.retry(deadline, || self.abort(attempt, deadline)).await {
            Ok(Verdict::Forgotten { .. }) | Err(_) => Err(AttemptFailure::Unknown),
            Ok(verdict) => commit_of(Reply::Decided(verdict)),
        }
    }

    /// Converts a partition's rejection of an attempt under `name`.
    fn error_of(&self, name: TransactionName, rejection: Reply) -> Error {
        match rejection {
            Reply::Conflict(_) | Reply::Decided(Verdict::Aborted | Verdict::Committed(_)) => {
                Error::Conflict
            }
            Reply::Decided(Verdict::Withdrawn) => Error::Withdrawn { name },
            Reply::Decided(Verdict::Forgotten { .. }) => Error::Forgotten { name },
            Reply::ClockAhead(refused) => self.clock_error(refused),
            Reply::Refused(refusal) => Error::of_refusal(refusal, name.created_at),
            Reply::Done | Reply::Prepared(_) | Reply::Queued(_) | Reply::Loaded(_) => {
                Error::unexpected()
            }
        }
    }

    /// Performs the clock-bound wait for a commit. No lock is held for the wait: the secondary
    /// partitions finish concurrently.
    async fn acknowledge(
        &self,
        name: &TransactionName,
        commit: Commit,
        deadline: Time,
    ) -> Result<Commit, Error> {
        if !self.wait_past(commit.time, deadline).await {
            return Err(Error::OutcomeUnknown { name: name.clone() });
        }
        Ok(commit)
    }

    /// Returns the commit under `name`, if the nearest replica of the primary has applied it.
    pub(crate) async fn find_commit(
        &self,
        name: &TransactionName,
        deadline: Time,
    ) -> Result<Option<Commit>, Error> {
        // The primary returns the commit under a name for any attempt number.
        let any = Attempt {
            name: name.clone(),
            number: 0,
        };
        match self.query_decision(&any, Freshness::Any, deadline).await? {
            Some(Verdict::Committed(commit)) => {
                self.acknowledge(name, commit, deadline).await.map(Some)
            }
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
            Ok(Verdict::Committed(commit)) => {
                self.acknowledge(name, commit, deadline).await.map(Some)
            }
            Ok(Verdict::Aborted | Verdict::Withdrawn) => Ok(None),
            Ok(Verdict::Forgotten { .. }) => Err(Error::Forgotten { name: name.clone() }),
            Err(error) if error.is_transient() => Err(Error::OutcomeUnknown { name: name.clone() }),
            Err(error) => Err(error),
        }
    }
}
