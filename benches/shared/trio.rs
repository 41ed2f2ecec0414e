//! [`Trio`]: three engines in one thread, driven as `node` drives them: every write is durable at once, what waits for it
//! leaves then, and news goes with the next entries. Shared with the harness that runs others beside us.

use std::collections::VecDeque;
use std::error::Error;
use std::marker::PhantomData;

use bytes::{Bytes, BytesMut};
use consensus_api::{
    After, Commands, Effects, Engine, Entry, EntryKind, EntryRange, Event, FlowLimits, Incarnation, Index,
    LogSummary, LogTime, Membership, NodeId, Op, Outgoing, ProposalId, Role, Sent, Setup, Time, Timing,
    WriteSeq,
};

type Failure = Box<dyn Error + Send + Sync>;

struct Member<E: Engine> {
    engine: E,
    effects: Effects<E::Message>,
    log: Vec<Entry>,
    /// The index of the log's first entry.
    first: Index,
    /// Its messages. Those that wait for a write are held back until that is durable.
    outbox: Vec<Outgoing<E::Message>>,
    /// Entries that were sent, which are reported to the engine before any other event.
    sent: Vec<Sent>,
    /// Writes up to here were reported to the engine as durable.
    durable: WriteSeq,
    applied: Index,
    commands: u64,
}

/// What is on its way, oldest first.
struct Mail<M> {
    /// A message with its sender.
    letters: VecDeque<(NodeId, Vec<Outgoing<M>>)>,
    /// The entries that go with it, in the same order.
    blocks: VecDeque<Block>,
    /// Memory to use again.
    spare_letters: Vec<Vec<Outgoing<M>>>,
    spare_blocks: Vec<Block>,
}

/// Entries on their way. Each peer has its own, as when it has read them off the wire.
type Block = Vec<Entry>;

/// Three engines. With `WHOLE`, commands that come together become one entry.
pub struct Trio<E: Engine, const WHOLE: bool> {
    members: Vec<Member<E>>,
    mail: Mail<E::Message>,
    command: Bytes,
    /// It alone, in the form that it has in an entry.
    alone: Bytes,
    body: BytesMut,
    leader: usize,
    now: Time,
    sequence: u64,
    mode: PhantomData<E>,
}

impl<E: Engine, const WHOLE: bool> Trio<E, WHOLE> {
    /// Three nodes, one of which leads, and which will be handed this command.
    pub fn start(command: &Bytes) -> Result<Self, Failure> {
        let now = Time(1_000_000_000);
        let initial_members = Membership::of_voters((1..=3).map(NodeId))?;
        let member = |id: u64| {
            let setup = Setup {
                node: NodeId(id),
                founders: initial_members.clone(),
                now,
                seed: id,
                timing: Timing::default(),
                flow: FlowLimits::default(),
                options: E::Options::default(),
            };
            Ok(Member {
                engine: E::recover(setup, &LogSummary::default())?,
                effects: Effects::new(),
                log: Vec::new(),
                first: Index(1),
                outbox: Vec::new(),
                sent: Vec::new(),
                durable: WriteSeq(0),
                applied: Index::ZERO,
                commands: 0,
            })
        };
        let members: Result<Vec<_>, Failure> = (1..=3).map(member).collect();
        let mut alone = BytesMut::new();
        Commands::push(&mut alone, command)?;
        let mut trio = Self {
            members: members?,
            mail: Mail {
                letters: VecDeque::new(),
                blocks: VecDeque::new(),
                spare_letters: Vec::new(),
                spare_blocks: Vec::new(),
            },
            command: command.clone(),
            alone: alone.freeze(),
            body: BytesMut::new(),
            leader: 0,
            now,
            sequence: 0,
            mode: PhantomData,
        };
        for _ in 0..100_000 {
            trio.now = trio.now + std::time::Duration::from_millis(1);
            for member in 0..3 {
                if trio.members[member].engine.deadline() <= trio.now {
                    trio.step(member, Event::Tick);
                }
            }
            trio.settle();
            let leads = |member: &Member<E>| member.engine.standing().role == Role::Leader;
            if let Some(leader) = trio.members.iter().position(leads) {
                trio.leader = leader;
                return Ok(trio);
            }
        }
        Err("no leader was elected".into())
    }

    /// Hands the leader the command so many times, and lets all three run until nothing is left to do but to tell how far the
    /// log is committed.
    pub fn round(&mut self, count: usize) -> Result<(), Failure> {
        let (entries, each) = if WHOLE { (1, count) } else { (count, 1) };
        for _ in 0..entries {
            let body = if each == 1 { self.alone.clone() } else { self.joined(each)? };
            self.sequence += 1;
            let proposal =
                ProposalId { node: NodeId(1), incarnation: Incarnation(1), sequence: self.sequence };
            let entry = Entry::new(EntryKind::Commands, each as u32, proposal, LogTime::ZERO, body);
            self.step(self.leader, Event::Propose(entry));
        }
        self.settle();
        Ok(())
    }

    fn joined(&mut self, count: usize) -> Result<Bytes, Failure> {
        self.body.reserve(count * self.alone.len());
        for _ in 0..count {
            Commands::push(&mut self.body, &self.command)?;
        }
        Ok(self.body.split().freeze())
    }

    /// So many commands are committed, as the leader sees it.
    pub fn committed(&self) -> u64 {
        self.members[self.leader].commands
    }

    /// Lets go what is applied, as a service does that takes snapshots. Otherwise most of the time would go to memory that was
    /// never used before.
    pub fn compact(&mut self) {
        for member in &mut self.members {
            // A node that has applied nothing yet keeps all.
            let kept = member.applied.max(member.first);
            member.log.drain(..member.place(kept));
            member.first = kept;
        }
    }

    /// Delivers until nothing is on its way.
    fn settle(&mut self) {
        while let Some((from, mut letters)) = self.mail.letters.pop_front() {
            for Outgoing { to, message, entries, .. } in letters.drain(..) {
                let mut block = entries.and_then(|_| self.mail.blocks.pop_front());
                let entries = block.as_deref_mut().unwrap_or_default();
                let member = &mut self.members[to.0 as usize - 1];
                member.engine.step(self.now, Event::Message { from, message, entries }, &mut member.effects);
                member.follow(self.now, to, &mut self.mail);
                if let Some(mut block) = block {
                    block.clear();
                    self.mail.spare_blocks.push(block);
                }
            }
            self.mail.spare_letters.push(letters);
        }
    }

    fn step(&mut self, at: usize, event: Event<'_, E::Message>) {
        let (id, member) = (NodeId(at as u64 + 1), &mut self.members[at]);
        member.engine.step(self.now, event, &mut member.effects);
        member.follow(self.now, id, &mut self.mail);
    }
}

impl<E: Engine> Member<E> {
    /// Carries out what follows from an event, and tells the engine which entries went out and that its writes are durable.
    fn follow(&mut self, now: Time, id: NodeId, mail: &mut Mail<E::Message>) {
        loop {
            if !self.effects.is_empty() {
                self.carry_out(mail);
            }
            let written = self.effects.newest_write();
            if !self.sent.is_empty() {
                self.engine.step(now, Event::Sent(&self.sent), &mut self.effects);
                self.sent.clear();
            } else if self.durable < written {
                self.durable = written;
                self.engine.step(now, Event::Durable(written), &mut self.effects);
            } else {
                return self.post(id, mail);
            }
        }
    }

    fn carry_out(&mut self, mail: &mut Mail<E::Message>) {
        if let Some((_, batch)) = self.effects.take_batch() {
            batch.into_ops().for_each(|op| self.write(op));
        }
        for (to, range) in self.effects.sends.iter().filter_map(|said| Some((said.to, said.entries?))) {
            let mut block = mail.spare_blocks.pop().unwrap_or_default();
            let bytes = self.read(range, &mut block);
            let last = Index(range.first.0 + block.len() as u64 - 1);
            self.sent.push(Sent { to, first: range.first, last, bytes });
            mail.blocks.push_back(block);
        }
        if self.outbox.is_empty() {
            std::mem::swap(&mut self.outbox, &mut self.effects.sends);
        } else {
            self.outbox.append(&mut self.effects.sends);
        }
        let committed = self.effects.committed;
        self.effects.clear();
        while self.applied < committed {
            self.applied = self.applied.next();
            let entry = &self.log[self.place(self.applied)];
            self.commands += u64::from(if entry.kind == EntryKind::Commands { entry.count } else { 0 });
        }
    }

    /// The position of the entry with this index.
    fn place(&self, index: Index) -> usize {
        (index.0 - self.first.0) as usize
    }

    fn write(&mut self, op: Op) {
        match op {
            Op::Put(entry) => {
                let place = self.place(entry.index);
                if place == self.log.len() { self.log.push(entry) } else { self.log[place] = entry }
            }
            Op::TruncateFrom(from) => self.log.truncate(self.place(from)),
            Op::HardState(_) | Op::Compact { .. } | Op::SnapshotMark(_) | Op::Watermark(_) => {}
        }
    }

    fn read(&self, range: EntryRange, entries: &mut Vec<Entry>) -> usize {
        let mut bytes = 0;
        for entry in &self.log[self.place(range.first)..=self.place(range.last)] {
            if !entries.is_empty() && bytes + entry.record_len() > range.bytes_max {
                break;
            }
            bytes += entry.record_len();
            entries.push(entry.clone());
        }
        bytes
    }

    /// Sends the messages; those that waited for a write only if they are still true.
    fn post(&mut self, id: NodeId, mail: &mut Mail<E::Message>) {
        let engine = &self.engine;
        self.outbox.retain(|said| matches!(said.after, After::Now) || engine.still_true(&said.message));
        if !self.outbox.is_empty() {
            let letters = std::mem::replace(&mut self.outbox, mail.spare_letters.pop().unwrap_or_default());
            mail.letters.push_back((id, letters));
        }
    }
}
