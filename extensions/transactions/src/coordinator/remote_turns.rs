//! A remote table's side of the queues of contended keys.
//!
//! A remote transaction waits in the queue of a host, usually the leader of the key's partition.
//! That host also runs its commit. So the commits of all remote clients form one pipeline, and a
//! waiting client writes nothing to the log.
//!
//! The client chooses the ID of the attempt. If the host does not respond, the client learns the
//! outcome from the primary partition.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::channel::oneshot;
use quorate_consensus_api::{Clock, Time};
use quorate_lock::lock;
use quorate_partitions::Error as RouteError;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::coordinator::key_queue::{PendingCommit, RENEWALS_PER_TIMEOUT, Turn};
use crate::coordinator::{Coordinator, Turns};
use crate::mutation::mutated;
use crate::protocol::{Commit, Reply, Verdict};
use crate::route::TurnHost;
use crate::turn_protocol::{
    AttemptFailure, Claim, Grant, Proposal, TurnAction, TurnRequest, TurnResponse,
};

/// Maximum number of a table's transactions that wait on hosts. A busy listener may serve only 128
/// requests of a connection, and the transactions that hold turns need some of them.
const WAITING_MAX: usize = 64;
/// Maximum number of keys that a table remembers as having a queue.
const KEYS_MAX: usize = 1024;

/// What a remote table knows about the queues on the hosts.
pub(super) struct RemoteQueues {
    /// The keys whose last request for a turn was granted. A write to such a key asks for a turn
    /// without trying to commit first.
    keys: Mutex<BTreeSet<Bytes>>,
    /// A permit for each transaction that may wait on a host.
    waiting: Arc<Semaphore>,
}

impl Default for RemoteQueues {
    fn default() -> Self {
        Self {
            keys: Mutex::default(),
            waiting: Arc::new(Semaphore::new(WAITING_MAX)),
        }
    }
}

impl RemoteQueues {
    pub(super) fn contains(&self, key: &Bytes) -> bool {
        lock(&self.keys).contains(key)
    }

    /// Waits until a further transaction may wait on a host.
    pub(super) async fn permit(&self) -> Option<OwnedSemaphorePermit> {
        self.waiting.clone().acquire_owned().await.ok()
    }

    /// Remembers whether `key` has a queue. Forgets all keys once there are too many.
    fn record(&self, key: &Bytes, has_queue: bool) {
        let mut keys = lock(&self.keys);
        keys.remove(key);
        if keys.len() >= KEYS_MAX {
            keys.clear();
        }
        if has_queue {
            keys.insert(key.clone());
        }
    }
}

/// The requests about one run of a transaction, which all go to the same host.
#[derive(Clone)]
struct Channel {
    host: Arc<dyn TurnHost>,
    /// The random ID under which the host keeps the turns.
    run: u64,
    clock: Arc<dyn Clock>,
    /// The timeout of a request. The host waits for other commits for up to half of this time.
    timeout: Duration,
}

impl Channel {
    async fn request(&self, action: TurnAction) -> Result<TurnResponse, RouteError> {
        self.host
            .request(
                TurnRequest {
                    run: self.run,
                    action,
                },
                self.clock.now() + self.timeout,
            )
            .await
    }
}

/// The turns that a host holds for one run of a remote transaction. Dropping the value releases
/// them.
pub(super) struct RemoteRun {
    channel: Channel,
    /// The runtime that sends the release; `None` once the host has given up the turns.
    runtime: Option<Handle>,
}

impl Drop for RemoteRun {
    fn drop(&mut self) {
        if let Some(runtime) = &self.runtime {
            let channel = self.channel.clone();
            runtime.spawn(async move { channel.request(TurnAction::Release).await });
        }
    }
}

impl Coordinator {
    /// Chooses the host for a transaction whose first contended key is `key`. Returns `None` if
    /// this coordinator has its own queues.
    pub(super) fn begin_remote_run(&self, key: &Bytes) -> Option<RemoteRun> {
        let host = self.route.turn_host(key)?;
        let clock = self.clock.clone();
        let timeout = self.config.lock_timeout * 2;
        let channel = Channel {
            host,
            run: self.random(),
            clock,
            timeout,
        };
        Some(RemoteRun {
            channel,
            runtime: Some(self.runtime.clone()),
        })
    }

    /// Waits for the turn of `key`. Returns `None` if the transaction should continue without that
    /// turn.
    pub(super) async fn take_remote_turn(
        &self,
        run: &RemoteRun,
        key: Bytes,
        started: Time,
        claim: Claim,
    ) -> Result<Option<Turn>, RouteError> {
        // The wait is short and repeated. Otherwise each dead client in the queue would get a turn,
        // and block the key until its turn expired.
        let timeout = self.config.lock_timeout / RENEWALS_PER_TIMEOUT;
        let grant = loop {
            let age = self.clock.now().since(started);
            let action = TurnAction::Take {
                key: key.clone(),
                claim,
                age,
                timeout,
            };
            match run.channel.request(action).await {
                Ok(TurnResponse::Waiting) => {}
                Ok(TurnResponse::Granted(grant)) => break Ok(Some(grant)),
                other => break other.map(|_| None),
            }
        };
        self.remote_queues
            .record(&key, matches!(grant, Ok(Some(_))));
        let Some(Grant {
            ticket,
            value,
            pending,
        }) = grant?
        else {
            return Ok(None);
        };
        // The signal sends its request only if the transaction waits for it.
        let channel = run.channel.clone();
        let is_valid = async move {
            matches!(
                channel.request(TurnAction::AwaitPrevious(key)).await,
                Ok(TurnResponse::Awaited(true))
            )
        };
        let committed = is_valid.boxed().shared();
        let pending = pending.map(|written| {
            Arc::new(PendingCommit {
                written,
                sent: committed.clone(),
                committed,
            })
        });
        let expires = self.clock.now() + claim.duration;
        // The host passes the turn on, so nothing receives this handoff.
        let (handoff, _) = oneshot::channel();
        Ok(Some(Turn {
            ticket,
            expires,
            value,
            pending: pending.into_iter().collect(),
            handoff,
        }))
    }

    /// Runs a commit attempt on the host that holds the transaction's turns, and gives up the
    /// turns.
    pub(super) async fn run_attempt_on_host(
        &self,
        proposal: Proposal,
        turns: &mut Turns,
        deadline: Time,
    ) -> Result<Commit, AttemptFailure> {
        let Some(mut run) = turns.remote.take() else {
            return self.run_attempt(proposal, turns, deadline).await;
        };
        let is_exclusive = turns.is_exclusive;
        let accepted = self.accepted_time();
        let action = TurnAction::Commit {
            proposal: Box::new(proposal.clone()),
            is_exclusive,
            accepted,
        };
        let decided = match run.channel.request(action).await {
            Ok(TurnResponse::Attempted(decided)) => {
                run.runtime = None;
                self.adopt(decided)
            }
            // The host has not run the attempt, for example because the request is too large. The
            // tickets are valid in any command.
            Ok(TurnResponse::NoTurn) => self.run_attempt(proposal, turns, deadline).await,
            Err(error) if !error.may_have_happened() => {
                self.run_attempt(proposal, turns, deadline).await
            }
            _ => {
                if mutated("turns/silent-host-taken-for-abort") {
                    turns.release_held();
                    return Err(AttemptFailure::CONFLICT);
                }
                self.abort_unless_committed(&proposal.attempt, deadline)
                    .await
            }
        };
        turns.release_held();
        decided
    }

    /// Takes over the result of an attempt that a host has run.
    fn adopt(&self, decided: Result<Commit, AttemptFailure>) -> Result<Commit, AttemptFailure> {
        match &decided {
            Ok(commit) => self.observe_verdict(&Verdict::Committed(commit.clone())),
            Err(AttemptFailure::Rejected(Reply::Decided(verdict))) => self.observe_verdict(verdict),
            // The retry can use another host.
            Err(AttemptFailure::Undelivered(RouteError::Stopped)) => {
                let reason = "the partitions of the host have stopped".to_owned();
                return Err(AttemptFailure::Undelivered(RouteError::Unavailable {
                    reason,
                }));
            }
            Err(_) => {}
        }
        decided
    }
}
