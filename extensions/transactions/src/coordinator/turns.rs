//! [`Turns`]: a transaction's side of the queues of contended keys.
//!
//! A run *inherits* the value that the previous turn writes, before that write has committed.
//!
//! A transaction first runs optimistically. It queues for a key that it writes if the key has a
//! queue, and for any contended key after its second conflict. It waits between two runs, holds no
//! lock meanwhile, and takes its turns in key order. So there are no deadlocks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::join_all;
use quorate_consensus_api::Time;
use tokio::sync::OwnedSemaphorePermit;

use crate::coordinator::key_queue::{Handoff, PendingCommit, Turn, signal};
use crate::coordinator::remote_turns::RemoteRun;
use crate::coordinator::{ByGroup, Coordinator};
use crate::error::Error;
use crate::mutation::mutated;
use crate::protocol::{Access, Answer, Probe, Query, TicketUse, Version, Write};
use crate::route::Freshness;
use crate::time::within;
use crate::turn_protocol::Claim;

/// Maximum number of keys for which one transaction queues. It remains optimistic for its other
/// keys.
pub(super) const QUEUED_KEYS_MAX: usize = 64;

/// The contended keys of a transaction, and its turns. It lasts through all runs of the closure.
#[derive(Default)]
pub(crate) struct Turns {
    /// The keys to queue for; true if the transaction writes the key.
    wanted: BTreeMap<Bytes, bool>,
    /// The turns that the transaction holds, in key order.
    pub(super) held: Vec<Turn>,
    /// The host that has granted `held`, in a remote table.
    pub(super) remote: Option<RemoteRun>,
    /// The right to wait on a host. It is kept after a conflict, so that younger transactions do
    /// not overtake the retry.
    permit: Option<OwnedSemaphorePermit>,
    /// The number of runs that have ended in a conflict.
    conflicts: u32,
    /// The number of the last commit attempt.
    pub(super) last_attempt: Option<u64>,
    /// True if the last run did not try to commit, because a key that it wrote has a queue.
    has_skipped_commit: bool,
    /// True after a conflict during a turn. The transaction then leaves the pipeline, and keeps its
    /// turns until it has committed.
    pub(super) is_exclusive: bool,
    /// The longest run of the closure so far.
    run_time_max: Duration,
}

/// What a run of the closure inherits from the previous turns.
#[derive(Default)]
pub(crate) struct Inheritance {
    /// The keys whose turn is held, each with its expected value.
    values: BTreeMap<Bytes, Option<Write>>,
    /// The commits of the previous turns, which may be undecided.
    pending: Vec<Arc<PendingCommit>>,
}

impl Inheritance {
    /// Returns the value that `key` has if the commits of the previous turns succeed.
    pub(crate) fn value(&self, key: &Bytes) -> Option<&Write> {
        self.values.get(key)?.as_ref()
    }
}

/// The signals between the commit of a transaction that holds turns, and the commits before and
/// after it.
pub(super) struct Pipeline {
    /// The commits whose values the transaction has inherited.
    pub(super) predecessors: Vec<Arc<PendingCommit>>,
    /// The transaction's own commit, as the next turns see it.
    pub(super) commit: Arc<PendingCommit>,
    /// Raises `commit.sent`. `None` once it has been taken for sending the commit.
    pub(super) sent: Option<oneshot::Sender<()>>,
    /// Raises `commit.committed`.
    pub(super) committed: oneshot::Sender<()>,
}

impl Turns {
    pub(crate) fn record_run_time(&mut self, run_time: Duration) {
        self.run_time_max = self.run_time_max.max(run_time);
    }

    /// Returns what the next run inherits from the previous turns.
    pub(crate) fn inheritance(&self) -> Inheritance {
        Inheritance {
            values: self
                .held
                .iter()
                .map(|turn| (turn.ticket.key.clone(), turn.value.clone()))
                .collect(),
            pending: self
                .held
                .iter()
                .flat_map(|turn| turn.pending.iter().cloned())
                .collect(),
        }
    }

    /// Returns the freshness of the reads of the next run, after `tries` retries without a turn.
    /// The nearest replica is usually current. After a failure, it may be the lagging replica that
    /// caused the failure.
    pub(crate) fn freshness(&self, tries: u32) -> Freshness {
        let has_failed = if self.held.is_empty() {
            tries > 0
        } else {
            self.is_exclusive
        };
        if has_failed {
            Freshness::Linearizable
        } else {
            Freshness::Any
        }
    }

    /// Extends `deadline` to the end of the turns. Otherwise, in an overloaded queue, every
    /// transaction would time out during its turn.
    pub(crate) fn extend_deadline(&self, deadline: Time) -> Time {
        self.held
            .iter()
            .map(|turn| turn.expires)
            .fold(deadline, Time::max)
    }

    /// Returns a key whose turn is held. As the primary key, it lets the commit be pipelined.
    pub(crate) fn first_key(&self) -> Option<Bytes> {
        self.held.first().map(|turn| turn.ticket.key.clone())
    }

    /// Gives up all turns.
    pub(crate) fn release(&mut self) {
        self.wanted.clear();
        self.permit = None;
        self.release_held();
    }

    /// Gives up the held turns, but remembers the keys to queue for.
    pub(super) fn release_held(&mut self) {
        self.held.clear();
        self.remote = None;
    }

    /// Returns true if a host holds the turns for this transaction.
    pub(super) const fn is_remote(&self) -> bool {
        self.remote.is_some()
    }

    /// Returns the tickets with which the commit passes the queues in the partitions.
    pub(super) fn tickets(&self) -> impl Iterator<Item = &TicketUse> {
        self.held.iter().map(|turn| &turn.ticket)
    }

    /// Returns the signals of a commit of `accesses`, or `None` if no turn is held.
    pub(super) fn begin_commit(&mut self, accesses: &[Access]) -> Option<Pipeline> {
        if self.held.is_empty() {
            return None;
        }
        let inheriting = self.held.iter().filter(|turn| turn.value.is_some());
        let predecessors = inheriting
            .filter_map(|turn| turn.pending.last().cloned())
            .collect();
        let writes = || accesses.iter().filter(|access| access.write.is_some());
        for turn in &mut self.held {
            if let Some(access) = writes().find(|access| access.key == turn.ticket.key) {
                turn.value.clone_from(&access.write);
            }
        }
        let (sent, is_sent) = signal();
        let (committed, is_committed) = signal();
        let written = writes().map(|access| access.key.clone()).collect();
        let commit = Arc::new(PendingCommit {
            written,
            sent: is_sent,
            committed: is_committed,
        });
        Some(Pipeline {
            predecessors,
            commit,
            sent: Some(sent),
            committed,
        })
    }

    /// Passes the turns and the written values on.
    pub(super) fn hand_off(&mut self, pipeline: &Pipeline) {
        for Turn { value, handoff, .. } in self.held.drain(..) {
            let commit = pipeline.commit.clone();
            drop(handoff.send(Handoff { value, commit }));
        }
    }

    /// Adds a key to queue for. Returns true if the key is new.
    fn want(&mut self, key: &Bytes, is_write: bool) -> bool {
        self.wanted.len() < QUEUED_KEYS_MAX && self.wanted.insert(key.clone(), is_write).is_none()
    }
}

impl Coordinator {
    /// Reads the newest versions of `keys`, after the commits of previous turns that write any of
    /// these keys.
    pub(crate) async fn read_in_turn(
        &self,
        keys: &[Bytes],
        inheritance: &Inheritance,
        freshness: Freshness,
        deadline: Time,
    ) -> Result<BTreeMap<Bytes, Version>, Error> {
        for commit in &inheritance.pending {
            if keys.iter().any(|key| commit.written.contains(key)) {
                self.await_signal(&commit.committed).await;
            }
        }
        let freshness = if keys.iter().any(|key| inheritance.values.contains_key(key)) {
            Freshness::Linearizable
        } else {
            freshness
        };
        self.read_newest(keys, freshness, deadline).await
    }

    /// Waits for the commits of the previous turns. If any has failed, forgets the inherited
    /// values.
    pub(crate) async fn await_previous_turns(&self, turns: &mut Turns) {
        for turn in &mut turns.held {
            for commit in std::mem::take(&mut turn.pending) {
                if !self.await_signal(&commit.committed).await {
                    turn.value = None;
                }
            }
        }
    }

    /// Returns true if this coordinator knows of a queue for `key`.
    pub(crate) fn has_queue(&self, key: &Bytes) -> bool {
        self.queues.contains(key) || self.remote_queues.contains(key)
    }

    /// Fails with [`Error::Conflict`] if a run has written a key that is known to have a queue, and
    /// holds no turn for the key. The partition would reject the commit.
    pub(crate) fn check_queues(&self, turns: &mut Turns, accesses: &[Access]) -> Result<(), Error> {
        for access in accesses {
            if access.write.is_some() && self.has_queue(&access.key) {
                turns.has_skipped_commit |= turns.want(&access.key, true);
            }
        }
        if turns.has_skipped_commit {
            Err(Error::Conflict)
        } else {
            Ok(())
        }
    }

    /// Prepares the next run after a conflict: waits for the turns of the contended keys, or backs
    /// off if there are none.
    pub(crate) async fn after_conflict(
        &self,
        turns: &mut Turns,
        probes: &[Probe],
        tries: &mut u32,
        deadline: Time,
    ) -> Result<(), Error> {
        if self.clock.now() >= deadline {
            return Err(Error::Conflict);
        }
        // The conflict may have been caused by an inherited value, so the next run reads the keys.
        for turn in &mut turns.held {
            turn.value = None;
        }
        if !std::mem::take(&mut turns.has_skipped_commit) {
            turns.conflicts = turns.conflicts.saturating_add(1);
            turns.is_exclusive |= !turns.wanted.is_empty();
            self.find_contended(turns, probes).await;
        }
        let now = self.clock.now();
        let holds_all =
            turns.held.iter().filter(|turn| turn.expires > now).count() == turns.wanted.len();
        if holds_all || !self.take_turns(turns, deadline).await? {
            self.before_retry(Error::Conflict, tries, deadline).await?;
        }
        if turns.is_exclusive {
            self.await_previous_turns(turns).await;
        }
        Ok(())
    }

    /// Adds the keys to queue for. A single conflict is often caused by a lagging replica, so it
    /// does not start a queue.
    async fn find_contended(&self, turns: &mut Turns, probes: &[Probe]) {
        if mutated("turns/nobody-queues") {
            return;
        }
        let is_repeated = turns.conflicts > 1;
        let freshness = if is_repeated {
            Freshness::Linearizable
        } else {
            Freshness::Any
        };
        let candidates = probes
            .iter()
            .filter(|probe| probe.is_write || is_repeated)
            .cloned();
        let groups: ByGroup<Vec<Probe>> = self
            .by_group(candidates, |probe| &probe.key)
            .unwrap_or_default();
        let mut attempt = turns.last_attempt;
        if mutated("turns/own-lock-is-contention") {
            attempt = None;
        }
        let query = |(_, probes)| {
            self.query(
                Query::Contended { probes, attempt },
                freshness,
                self.short_deadline(),
            )
        };
        for answer in join_all(groups.into_iter().map(query)).await {
            let Ok(Answer::Contended { queued, changed }) = answer else {
                continue;
            };
            let changed = if is_repeated { changed } else { Vec::new() };
            for key in queued.iter().chain(&changed).take(QUEUED_KEYS_MAX) {
                for probe in probes.iter().filter(|probe| probe.key == key) {
                    turns.want(key, probe.is_write);
                }
            }
        }
    }

    /// Gives up the held turns, and waits for all wanted turns in key order. Skips the keys whose
    /// queue has ended or is unusable. Returns false if the transaction must continue without
    /// turns.
    async fn take_turns(&self, turns: &mut Turns, deadline: Time) -> Result<bool, Error> {
        turns.release_held();
        let duration = self.config.lock_timeout + turns.run_time_max.saturating_mul(2);
        let has_conflicted = turns.conflicts > 0;
        let started = deadline - self.config.request_deadline;
        turns.remote = turns
            .wanted
            .keys()
            .next()
            .and_then(|key| self.begin_remote_run(key));
        let take_all = async {
            if turns.is_remote() && turns.permit.is_none() {
                turns.permit = self.remote_queues.permit().await;
            }
            for (key, is_writer) in turns.wanted.clone() {
                let claim = Claim {
                    is_writer,
                    has_conflicted,
                    duration,
                };
                let turn = match &turns.remote {
                    Some(run) => {
                        let granted = self
                            .take_remote_turn(run, key.clone(), started, claim)
                            .await;
                        let Ok(turn) = granted else { return false };
                        turn
                    }
                    None => self.queues.push(&key, started, claim).await.ok(),
                };
                match turn {
                    Some(turn) => turns.held.push(turn),
                    None => _ = turns.wanted.remove(&key),
                }
            }
            !turns.held.is_empty()
        };
        let holds_any = within(&*self.clock, deadline, take_all)
            .await
            .ok_or(Error::Conflict)?;
        if !holds_any {
            turns.release();
        }
        Ok(holds_any)
    }
}
