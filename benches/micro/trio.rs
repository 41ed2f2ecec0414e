//! [`Trio`]: three engines in one thread, driven as `node` drives them.
//!
//! Every write is durable at once, and the messages that wait for it are then sent. The commit
//! index is piggybacked on the next entries.

use std::collections::VecDeque;
use std::error::Error;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{
    After, Commands, Effects, Engine, Entry, EntryKind, EntryRange, Event, FlowLimits, Incarnation,
    Index, LogSummary, LogTime, Membership, NodeId, Op, Outgoing, ProposalId, Role, Sent, Setup,
    Time, Timing, WriteSeq,
};

type Failure = Box<dyn Error + Send + Sync>;

/// One engine with its in-memory log.
struct Member<E: Engine> {
    engine: E,
    effects: Effects<E::Message>,
    log: Vec<Entry>,
    /// Index of the log's first entry.
    first: Index,
    /// Outgoing messages. A message that depends on a write is held until the write is durable.
    outbox: Vec<Outgoing<E::Message>>,
    /// Ranges of entries that were sent. They are reported to the engine before any other event.
    sent: Vec<Sent>,
    /// The newest write that was reported to the engine as durable.
    durable: WriteSeq,
    applied: Index,
    commands: u64,
}

/// The messages in flight, oldest first.
struct Network<M> {
    /// Batches of messages, each with its sender.
    messages: VecDeque<(NodeId, Vec<Outgoing<M>>)>,
    /// The entries of the messages that have any, in the order of `messages`.
    blocks: VecDeque<Block>,
    /// Empty buffers for reuse, like `free_blocks`.
    free_messages: Vec<Vec<Outgoing<M>>>,
    free_blocks: Vec<Block>,
}

/// The entries of one message. Each receiver gets its own copy, as it would from the network.
type Block = Vec<Entry>;

/// A cluster of three engines without a runtime. The commands of a round share one entry.
pub(crate) struct Trio<E: Engine> {
    members: Vec<Member<E>>,
    network: Network<E::Message>,
    command: Bytes,
    /// The body of an entry that holds only `command`.
    single_body: Bytes,
    body: BytesMut,
    leader: usize,
    now: Time,
    sequence: u64,
}

impl<E: Engine> Trio<E> {
    /// Starts three engines, and runs them until a leader is elected. Each round will propose
    /// `command`.
    pub(crate) fn start(command: &Bytes) -> Result<Self, Failure> {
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
        let mut single_body = BytesMut::new();
        Commands::push(&mut single_body, command)?;
        let mut trio = Self {
            members: members?,
            network: Network {
                messages: VecDeque::new(),
                blocks: VecDeque::new(),
                free_messages: Vec::new(),
                free_blocks: Vec::new(),
            },
            command: command.clone(),
            single_body: single_body.freeze(),
            body: BytesMut::new(),
            leader: 0,
            now,
            sequence: 0,
        };
        for _ in 0..100_000 {
            trio.now = trio.now + std::time::Duration::from_millis(1);
            for member in 0..3 {
                if trio.members[member].engine.deadline() <= trio.now {
                    trio.step(member, Event::Tick);
                }
            }
            trio.deliver_all();
            let leads = |member: &Member<E>| member.engine.standing().role == Role::Leader;
            if let Some(leader) = trio.members.iter().position(leads) {
                trio.leader = leader;
                return Ok(trio);
            }
        }
        Err("no leader was elected".into())
    }

    /// Proposes the command `count` times at the leader, and delivers all messages. Followers learn
    /// the final commit index in the next round.
    pub(crate) fn round(&mut self, count: usize) -> Result<(), Failure> {
        let body = if count == 1 {
            self.single_body.clone()
        } else {
            self.batch_body(count)?
        };
        self.sequence += 1;
        let proposal = ProposalId {
            node: NodeId(1),
            incarnation: Incarnation(1),
            sequence: self.sequence,
        };
        let entry = Entry::new(
            EntryKind::Commands,
            count as u32,
            proposal,
            LogTime::ZERO,
            body,
        );
        self.step(self.leader, Event::Propose(entry));
        self.deliver_all();
        Ok(())
    }

    /// Returns an entry body with `count` copies of the command.
    fn batch_body(&mut self, count: usize) -> Result<Bytes, Failure> {
        self.body.reserve(count * self.single_body.len());
        for _ in 0..count {
            Commands::push(&mut self.body, &self.command)?;
        }
        Ok(self.body.split().freeze())
    }

    /// Returns the number of commands that the leader has committed.
    pub(crate) fn committed(&self) -> u64 {
        self.members[self.leader].commands
    }

    /// Drops the applied entries, as a service with snapshots does. Without compaction, touching
    /// fresh memory would take most of the time.
    pub(crate) fn compact(&mut self) {
        for member in &mut self.members {
            // A node that has applied nothing keeps its whole log.
            let first_kept = member.applied.max(member.first);
            member.log.drain(..member.position(first_kept));
            member.first = first_kept;
        }
    }

    /// Delivers messages until none is in flight.
    fn deliver_all(&mut self) {
        while let Some((from, mut messages)) = self.network.messages.pop_front() {
            for Outgoing {
                to,
                message,
                entries,
                ..
            } in messages.drain(..)
            {
                let mut block = entries.and_then(|_| self.network.blocks.pop_front());
                let entries = block.as_deref_mut().unwrap_or_default();
                let member = &mut self.members[to.0 as usize - 1];
                member.engine.step(
                    self.now,
                    Event::Message {
                        from,
                        message,
                        entries,
                    },
                    &mut member.effects,
                );
                member.process_effects(self.now, to, &mut self.network);
                if let Some(mut block) = block {
                    block.clear();
                    self.network.free_blocks.push(block);
                }
            }
            self.network.free_messages.push(messages);
        }
    }

    fn step(&mut self, at: usize, event: Event<'_, E::Message>) {
        let id = NodeId(at as u64 + 1);
        let member = &mut self.members[at];
        member.engine.step(self.now, event, &mut member.effects);
        member.process_effects(self.now, id, &mut self.network);
    }
}

impl<E: Engine> Member<E> {
    /// Executes the effects of an event. Reports sent entries and durable writes to the engine,
    /// until the engine has no more effects.
    fn process_effects(&mut self, now: Time, id: NodeId, network: &mut Network<E::Message>) {
        loop {
            if !self.effects.is_empty() {
                self.execute(network);
            }
            let written = self.effects.newest_write();
            if !self.sent.is_empty() {
                self.engine
                    .step(now, Event::Sent(&self.sent), &mut self.effects);
                self.sent.clear();
            } else if self.durable < written {
                self.durable = written;
                self.engine
                    .step(now, Event::Durable(written), &mut self.effects);
            } else {
                return self.flush_outbox(id, network);
            }
        }
    }

    /// Writes the log, queues the outgoing messages, and counts the committed commands.
    fn execute(&mut self, network: &mut Network<E::Message>) {
        if let Some((_, batch)) = self.effects.take_batch() {
            batch.into_ops().for_each(|op| self.write(op));
        }
        for (to, range) in self
            .effects
            .sends
            .iter()
            .filter_map(|outgoing| Some((outgoing.to, outgoing.entries?)))
        {
            let mut block = network.free_blocks.pop().unwrap_or_default();
            let bytes = self.read(range, &mut block);
            let last = Index(range.first.0 + block.len() as u64 - 1);
            self.sent.push(Sent {
                to,
                first: range.first,
                last,
                bytes,
            });
            network.blocks.push_back(block);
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
            let entry = &self.log[self.position(self.applied)];
            self.commands += u64::from(if entry.kind == EntryKind::Commands {
                entry.count
            } else {
                0
            });
        }
    }

    /// Returns the position in `log` of the entry at `index`.
    fn position(&self, index: Index) -> usize {
        (index.0 - self.first.0) as usize
    }

    fn write(&mut self, op: Op) {
        match op {
            Op::Put(entry) => {
                let position = self.position(entry.index);
                if position == self.log.len() {
                    self.log.push(entry);
                } else {
                    self.log[position] = entry;
                }
            }
            Op::TruncateFrom(from) => self.log.truncate(self.position(from)),
            Op::HardState(_) | Op::Compact { .. } | Op::SnapshotMark(_) | Op::Watermark(_) => {}
        }
    }

    /// Copies the entries of `range` to `entries`, up to the byte limit of the range. Returns their
    /// size in bytes.
    fn read(&self, range: EntryRange, entries: &mut Vec<Entry>) -> usize {
        let mut bytes = 0;
        for entry in &self.log[self.position(range.first)..=self.position(range.last)] {
            if !entries.is_empty() && bytes + entry.record_len() > range.bytes_max {
                break;
            }
            bytes += entry.record_len();
            entries.push(entry.clone());
        }
        bytes
    }

    /// Sends the outbox. Drops each message that waited for a write and fails `Engine::still_true`.
    fn flush_outbox(&mut self, id: NodeId, network: &mut Network<E::Message>) {
        let engine = &self.engine;
        self.outbox.retain(|outgoing| {
            matches!(outgoing.after, After::Now) || engine.still_true(&outgoing.message)
        });
        if !self.outbox.is_empty() {
            let messages = std::mem::replace(
                &mut self.outbox,
                network.free_messages.pop().unwrap_or_default(),
            );
            network.messages.push_back((id, messages));
        }
    }
}
