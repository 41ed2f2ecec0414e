//! [`Registers`]: one value for each key, decided key by key, without a leader and without a log.
//!
//! Each key is an instance of Paxos whose value may change (Rystsov 2018, "CASPaxos: Replicated State Machines without logs"): a proposer
//! asks a quorum for promises, takes the state of the highest ballot among what they have accepted, changes it, and has a quorum accept the
//! outcome. A write-once register ([`Change::Init`]) is Lamport's single-decree Paxos.
//!
//! The state machine here is pure. Requests, messages, durable writes and time go in; messages, writes (of a journal, as operations of
//! [`consensus_api::LogStorage`]) and answers come out. An acceptor's promise or acceptance is in its journal before it is sent.
//!
//! * **A read finishes an unfinished write.** If a quorum reports one and the same ballot, that state is chosen and is the answer;
//!   otherwise the state is proposed again, unchanged (CASSANDRA-12126; scylladb #6299).
//! * **A change whose condition does not hold is a read,** with the same rule.
//! * **A change has an id,** and the state remembers the last [`RECENT_CHANGES_MAX`] of them, and the last one of each keeper. A client
//!   without an answer repeats the change under the same id, and gets the first outcome instead of changing the state twice. If that
//!   outcome is no longer remembered, it gets [`Ending::Forgotten`].
//!
//! * **A keeper is known by its disk,** and can vote with another one only once all others have supplied it: see `admission.rs`,
//!   `bootstrap.rs`, `returning.rs`.
//!
//! Members are fixed. Deleted keys leave a tombstone, which stays.

mod acceptor;
mod admission;
mod bootstrap;
mod messages;
mod proposer;
mod returning;
mod state;

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use bytes::Bytes;
use consensus_api::{
    After, Effects, Entry, Generation, LogSummary, Membership, MessageError, NodeId, Prng, StoreId, Time,
    WriteSeq,
};

pub use acceptor::{Accepted, Cell};
pub use messages::{Body, Message};
pub use state::{Answer, Change, ChangeId, RECENT_CHANGES_MAX, State};

use self::acceptor::Journal;
use self::admission::Admission;
use self::proposer::Task;
use crate::ballot_backoff::BallotBackoff;

/// Identifies a request within one incarnation of its keeper.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// The outcome of a request.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Ending {
    /// It was carried out.
    Done(Answer),
    /// No quorum could be reached in time. It did not happen.
    NotDone,
    /// No quorum answered in time. It may have happened, or may still happen: repeat it under the same [`ChangeId`].
    Unknown,
    /// It was repeated, and it is no longer remembered whether it took effect before. It takes no effect now.
    Forgotten,
}

/// A request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Asked {
    /// Identifies the request; unique in this incarnation.
    pub request: RequestId,
    /// Identifies the change in all its repetitions.
    pub id: ChangeId,
    /// It may have been requested before, here or elsewhere, under this id. `false` means that it certainly was not.
    pub again: bool,
    /// The change.
    pub change: Change,
}

/// A keeper of registers: acceptor of all keys, proposer of those that its clients request. See the [module's page](self).
#[derive(Clone, Debug)]
pub struct Registers {
    node: NodeId,
    /// The keepers, and the disks that are recorded for them.
    membership: Membership,
    admission: Admission,
    cells: BTreeMap<Bytes, Cell>,
    journal: Journal,
    /// Keys with a promise that is being written, and the number of that write.
    unsynced: BTreeMap<Bytes, WriteSeq>,
    tasks: BTreeMap<Bytes, Task>,
    endings: Vec<(RequestId, Ending)>,
    /// Counts questions that promise nothing.
    looks: u64,
    times: Timeouts,
    now: Time,
    backoff: BallotBackoff,
    prng: Prng,
}

/// A fingerprint of the protocol's state: without times, random numbers, and how often the journal was written.
impl Hash for Registers {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self { node, membership, cells, unsynced, tasks, endings, .. } = self;
        (node, membership, cells, tasks, endings).hash(state);
        unsynced.keys().for_each(|key| key.hash(state));
    }
}

/// The timeouts of a keeper.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timeouts {
    /// Messages are repeated after so long without an answer. 100 ms by default.
    pub retry_after: Duration,
    /// Requests end after so long. 5 s by default.
    #[doc(alias = "timeout")]
    pub deadline: Duration,
}

/// The former name of [`Timeouts`].
#[deprecated(note = "it is called `Timeouts`")]
pub type Times = Timeouts;

impl Default for Timeouts {
    fn default() -> Self {
        Self { retry_after: Duration::from_millis(100), deadline: Duration::from_secs(5) }
    }
}

impl Registers {
    /// A keeper, given by its node id and its disk, in the state that its journal holds: `entries` are all of them, in order. `seed` must
    /// differ between incarnations.
    ///
    /// A disk without an id ([`StoreId::default`]) is never recorded, so its loss is not detected.
    ///
    /// # Errors
    /// [`MessageError`] when the entries are no journal of a keeper.
    pub fn recover(
        (node, store): (NodeId, StoreId),
        mut membership: Membership,
        (outline, entries): (&LogSummary, &[Entry]),
        (times, now, seed): (Timeouts, Time, u64),
    ) -> Result<Self, MessageError> {
        let (journal, cells) = Journal::read(outline, entries)?;
        if let Some(mark) = &outline.snapshot {
            membership = membership.with_member_info_of(&mark.membership);
        }
        let admission = Admission::of(store, outline.hard_state.as_ref(), (now, now + times.deadline))?;
        let mut prng = Prng::of(seed, node);
        let looks = prng.roll();
        Ok(Self {
            node,
            membership,
            admission,
            cells,
            journal,
            unsynced: BTreeMap::new(),
            tasks: BTreeMap::new(),
            endings: Vec::new(),
            looks,
            times,
            now,
            backoff: BallotBackoff::new(times.retry_after),
            prng,
        })
    }

    /// Takes a request. Those for one key are carried out one after the other.
    pub fn request(&mut self, now: Time, key: Bytes, asked: Asked, effects: &mut Effects<Message>) {
        self.now = self.now.max(now);
        self.enqueue(&key, asked);
        self.proceed(&key, effects);
    }

    /// A message came from a keeper, from that disk.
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
        let (from_disk, number, own) = ((from, store), ballot.round, self.admission.store);
        match body {
            Body::Introduce => self.on_introduce(from, store, effects),
            Body::Return => self.on_return(from_disk, (number, key), effects),
            // Answers to another disk of this keeper do not concern this one.
            Body::New { asked } if asked == own => self.on_met(from, store, effects),
            Body::KnownBy { asked, known } if asked == own => {
                self.on_known_by(from_disk, (known, number), effects);
            }
            Body::Supply { asked, keepers, cells } if asked == own => {
                self.on_supply(from, (number, key), keepers, cells, effects);
            }
            Body::New { .. } | Body::KnownBy { .. } | Body::Supply { .. } => {}
            _ if !self.admission.can_vote() || !self.admits(from, store, effects) => {}
            Body::Prepare => self.on_prepare(from, key, ballot, effects),
            Body::Accept(state) => self.on_accept(from, key, ballot, state, effects),
            Body::Promise(accepted) => self.on_promise(from, &key, ballot, accepted, effects),
            Body::Accepted => self.on_accepted(from, &key, ballot, effects),
            Body::Nack(promised) => self.on_nack(&key, ballot, promised),
            Body::Look => {
                let accepted = self.cells.get(&key).and_then(|cell| cell.accepted.clone());
                // A state that is not durable may be lost, and must not be taken for chosen.
                let after = self.unsynced.get(&key).map_or(After::Now, |seq| After::Durable(*seq));
                effects.send(from, after, Message { key, ballot, body: Body::Seen(accepted) });
            }
            Body::Seen(accepted) => self.on_seen(from, &key, ballot, accepted, effects),
        }
    }

    /// Everything written up to this number is durable.
    pub fn durable(&mut self, now: Time, seq: WriteSeq, effects: &mut Effects<Message>) {
        self.now = self.now.max(now);
        self.unsynced.retain(|_, written| *written > seq);
        let keys: Vec<Bytes> = self.tasks.keys().cloned().collect();
        for key in keys {
            self.on_own_durable(&key, seq, effects);
        }
        self.journal.compact(&self.cells, &self.membership, effects);
    }

    /// The time of [`deadline`](Self::deadline) has come.
    pub fn tick(&mut self, now: Time, effects: &mut Effects<Message>) {
        self.now = self.now.max(now);
        self.seek_admission(effects);
        let due = self.tasks.iter().filter(|(_, task)| task.deadline() <= self.now);
        let keys: Vec<Bytes> = due.map(|(key, _)| key.clone()).collect();
        for key in keys {
            self.expire(&key);
            self.on_due(&key, effects);
        }
    }

    /// When to call [`tick`](Self::tick) next.
    pub fn deadline(&self) -> Time {
        let of_tasks = self.tasks.values().map(Task::deadline).min().unwrap_or(Time::MAX);
        of_tasks.min(self.admission.deadline())
    }

    /// Whether a message that was held back until its write was durable may still be sent.
    pub fn still_true(&self, message: &Message) -> bool {
        match &message.body {
            Body::Prepare | Body::Promise(_) | Body::Accept(_) | Body::Accepted => {
                self.cells.get(&message.key).is_some_and(|cell| cell.promised == message.ballot)
            }
            _ => true,
        }
    }

    /// Requests that have ended since the last call.
    pub fn take_endings(&mut self) -> Vec<(RequestId, Ending)> {
        std::mem::take(&mut self.endings)
    }

    /// Notes for the operator since the last call.
    pub fn take_notes(&mut self) -> Vec<String> {
        std::mem::take(&mut self.admission.notes)
    }

    /// What this member has accepted last in a register, and the highest ballot it has promised there.
    pub fn cell(&self, key: &[u8]) -> Option<(Generation, Option<&Accepted>)> {
        self.cells.get(key).map(|cell| (cell.promised, cell.accepted.as_ref()))
    }

    /// Phase 1, the acceptor's side (Lamport 2001, section 2.2).
    fn on_prepare(&mut self, from: NodeId, key: Bytes, ballot: Generation, effects: &mut Effects<Message>) {
        if ballot.node != from {
            return;
        }
        let Some(after) = self.promise(&key, ballot, effects) else {
            return self.nack(from, key, ballot, effects);
        };
        let accepted = self.cells.get(&key).and_then(|cell| cell.accepted.clone());
        effects.send(from, after, Message { key, ballot, body: Body::Promise(accepted) });
    }

    /// Phase 2, the acceptor's side. Accepting a ballot promises it, too (frankenpaxos' CASPaxos forgot to).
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
        if self.cells.get(&key).is_some_and(|cell| cell.promised > ballot) {
            return self.nack(from, key, ballot, effects);
        }
        let held = self.cells.get(&key).and_then(|cell| cell.accepted.as_ref());
        let after = if held.is_some_and(|held| held.ballot == ballot) {
            After::Durable(effects.newest_write())
        } else {
            After::Durable(self.accept(&key, ballot, state, effects))
        };
        effects.send(from, after, Message { key, ballot, body: Body::Accepted });
    }

    fn nack(&self, to: NodeId, key: Bytes, ballot: Generation, effects: &mut Effects<Message>) {
        let promised = self.cells.get(&key).map_or(Generation::ZERO, |cell| cell.promised);
        effects.send(to, After::Now, Message { key, ballot, body: Body::Nack(promised) });
    }

    /// Promises a ballot for a key. Returns what must be durable before that is sent; `None` if a higher one is promised. An attempt of
    /// this member at a lower ballot is over.
    fn promise(&mut self, key: &Bytes, ballot: Generation, effects: &mut Effects<Message>) -> Option<After> {
        let cell = self.cells.entry(key.clone()).or_default();
        if ballot < cell.promised {
            return None;
        }
        if ballot > cell.promised {
            let before = std::mem::replace(&mut cell.promised, ballot);
            let seq = self.journal.write(key, cell, effects);
            self.unsynced.insert(key.clone(), seq);
            self.overtaken(key, before, ballot);
        }
        Some(self.unsynced.get(key).map_or(After::Now, |seq| After::Durable(*seq)))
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
        assert!(ballot >= cell.promised, "nothing is accepted below the promise");
        let higher = cell.accepted.as_ref().is_none_or(|old| old.ballot < ballot);
        assert!(higher, "the ballot of what is accepted only grows");
        let before = std::mem::replace(&mut cell.promised, ballot);
        cell.accepted = Some(Accepted { ballot, state });
        let seq = self.journal.write(key, cell, effects);
        self.unsynced.insert(key.clone(), seq);
        if ballot > before {
            self.overtaken(key, before, ballot);
        }
        seq
    }

    fn others(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.membership.voters().iter().copied().filter(|member| *member != self.node)
    }
}
