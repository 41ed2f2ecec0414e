//! [`Cluster`]: bare engines for scripted protocol tests. Nothing happens by itself: the test
//! delivers, drops, duplicates or reorders every packet, completes every write, and advances every
//! clock. After every step, all invariants of the engine are checked, and the committed entries of
//! all members are compared.
//!
//! Use this module to script a single scenario: members have plain numbers, and all state is
//! accessible. Use the [`workbench`](crate::workbench) for thousands of generated choices.
//!
//! The methods panic if an invariant is violated, or if a test requests something impossible.

mod disk;
mod links;
mod network;
pub mod properties;
mod requests;
mod steps;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_consensus_api::{
    Effects, Engine, Entry, EntryKind, Event, FlowLimits, Generation, Index, Membership, NodeId,
    Outcome, ProposalId, ReadId, Refusal, Setup, SnapshotMark, StartError, Time, Timing, WriteSeq,
};

pub use crate::cluster::Image;
pub use disk::EngineDisk;
pub use links::{Links, one_timeout, two_timeouts};

/// A message in flight.
#[derive(Clone, Debug)]
pub struct Packet<M> {
    /// The sender.
    pub from: u64,
    /// The receiver.
    pub to: u64,
    /// The message.
    pub message: M,
    /// The entries that accompany the message.
    pub entries: Vec<Entry>,
}

/// One member of a [`Cluster`]: its engine, its disk, and the engine's outputs. Unlike the
/// simulator's [`Member`](crate::simulator::Member), it has no replica and no state machine. The
/// cluster executes the engine's effects itself.
#[derive(Clone, Debug)]
pub struct EngineMember<E: Engine> {
    /// The engine, or `None` while the member is down.
    pub engine: Option<E>,
    /// The member's disk.
    pub disk: EngineDisk,
    /// The member's clock.
    pub now: Time,
    /// Time of the last start, on the member's clock.
    started: Time,
    effects: Effects<E::Message>,
    /// Packets with entries that the member sends to itself. They are delivered after the current
    /// step.
    own_packets: VecDeque<Packet<E::Message>>,
    is_stepping: bool,
    /// Messages that wait until a write is durable, each with that write and its receiver.
    pub(crate) waiting_for_sync: Vec<(WriteSeq, NodeId, E::Message)>,
    /// The applied index.
    pub applied: Index,
    /// The outcomes of proposals and admin requests, in the order reported.
    pub proposals: Vec<(ProposalId, Outcome)>,
    /// The responses to reads, in the order reported.
    pub reads: Vec<(ReadId, Result<Index, Refusal>)>,
    /// Each generation below which the engine reported uncommitted entries as aborted, with its
    /// commit index at that time.
    pub aborted_below: Vec<(Generation, Index)>,
    /// The highest generation below which the engine reported outcomes as unknown.
    pub forgotten_below: Generation,
    /// The peers that need a snapshot from this member.
    pub snapshots_needed: Vec<u64>,
    /// The last snapshot that the member installed.
    pub restored: Option<SnapshotMark>,
    /// The peers for which the member waits to read entries from its disk.
    pub loading: BTreeSet<u64>,
    /// The fatal error that the engine reported, if any.
    pub fatal: Option<String>,
    incarnation: u64,
}

/// The kind, checksum and proposal id of an entry. They are equal on all members, even if the entry
/// has another generation there.
pub type Value = (EntryKind, u32, ProposalId);

/// Returns the [`Value`] of an entry.
pub fn value(entry: &Entry) -> Value {
    (entry.kind, entry.checksum, entry.proposal)
}

/// A cluster of bare engines, whose members are numbered from 1.
#[derive(Clone, Debug)]
pub struct Cluster<E: Engine> {
    /// All members, by number.
    pub members: BTreeMap<u64, EngineMember<E>>,
    /// The packets in flight, oldest first.
    pub packets: Vec<Packet<E::Message>>,
    /// The initial members.
    pub initial_members: Membership,
    /// The flow control limits of all members. A change takes effect at a member's next start.
    pub limits: FlowLimits,
    /// The engine options of all members. A change takes effect at a member's next start.
    pub options: E::Options,
    /// Engine options of single members, which override `options`.
    pub options_of: BTreeMap<u64, E::Options>,
    /// The seed of the members' randomness.
    pub seed: u64,
    /// Whether committed entries are applied automatically.
    pub applying: bool,
    /// The members that must read entries from disk before sending them. [`load`](Self::load)
    /// completes the read.
    pub slow_readers: BTreeSet<u64>,
    /// The nodes that start without a membership, and wait to be added.
    pub joining: BTreeSet<u64>,
    /// The members whose disks complete no write.
    pub hung: BTreeSet<u64>,
    /// All entries that any member reported as committed.
    pub committed: BTreeMap<Index, Entry>,
    /// The value that each generation proposed at each index.
    proposed: BTreeMap<(Index, Generation), Value>,
    /// The sequence number of the last proposal.
    pub(crate) sequence: u64,
    /// Number of invariants evaluated.
    pub invariants_checked: u64,
}

/// Returns the timing of all members, which is the default timing.
pub fn timing() -> Timing {
    Timing::default()
}

/// Returns a membership with these voters and no learners.
pub fn voters(ids: impl IntoIterator<Item = u64>) -> Membership {
    Membership::of_voters(ids.into_iter().map(NodeId)).expect("a few members")
}

impl<E: Engine> Cluster<E> {
    /// Creates a cluster of the voters `1..=count`, with empty logs.
    pub fn new(count: u64) -> Self {
        Self::with_members(voters(1..=count), 1)
    }

    /// Creates a cluster of these members, with empty logs and default options.
    pub fn with_members(initial_members: Membership, seed: u64) -> Self {
        Self::with_options(initial_members, E::Options::default(), seed)
    }

    /// Creates a cluster of these members, with empty logs and these engine options.
    pub fn with_options(initial_members: Membership, options: E::Options, seed: u64) -> Self {
        let mut cluster = Self {
            members: BTreeMap::new(),
            packets: Vec::new(),
            initial_members: initial_members.clone(),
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
            invariants_checked: 0,
        };
        initial_members
            .members()
            .for_each(|node| cluster.add(node.0, Image::default()));
        cluster
    }

    /// Adds or replaces member `id`, with `image` on its disk, and starts it.
    pub fn add(&mut self, id: u64, image: Image) {
        for entry in image.entries().values() {
            self.proposed
                .insert((entry.index, entry.generation), value(entry));
        }
        let member = EngineMember {
            engine: None,
            disk: EngineDisk::of(image),
            now: Time(1_000_000_000),
            started: Time::ZERO,
            effects: Effects::new(),
            own_packets: VecDeque::new(),
            is_stepping: false,
            waiting_for_sync: Vec::new(),
            applied: Index::ZERO,
            proposals: Vec::new(),
            reads: Vec::new(),
            aborted_below: Vec::new(),
            forgotten_below: Generation::ZERO,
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

    /// Crashes a member. It loses all writes that are not durable.
    pub fn crash(&mut self, id: u64) {
        let member = self.member_mut(id);
        member.engine = None;
        member.disk.crash();
        member.own_packets.clear();
        member.waiting_for_sync.clear();
        member.loading.clear();
        member.snapshots_needed.clear();
    }

    /// Crashes a member, and restarts it from its disk.
    pub fn restart(&mut self, id: u64) {
        self.crash(id);
        self.member_mut(id).incarnation += 1;
        let engine = self
            .recover(self.setup(id))
            .expect("the engine recovers from its disk");
        engine.check();
        let member = self.member_mut(id);
        member.effects = Effects::new();
        member.started = member.now;
        member.applied = engine.standing().commit;
        let applied = member.applied;
        member.engine = Some(engine);
        self.step(id, Event::Applied(applied));
    }

    /// Returns the setup that a member's engine gets at a start.
    pub fn setup(&self, id: u64) -> Setup<E::Options> {
        let EngineMember {
            now, incarnation, ..
        } = self.member(id);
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

    /// Returns the engine that a start with `setup` would recover from the member's disk. The
    /// cluster is not changed.
    ///
    /// # Errors
    /// The error of [`Engine::recover`].
    pub fn recover(&self, setup: Setup<E::Options>) -> Result<E, StartError> {
        let disk = &self.member(setup.node.0).disk;
        E::recover(setup, disk.durable().outline())
    }

    fn initial_members_of(&self, id: u64) -> Membership {
        if self.joining.contains(&id) {
            Membership::default()
        } else {
            self.initial_members.clone()
        }
    }

    /// Returns member `id`. Panics if there is no such member.
    pub fn member(&self, id: u64) -> &EngineMember<E> {
        &self.members[&id]
    }

    /// Returns member `id` mutably. Panics if there is no such member.
    pub fn member_mut(&mut self, id: u64) -> &mut EngineMember<E> {
        self.members.get_mut(&id).expect("there is such a member")
    }

    /// Returns the engine of a member. Panics if the member is down.
    pub fn engine(&self, id: u64) -> &E {
        self.member(id)
            .engine
            .as_ref()
            .expect("the member is running")
    }

    /// Returns whether a member is running.
    pub fn is_up(&self, id: u64) -> bool {
        self.member(id).engine.is_some()
    }

    /// Returns the numbers of all members.
    pub fn ids(&self) -> Vec<u64> {
        self.members.keys().copied().collect()
    }
}
