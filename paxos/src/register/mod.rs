//! [`Registers`]: one value for each key, decided key by key, without a leader and without a log.
//!
//! Each key is a Paxos instance whose value may change (Rystsov 2018, "CASPaxos: Replicated State
//! Machines without logs"). A proposer collects promises from a quorum, takes the accepted state
//! with the highest ballot, applies a change, and has a quorum accept the result. A write-once
//! register ([`Change::Init`]) is Lamport's single-decree Paxos.
//!
//! The state machine is pure. Its inputs are requests, messages, completed writes and time. Its
//! outputs are messages, journal writes (as operations of [`quorate_consensus_api::LogStorage`]) and
//! responses. A promise or an acceptance is durable in the journal before it is sent.
//!
//! * **A read finishes an unfinished write.** If a quorum reports the same ballot, that state is
//!   chosen and is returned. Otherwise the state is proposed again, unchanged (CASSANDRA-12126;
//!   scylladb #6299).
//! * **A change whose condition fails is a read,** and also finishes an unfinished write.
//! * **A change has an id.** The state records the last [`RECENT_CHANGES_MAX`] ids, and the last id
//!   of each member. A client without a response retries under the same id, and gets the first
//!   outcome instead of changing the state twice. If that outcome is no longer recorded, the client
//!   gets [`RequestOutcome::Forgotten`].
//! * **A member is tied to its disk.** A replacement disk can vote only after a state transfer from
//!   all other members. See `admission.rs`, `bootstrap.rs` and `rejoin.rs`.
//!
//! The membership is fixed. A deleted key leaves a permanent tombstone.

mod acceptor;
mod admission;
mod bootstrap;
mod messages;
mod proposer;
mod rejoin;
mod state;
mod upgrade;

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{
    After, Effects, Entry, Generation, LogSummary, Membership, MessageError, NodeId, Prng, StoreId,
    Time, WriteSeq,
};

pub use acceptor::{Accepted, Cell};
pub use messages::{Body, Message};
pub use state::{Answer, Change, ChangeId, RECENT_CHANGES_MAX, State};
pub use upgrade::Release;

use self::acceptor::Journal;
use self::admission::Admission;
use self::proposer::Task;
use crate::ballot_backoff::BallotBackoff;

/// Identifies a request within one incarnation of a member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// The outcome of a request.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum RequestOutcome {
    /// The request was executed.
    Done(Answer),
    /// The request timed out before its change was proposed. The change did not take effect.
    NotDone,
    /// No quorum responded in time. The change may have taken effect, or may do so later. Retry it
    /// under the same [`ChangeId`].
    Unknown,
    /// The request is a retry, and the outcome of the first attempt is no longer recorded. The
    /// retry has no effect.
    Forgotten,
}

/// A client's request to read or change a register.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    /// Identifies the request; unique in this incarnation.
    pub request: RequestId,
    /// Identifies the change across all its retries.
    pub id: ChangeId,
    /// True if the change may have been requested before under this id, at any member. `false`
    /// guarantees that it was not.
    pub again: bool,
    /// The operation to execute.
    pub change: Change,
}

/// The state machine of one member: the acceptor for all keys, and the proposer for its own
/// clients' requests. The [module documentation](self) describes the protocol.
#[derive(Clone, Debug)]
pub struct Registers {
    node: NodeId,
    /// The members and their recorded store ids.
    membership: Membership,
    admission: Admission,
    /// The acceptor state of each key.
    cells: BTreeMap<Bytes, Cell>,
    journal: Journal,
    /// For each key whose cell is not durable yet, the pending write.
    unsynced: BTreeMap<Bytes, WriteSeq>,
    /// The proposer state of each key that has requests.
    tasks: BTreeMap<Bytes, Task>,
    /// The finished requests that the caller has not taken yet.
    outcomes: Vec<(RequestId, RequestOutcome)>,
    /// The id of the last quorum read. Starts at a random value.
    last_read_id: u64,
    timeouts: Timeouts,
    now: Time,
    backoff: BallotBackoff,
    prng: Prng,
}

/// Hashes the protocol state for model checking, without times, random numbers and the journal
/// position.
impl Hash for Registers {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self {
            node,
            membership,
            cells,
            unsynced,
            tasks,
            outcomes,
            ..
        } = self;
        (node, membership, cells, tasks, outcomes).hash(state);
        unsynced.keys().for_each(|key| key.hash(state));
    }
}

/// The timeouts of a register member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timeouts {
    /// Interval after which a message without a response is retransmitted. The default is 100 ms.
    pub retry_after: Duration,
    /// Timeout of a request. The default is 5 s.
    #[doc(alias = "timeout")]
    pub deadline: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            retry_after: Duration::from_millis(100),
            deadline: Duration::from_secs(5),
        }
    }
}

impl Registers {
    /// Restores a member from its journal. `entries` must be the whole journal, in order. `seed`
    /// must differ between incarnations.
    ///
    /// A disk without an id ([`StoreId::default`]) is never recorded, so its loss is not detected.
    ///
    /// # Errors
    /// [`MessageError`] if the log is not a valid register journal.
    pub fn recover(
        (node, store): (NodeId, StoreId),
        mut membership: Membership,
        (summary, entries): (&LogSummary, &[Entry]),
        (timeouts, now, seed): (Timeouts, Time, u64),
    ) -> Result<Self, MessageError> {
        let (journal, cells) = Journal::read(summary, entries)?;
        if let Some(mark) = &summary.snapshot {
            membership = membership.with_member_info_of(&mark.membership);
        }
        let admission = Admission::of(store, summary, now, now + timeouts.deadline)?;
        let mut prng = Prng::of(seed, node);
        let last_read_id = prng.roll();
        Ok(Self {
            node,
            membership,
            admission,
            cells,
            journal,
            unsynced: BTreeMap::new(),
            tasks: BTreeMap::new(),
            outcomes: Vec::new(),
            last_read_id,
            timeouts,
            now,
            backoff: BallotBackoff::new(timeouts.retry_after, timeouts.deadline / 4),
            prng,
        })
    }

    /// Submits a request. Requests for the same key are executed in order, one at a time.
    pub fn request(
        &mut self,
        now: Time,
        key: Bytes,
        request: Request,
        effects: &mut Effects<Message>,
    ) {
        self.now = self.now.max(now);
        self.enqueue(&key, request);
        self.proceed(&key, effects);
    }

    /// Handles a message that member `from` sent while running on disk `store`.
    pub fn message(
        &mut self,
        now: Time,
        (from, store): (NodeId, StoreId),
        message: Message,
        effects: &mut Effects<Message>,
    ) {
        self.now = self.now.max(now);
        if !self.membership.is_voter(from) || from == self.node {
            return;
        }
        let Message { key, ballot, body } = message;
        // In the admission messages, the round is the sequence number of a rejoin.
        let number = ballot.round;
        let own_store = self.admission.store;
        match body {
            Body::Introduce => self.on_introduce(from, store, effects),
            Body::Return => self.on_rejoin(from, store, number, key, effects),
            // Ignore responses to another disk of this node.
            Body::New { asked } if asked == own_store => self.on_discovered(from, store, effects),
            Body::KnownBy { asked, known } if asked == own_store => {
                self.on_known_by(from, store, known, number, effects);
            }
            Body::Supply {
                asked,
                keepers,
                cells,
            } if asked == own_store => {
                self.on_state_transfer(from, number, key, keepers, cells, effects);
            }
            Body::New { .. } | Body::KnownBy { .. } | Body::Supply { .. } => {}
            // The remaining messages count only between disks that may vote.
            _ if !self.admission.can_vote() || !self.admits(from, store, effects) => {}
            Body::Prepare => self.on_prepare(from, key, ballot, effects),
            Body::Accept(state) => self.on_accept(from, key, ballot, state, effects),
            Body::Promise(accepted) => self.on_promise(from, &key, ballot, accepted, effects),
            Body::Accepted => self.on_accepted(from, &key, ballot, effects),
            Body::Nack(promised) => self.on_nack(&key, ballot, promised),
            Body::Look => {
                let accepted = self.cells.get(&key).and_then(|cell| cell.accepted.clone());
                // A state that is not durable may be lost, so the reader must not count it as
                // chosen.
                let after = self.once_cell_is_durable(&key);
                effects.send(
                    from,
                    after,
                    Message {
                        key,
                        ballot,
                        body: Body::Seen(accepted),
                    },
                );
            }
            Body::Seen(accepted) => self.on_read_response(from, &key, ballot, accepted, effects),
        }
    }

    /// Reports that all writes up to `seq` are durable.
    pub fn durable(&mut self, now: Time, seq: WriteSeq, effects: &mut Effects<Message>) {
        self.now = self.now.max(now);
        self.unsynced.retain(|_, written| *written > seq);
        let keys: Vec<Bytes> = self.tasks.keys().cloned().collect();
        for key in keys {
            self.on_own_durable(&key, seq, effects);
        }
        self.journal.compact(&self.cells, &self.membership, effects);
    }

    /// Handles retransmissions and timeouts. Call it when [`deadline`](Self::deadline) is reached.
    pub fn tick(&mut self, now: Time, effects: &mut Effects<Message>) {
        self.now = self.now.max(now);
        self.retry_admission(effects);
        let due = self
            .tasks
            .iter()
            .filter(|(_, task)| task.deadline() <= self.now);
        let keys: Vec<Bytes> = due.map(|(key, _)| key.clone()).collect();
        for key in keys {
            self.expire(&key);
            self.on_due(&key, effects);
        }
    }

    /// Returns the time at which to call [`tick`](Self::tick) next.
    pub fn deadline(&self) -> Time {
        let of_tasks = self
            .tasks
            .values()
            .map(Task::deadline)
            .min()
            .unwrap_or(Time::MAX);
        of_tasks.min(self.admission.deadline())
    }

    /// Returns true if a message that was held back until its write was durable may still be sent.
    pub fn still_true(&self, message: &Message) -> bool {
        match &message.body {
            Body::Prepare | Body::Promise(_) | Body::Accept(_) | Body::Accepted => self
                .cells
                .get(&message.key)
                .is_some_and(|cell| cell.promised == message.ballot),
            _ => true,
        }
    }

    /// Returns the outcomes of the requests that have finished since the last call.
    pub fn take_outcomes(&mut self) -> Vec<(RequestId, RequestOutcome)> {
        std::mem::take(&mut self.outcomes)
    }

    /// Returns the operator warnings raised since the last call.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.admission.warnings)
    }

    /// Returns this member's promised ballot and last accepted state for `key`.
    pub fn cell(&self, key: &[u8]) -> Option<(Generation, Option<&Accepted>)> {
        self.cells
            .get(key)
            .map(|cell| (cell.promised, cell.accepted.as_ref()))
    }

    /// Handles a phase 1 request (Lamport 2001, section 2.2).
    fn on_prepare(
        &mut self,
        from: NodeId,
        key: Bytes,
        ballot: Generation,
        effects: &mut Effects<Message>,
    ) {
        if ballot.node != from {
            return;
        }
        let Some(after) = self.promise(&key, ballot, effects) else {
            return self.nack(from, key, ballot, effects);
        };
        let accepted = self.cells.get(&key).and_then(|cell| cell.accepted.clone());
        effects.send(
            from,
            after,
            Message {
                key,
                ballot,
                body: Body::Promise(accepted),
            },
        );
    }

    /// Handles a phase 2 request. Accepting a state also promises its ballot (frankenpaxos'
    /// CASPaxos omitted that).
    fn on_accept(
        &mut self,
        from: NodeId,
        key: Bytes,
        ballot: Generation,
        state: State,
        effects: &mut Effects<Message>,
    ) {
        if ballot.node != from {
            return;
        }
        if self
            .cells
            .get(&key)
            .is_some_and(|cell| cell.promised > ballot)
        {
            return self.nack(from, key, ballot, effects);
        }
        let accepted = self.cells.get(&key).and_then(|cell| cell.accepted.as_ref());
        let after = if accepted.is_some_and(|accepted| accepted.ballot == ballot) {
            After::Durable(effects.newest_write())
        } else {
            After::Durable(self.accept(&key, ballot, state, effects))
        };
        effects.send(
            from,
            after,
            Message {
                key,
                ballot,
                body: Body::Accepted,
            },
        );
    }

    fn nack(&self, to: NodeId, key: Bytes, ballot: Generation, effects: &mut Effects<Message>) {
        let promised = self
            .cells
            .get(&key)
            .map_or(Generation::ZERO, |cell| cell.promised);
        effects.send(
            to,
            After::Now,
            Message {
                key,
                ballot,
                body: Body::Nack(promised),
            },
        );
    }

    /// Promises `ballot` for `key`, and ends this member's own attempt at a lower ballot. Returns
    /// the condition for sending the promise, or `None` if a higher ballot is already promised.
    fn promise(
        &mut self,
        key: &Bytes,
        ballot: Generation,
        effects: &mut Effects<Message>,
    ) -> Option<After> {
        let cell = self.cells.entry(key.clone()).or_default();
        if ballot < cell.promised {
            return None;
        }
        if ballot > cell.promised {
            let before = std::mem::replace(&mut cell.promised, ballot);
            let seq = self.journal.write(key, cell, effects);
            self.unsynced.insert(key.clone(), seq);
            self.on_promise_raised(key, before, ballot);
        }
        Some(self.once_cell_is_durable(key))
    }

    /// Returns the condition for sending a message that depends on the cell of `key`.
    fn once_cell_is_durable(&self, key: &Bytes) -> After {
        match self.unsynced.get(key) {
            Some(seq) => After::Durable(*seq),
            None => After::Now,
        }
    }

    /// Accepts a state at a ballot that is not below the promise.
    fn accept(
        &mut self,
        key: &Bytes,
        ballot: Generation,
        state: State,
        effects: &mut Effects<Message>,
    ) -> WriteSeq {
        let cell = self.cells.entry(key.clone()).or_default();
        assert!(
            ballot >= cell.promised,
            "nothing is accepted below the promise"
        );
        let higher = cell.accepted.as_ref().is_none_or(|old| old.ballot < ballot);
        assert!(higher, "the accepted ballot only grows");
        let before = std::mem::replace(&mut cell.promised, ballot);
        cell.accepted = Some(Accepted { ballot, state });
        let seq = self.journal.write(key, cell, effects);
        self.unsynced.insert(key.clone(), seq);
        if ballot > before {
            self.on_promise_raised(key, before, ballot);
        }
        seq
    }

    fn others(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.membership
            .voters()
            .iter()
            .copied()
            .filter(|member| *member != self.node)
    }
}
