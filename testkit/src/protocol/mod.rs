//! [`Cluster`]: engines without nodes, for tests of a protocol. A test delivers, drops, repeats or reorders
//! every packet, completes every write and moves every clock; nothing happens by itself. After every step all laws of
//! the engine are checked, and the committed entries of all members are compared.
//!
//! The [`workbench`](crate::workbench) is for thousands of choices; this is for a single incident: members have short
//! numbers, and the test can access everything.
//!
//! It panics if a law is broken or a test requests something impossible: it is part of a test.

mod disk;
pub mod laws;
mod links;
mod network;
mod requests;
mod steps;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use consensus_api::{
    Effects, Engine, Entry, EntryKind, Event, FlowLimits, Generation, Index, Membership, NodeId, Outcome,
    ProposalId, ReadId, Refusal, Setup, SnapshotMark, StartError, Time, Timing, WriteSeq,
};

pub use crate::cluster::Image;
pub use disk::EngineDisk;
pub use links::{Links, one_timeout, two_timeouts};

/// A message on its way.
#[derive(Clone, Debug)]
pub struct Packet<M> {
    /// The sender.
    pub from: u64,
    /// The receiver.
    pub to: u64,
    /// The message.
    pub message: M,
    /// What goes with it.
    pub entries: Vec<Entry>,
}

/// The former name of [`EngineDisk`].
#[deprecated(note = "it is called `EngineDisk`")]
pub type Disk = EngineDisk;

/// The former name of [`EngineMember`].
#[deprecated(note = "it is called `EngineMember`")]
pub type Member<E> = EngineMember<E>;

/// One member: its engine, its disk, and the engine's answers. Unlike the simulator's [`Member`](crate::simulator::Member) it has no
/// replica and no state machine: the [`Cluster`] carries out the engine's effects itself.
#[derive(Clone, Debug)]
pub struct EngineMember<E: Engine> {
    /// `None` while it is down.
    pub engine: Option<E>,
    /// Its disk.
    pub disk: EngineDisk,
    /// Its clock.
    pub now: Time,
    /// When it last started, by its clock.
    started: Time,
    effects: Effects<E::Message>,
    /// Entries on their way to itself: they arrive once the step is over.
    own_packets: VecDeque<Packet<E::Message>>,
    is_stepping: bool,
    pub(crate) held: Vec<(WriteSeq, NodeId, E::Message)>,
    /// Everything up to here is applied.
    pub applied: Index,
    /// Its answers to proposals and other requests, in order.
    pub proposals: Vec<(ProposalId, Outcome)>,
    /// Its answers to reads, in order.
    pub reads: Vec<(ReadId, Result<Index, Refusal>)>,
    /// Generations whose missing entries it reported as aborted, and its commit index then.
    pub settled: Vec<(Generation, Index)>,
    /// The highest generation below which it reported outcomes as unknown.
    pub given_up: Generation,
    /// Peers that need a snapshot from it.
    pub snapshots_needed: Vec<u64>,
    /// The last snapshot that it installed.
    pub restored: Option<SnapshotMark>,
    /// Peers for whom it waits to read entries.
    pub loading: BTreeSet<u64>,
    /// Why it cannot continue, if it reported that.
    pub fatal: Option<String>,
    incarnation: u64,
}

/// The part of an entry that is the same on all members, even under another generation.
pub type Value = (EntryKind, u32, ProposalId);

/// The part of this entry that is the same on all members.
pub fn value(entry: &Entry) -> Value {
    (entry.kind, entry.checksum, entry.proposal)
}

/// A cluster whose members are numbered from 1.
#[derive(Clone, Debug)]
pub struct Cluster<E: Engine> {
    /// All members.
    pub members: BTreeMap<u64, EngineMember<E>>,
    /// What is on its way, oldest first.
    pub packets: Vec<Packet<E::Message>>,
    /// The initial members.
    pub founders: Membership,
    /// Limits of all members, from their next start on.
    pub limits: FlowLimits,
    /// Options of all members, from their next start on.
    pub options: E::Options,
    /// Options of those members that have others.
    pub options_of: BTreeMap<u64, E::Options>,
    /// The source of the members' random numbers.
    pub seed: u64,
    /// State machines keep up with what is committed.
    pub applying: bool,
    /// Members that read entries from disk before they send them.
    pub slow_readers: BTreeSet<u64>,
    /// Nodes that wait to be added.
    pub joining: BTreeSet<u64>,
    /// Members whose disk hangs.
    pub hung: BTreeSet<u64>,
    /// All entries that any member reported as committed.
    pub committed: BTreeMap<Index, Entry>,
    /// What each generation proposed at each index.
    proposed: BTreeMap<(Index, Generation), Value>,
    sequence: u64,
    /// How many invariants were evaluated.
    pub laws: u64,
}

/// The timing of all members: the default one.
pub fn timing() -> Timing {
    Timing::default()
}

/// A membership of only these voters.
pub fn voters(ids: impl IntoIterator<Item = u64>) -> Membership {
    Membership::of_voters(ids.into_iter().map(NodeId)).expect("a few members")
}

impl<E: Engine> Cluster<E> {
    /// Voters 1 ..= `count`, with empty logs.
    pub fn new(count: u64) -> Self {
        Self::founded(voters(1..=count), 1)
    }

    /// These members, with empty logs.
    pub fn founded(initial_members: Membership, seed: u64) -> Self {
        Self::with_options(initial_members, E::Options::default(), seed)
    }

    /// The same with other options than the default.
    pub fn with_options(initial_members: Membership, options: E::Options, seed: u64) -> Self {
        let mut cluster = Self {
            members: BTreeMap::new(),
            packets: Vec::new(),
            founders: initial_members.clone(),
            limits: FlowLimits::default(),
            options,
            options_of: BTreeMap::new(),
            seed,
            applying: true,
            slow_readers: BTreeSet::new(),
            joining: BTreeSet::new(),
            hung: BTreeSet::new(),
            committed: BTreeMap::new(),
            proposed: BTreeMap::new(),
            sequence: 0,
            laws: 0,
        };
        initial_members.members().for_each(|node| cluster.add(node.0, Image::default()));
        cluster
    }

    /// Adds a member with this on its disk, or gives it another, and starts it.
    pub fn add(&mut self, id: u64, image: Image) {
        for entry in image.entries().values() {
            self.proposed.insert((entry.index, entry.generation), value(entry));
        }
        let member = EngineMember {
            engine: None,
            disk: EngineDisk::of(image),
            now: Time(1_000_000_000),
            started: Time::ZERO,
            effects: Effects::new(),
            own_packets: VecDeque::new(),
            is_stepping: false,
            held: Vec::new(),
            applied: Index::ZERO,
            proposals: Vec::new(),
            reads: Vec::new(),
            settled: Vec::new(),
            given_up: Generation::ZERO,
            snapshots_needed: Vec::new(),
            restored: None,
            loading: BTreeSet::new(),
            fatal: None,
            incarnation: 0,
        };
        self.members.insert(id, member);
        self.restart(id);
    }

    /// Starts a node that waits to be added.
    pub fn join(&mut self, id: u64) {
        self.joining.insert(id);
        self.add(id, Image::default());
    }

    /// A member stops, and loses what was not durable.
    pub fn crash(&mut self, id: u64) {
        let member = self.member_mut(id);
        member.engine = None;
        member.disk.crash();
        member.own_packets.clear();
        member.held.clear();
        member.loading.clear();
        member.snapshots_needed.clear();
    }

    /// A member crashes, and starts again from its disk.
    pub fn restart(&mut self, id: u64) {
        self.crash(id);
        self.member_mut(id).incarnation += 1;
        let engine = self.recover(self.setup(id)).expect("it recovers");
        engine.check();
        let member = self.member_mut(id);
        member.effects = Effects::new();
        member.started = member.now;
        member.applied = engine.standing().commit;
        let applied = member.applied;
        member.engine = Some(engine);
        self.step(id, Event::Applied(applied));
    }

    /// What a member is given when it starts.
    pub fn setup(&self, id: u64) -> Setup<E::Options> {
        let EngineMember { now, incarnation, .. } = self.member(id);
        Setup {
            node: NodeId(id),
            founders: self.initial_members_of(id),
            now: *now,
            seed: self.seed.wrapping_mul(1_000_003) ^ (id << 32) ^ incarnation,
            timing: timing(),
            flow: self.limits,
            options: self.options_of.get(&id).unwrap_or(&self.options).clone(),
        }
    }

    /// What a member would become if it started in this way, from its disk.
    ///
    /// # Errors
    /// Those of the engine.
    pub fn recover(&self, setup: Setup<E::Options>) -> Result<E, StartError> {
        let disk = &self.member(setup.node.0).disk;
        E::recover(setup, disk.durable().outline())
    }

    fn initial_members_of(&self, id: u64) -> Membership {
        if self.joining.contains(&id) { Membership::default() } else { self.founders.clone() }
    }

    /// A member.
    pub fn member(&self, id: u64) -> &EngineMember<E> {
        &self.members[&id]
    }

    /// A member.
    pub fn member_mut(&mut self, id: u64) -> &mut EngineMember<E> {
        self.members.get_mut(&id).expect("there is such a member")
    }

    /// The engine of a member that is up.
    pub fn engine(&self, id: u64) -> &E {
        self.member(id).engine.as_ref().expect("it is up")
    }

    /// Whether a member is up.
    pub fn is_up(&self, id: u64) -> bool {
        self.member(id).engine.is_some()
    }

    /// The numbers of all members.
    pub fn ids(&self) -> Vec<u64> {
        self.members.keys().copied().collect()
    }
}
