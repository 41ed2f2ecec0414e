//! [`Workbench`]: the bare engines of [`protocol`](crate::protocol), driven by one [`Choice`] at a
//! time.
//!
//! The choices can be [random](Workbench::chance), exhaustive ([`search`]), or scripted
//! ([`transcript`](crate::transcript)). A list of choices determines a run, and replays it.

mod choice;
mod disks;
mod search;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use quorate_consensus_api::{
    Commands, Engine, Entry, EntryKind, FlowLimits, Index, LogTime, Membership, NodeId, ProposalId,
};

use crate::protocol::{Cluster, EngineMember, Image, Packet};

pub use choice::{Bounds, Choice};
pub use search::{Found, Search, search};

/// A cluster of bare engines that advances only by explicit choices.
#[derive(Clone, Debug)]
pub struct Workbench<E: Engine> {
    cluster: Cluster<E>,
    /// Whether every write becomes durable immediately.
    pub sync_at_once: bool,
    proposals: u64,
    reads: u64,
    crashes: u64,
    /// For each read, the highest index that any member had committed when the read began.
    read_floors: BTreeMap<u64, Index>,
}

/// Continues a scripted run, such as a membership change, by choices.
impl<E: Engine> From<Cluster<E>> for Workbench<E> {
    fn from(cluster: Cluster<E>) -> Self {
        Self {
            cluster,
            sync_at_once: false,
            proposals: 0,
            reads: 0,
            crashes: 0,
            read_floors: BTreeMap::new(),
        }
    }
}

impl<E: Engine> Workbench<E> {
    /// Creates a cluster of `count` members with empty disks.
    pub fn new(count: u64, options: E::Options, seed: u64) -> Self {
        Self::with_limits(count, options, seed, LIMITS)
    }

    /// Creates a cluster of `count` members with empty disks and these flow control limits.
    pub fn with_limits(count: u64, options: E::Options, seed: u64, limits: FlowLimits) -> Self {
        let mut cluster = Cluster::with_options(Membership::default(), options, seed);
        cluster.initial_members =
            Membership::of_voters((1..=count).map(NodeId)).unwrap_or_default();
        cluster.limits = limits;
        (1..=count).for_each(|id| cluster.add(id, Image::default()));
        cluster.into()
    }

    /// Returns the ids of all members.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.cluster.members.keys().copied().map(NodeId).collect()
    }

    /// Returns a member.
    ///
    /// # Panics
    /// If there is no such member.
    pub fn member(&self, node: NodeId) -> &EngineMember<E> {
        self.cluster.member(node.0)
    }

    /// Returns the packets in flight, oldest first.
    pub fn packets(&self) -> &[Packet<E::Message>] {
        &self.cluster.packets
    }

    /// Returns all entries that any member has ever committed.
    pub const fn committed(&self) -> &BTreeMap<Index, Entry> {
        &self.cluster.committed
    }

    /// Returns the number of invariants evaluated.
    pub const fn checks(&self) -> u64 {
        self.cluster.invariants_checked
    }

    /// Returns the running leader with the highest round.
    pub fn leader(&self) -> Option<NodeId> {
        self.cluster.leader().map(NodeId)
    }

    /// Advances all clocks by `time`, and sends a tick to the members whose deadline has passed.
    pub fn pass(&mut self, time: Duration) {
        self.cluster.pass(time);
    }

    /// Drops the packets in flight for which `which` is true.
    pub fn lose(&mut self, which: impl Fn(&Packet<E::Message>) -> bool) {
        self.cluster.packets.retain(|packet| !which(packet));
    }

    /// Delivers packets and completes writes until none are left, or `packets_max` packets were
    /// delivered. Drops the packets for which `lost(from, to)` is true.
    pub fn settle_without(&mut self, lost: impl Fn(NodeId, NodeId) -> bool, packets_max: usize) {
        for _ in 0..packets_max {
            for node in self.nodes() {
                while self.choose(&Choice::Write(node)) {}
            }
            self.lose(|packet| lost(NodeId(packet.from), NodeId(packet.to)));
            if !self.choose(&Choice::Deliver(0)) {
                return;
            }
        }
    }

    /// Returns a new entry of `node` with a single command.
    fn entry(&mut self, node: NodeId, command: &[u8]) -> Entry {
        self.proposals += 1;
        let proposal = ProposalId {
            node,
            incarnation: quorate_consensus_api::Incarnation(1),
            sequence: self.cluster.sequence + self.proposals,
        };
        let mut body = bytes::BytesMut::new();
        let pushed = Commands::push(&mut body, command);
        assert!(pushed.is_ok(), "a command of a script is short");
        Entry::new(
            EntryKind::Commands,
            1,
            proposal,
            LogTime::ZERO,
            body.freeze(),
        )
    }

    /// Returns a hash of the state that determines the possible futures. Times and random numbers
    /// are excluded.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.proposals, self.reads, self.crashes, &self.read_floors).hash(&mut hasher);
        self.cluster
            .members
            .values()
            .for_each(|member| hash_member(member, &mut hasher));
        // The packets form a set: the order in which they were sent does not matter.
        let mut packets: Vec<u64> = self.packets().iter().map(fingerprint_of).collect();
        packets.sort_unstable();
        packets.hash(&mut hasher);
        for (index, entry) in self.committed() {
            (index, entry.checksum, entry.proposal.sequence).hash(&mut hasher);
        }
        hasher.finish()
    }
}

fn fingerprint_of<M: Hash>(packet: &Packet<M>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (packet.from, packet.to, &packet.message).hash(&mut hasher);
    packet
        .entries
        .iter()
        .for_each(|entry| hash_entry(entry, &mut hasher));
    hasher.finish()
}

fn hash_entry(entry: &Entry, hasher: &mut DefaultHasher) {
    (
        entry.index,
        entry.generation,
        entry.checksum,
        entry.proposal.sequence,
    )
        .hash(hasher);
}

/// Hashes a member's state, except for times and past responses.
fn hash_member<E: Engine>(member: &EngineMember<E>, hasher: &mut DefaultHasher) {
    let disk = &member.disk;
    let durable = member.disk.durable_seq.0;
    (
        &member.engine,
        disk.durable().outline(),
        disk.view().outline(),
        member.applied,
    )
        .hash(hasher);
    disk.view()
        .entries()
        .values()
        .for_each(|entry| hash_entry(entry, hasher));
    disk.writes_pending().hash(hasher);
    for (seq, to, message) in &member.waiting_for_sync {
        (seq.0 - durable.min(seq.0), to, message).hash(hasher);
    }
    (
        member.snapshots_needed.iter().collect::<BTreeSet<_>>(),
        &member.fatal,
    )
        .hash(hasher);
}

/// The default flow control limits.
pub(crate) const LIMITS: FlowLimits = FlowLimits {
    inflight_frames_max: 4,
    inflight_bytes_max: 1 << 20,
    frame_bytes_max: 1 << 16,
};
