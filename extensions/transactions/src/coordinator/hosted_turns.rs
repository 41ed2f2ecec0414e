//! A host's side of the [turns of remote tables](super::remote_turns): it waits in its own queues
//! for them, and runs their commits.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::Time;
use quorate_lock::lock;
use tokio::sync::Mutex as AsyncMutex;

use crate::access_set::check_key;
use crate::coordinator::turns::QUEUED_KEYS_MAX;
use crate::coordinator::{Coordinator, Turns};
use crate::protocol::Reply;
use crate::time::{HybridTime, within};
use crate::turn_protocol::{
    AttemptFailure, Claim, Grant, Proposal, TurnAction, TurnRequest, TurnResponse,
};

/// Maximum number of remote transactions that wait for turns or hold turns on one host.
const RUNS_MAX: usize = 1 << 16;

/// The turns of one run. A request locks them while it waits for commits.
type SharedTurns = Arc<AsyncMutex<Turns>>;

/// The turns that a host holds for remote transactions.
#[derive(Default)]
pub(super) struct HostedTurns(Mutex<Runs>);

/// The executions of remote transactions for which this host waits in queues, or holds turns.
#[derive(Default)]
struct Runs {
    by_id: BTreeMap<u64, HostedRun>,
    /// The time from which the next request removes the expired runs. A queue does not wait for
    /// that removal.
    purge_at: Time,
}

/// A run of a remote transaction that waits for turns or holds turns.
#[derive(Default)]
struct HostedRun {
    turns: SharedTurns,
    /// The time by which the turns have expired.
    expires: Time,
}

impl HostedTurns {
    fn get(&self, run: u64) -> Option<SharedTurns> {
        lock(&self.0)
            .by_id
            .get(&run)
            .map(|hosted| hosted.turns.clone())
    }

    fn remove(&self, run: u64) -> Option<SharedTurns> {
        lock(&self.0).by_id.remove(&run).map(|hosted| hosted.turns)
    }
}

impl Coordinator {
    /// Serves a request of a remote table that may write.
    pub(crate) async fn serve_turn_request(
        &self,
        TurnRequest { run, action }: TurnRequest,
    ) -> TurnResponse {
        let response = match action {
            TurnAction::Take {
                key,
                claim,
                age,
                timeout,
            } => self.take_for(run, key, claim, age, timeout).await,
            TurnAction::AwaitPrevious(key) => self.await_previous_for(run, &key).await,
            TurnAction::Commit {
                proposal,
                is_exclusive,
                accepted,
            } => {
                self.commit_for(run, *proposal, is_exclusive, accepted)
                    .await
            }
            TurnAction::Release => {
                self.hosted_turns.remove(run);
                None
            }
        };
        response.unwrap_or(TurnResponse::NoTurn)
    }

    /// Records a run, or extends its lifetime. Returns false if there is no room.
    fn keep_run(&self, run: u64, lifetime: Duration) -> bool {
        let now = self.clock.now();
        let runs = &mut *lock(&self.hosted_turns.0);
        if now >= runs.purge_at {
            runs.by_id.retain(|_, hosted| hosted.expires > now);
            runs.purge_at = now + self.config.lock_timeout;
        }
        let has_room = runs.by_id.len() < RUNS_MAX;
        if has_room {
            runs.by_id.entry(run).or_default().expires = now + lifetime;
        }
        has_room
    }

    /// Waits up to `timeout` for the turn of `key`, for a remote transaction of the given `age`.
    /// Returns `None` if the transaction gets no turn.
    async fn take_for(
        &self,
        run: u64,
        key: Bytes,
        mut claim: Claim,
        age: Duration,
        timeout: Duration,
    ) -> Option<TurnResponse> {
        check_key(&key).ok()?;
        // The timeout of a client's transaction is below `outcome_retention`.
        claim.duration = claim.duration.min(self.config.outcome_retention);
        let now = self.clock.now();
        let timeout = timeout.min(self.config.lock_timeout);
        if !self.keep_run(run, timeout + claim.duration) {
            return None;
        }
        let granted = self.queues.push(&key, now - age, claim);
        let Some(turn) = within(&*self.clock, now + timeout, granted).await else {
            return Some(TurnResponse::Waiting);
        };
        // If the client has released the run meanwhile, the turn is dropped, and so passed on.
        let turn = turn.ok()?;
        let turns = self.hosted_turns.get(run)?;
        let mut written: Vec<_> = turn
            .pending
            .iter()
            .flat_map(|commit| &commit.written)
            .cloned()
            .collect();
        written.sort_unstable();
        written.dedup();
        let pending = (!turn.pending.is_empty()).then_some(written);
        let grant = Grant {
            ticket: turn.ticket.clone(),
            value: turn.value.clone(),
            pending,
        };
        let held = &mut turns.lock().await.held;
        if held.len() >= QUEUED_KEYS_MAX {
            return None;
        }
        held.push(turn);
        Some(TurnResponse::Granted(grant))
    }

    /// Waits for the commits of the turns before those of `run`, and responds whether the granted
    /// value of `key` is still valid. Returns `None` if the run is unknown.
    async fn await_previous_for(&self, run: u64, key: &Bytes) -> Option<TurnResponse> {
        let turns = self.hosted_turns.get(run)?;
        let mut turns = turns.lock().await;
        self.await_previous_turns(&mut turns).await;
        Some(TurnResponse::Awaited(
            turns
                .held
                .iter()
                .any(|turn| turn.ticket.key == key && turn.value.is_some()),
        ))
    }

    /// Runs a commit attempt with the turns of `run`, and gives them up. `accepted` is the highest
    /// timestamp that the client has got from a partition. Returns `None` if the run is unknown or
    /// the attempt exceeds a limit.
    async fn commit_for(
        &self,
        run: u64,
        proposal: Proposal,
        is_exclusive: bool,
        accepted: HybridTime,
    ) -> Option<TurnResponse> {
        let turns = self.hosted_turns.remove(run)?;
        check_key(&proposal.attempt.name.primary)
            .and_then(|()| proposal.access_set.check_limits())
            .ok()?;
        // The host trusts a writer's claim about accepted timestamps in its commands too.
        if !self.config.clock_bound_wait {
            self.observe_time(accepted);
        }
        let mut turns = turns.lock().await;
        let deadline = self.deadline();
        turns.is_exclusive = is_exclusive;
        let mut decided = self.run_attempt(proposal, &mut turns, deadline).await;
        // This host's next command then carries the release of the lock. After a failure, the
        // client tries, and gets the error.
        if let Err(AttemptFailure::Rejected(Reply::Conflict(Some(held_key)))) = &decided
            && self
                .resolve_and_release(held_key.clone(), deadline)
                .await
                .is_ok()
        {
            decided = Err(AttemptFailure::CONFLICT);
        }
        Some(TurnResponse::Attempted(decided))
    }
}
