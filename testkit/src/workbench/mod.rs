//! [`Workbench`]: the engines of [`protocol`](crate::protocol), where nothing happens by itself: its driver makes one [`Choice`] after another.
//!
//! There are three drivers: random choices ([`random`](Workbench::chance)), a search through all choices ([`search`]), and a script
//! ([`transcript`](crate::transcript)). A list of choices is a run, and can be made again.

mod choice;
mod disks;
mod search;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use consensus_api::{
    Commands, Engine, Entry, EntryKind, FlowLimits, Index, LogTime, Membership, NodeId, ProposalId,
};

use crate::protocol::{Cluster, EngineMember, Image, Packet};

pub use choice::{Bounds, Choice};
pub use search::{Found, Search, search};

/// A cluster of engines.
#[derive(Clone, Debug)]
pub struct Workbench<E: Engine> {
    cluster: Cluster<E>,
    /// Writes become durable as they are made.
    pub sync_at_once: bool,
    proposals: u64,
    reads: u64,
    crashes: u64,
}

impl<E: Engine> Workbench<E> {
    /// So many members, with empty disks.
    pub fn new(count: u64, options: E::Options, seed: u64) -> Self {
        Self::with_limits(count, options, seed, LIMITS)
    }

    /// The same, with this much on its way to a peer at most.
    pub fn with_limits(count: u64, options: E::Options, seed: u64, limits: FlowLimits) -> Self {
        let mut cluster = Cluster::with_options(Membership::default(), options, seed);
        cluster.founders = Membership::of_voters((1..=count).map(NodeId)).unwrap_or_default();
        cluster.limits = limits;
        (1..=count).for_each(|id| cluster.add(id, Image::default()));
        Self { cluster, sync_at_once: false, proposals: 0, reads: 0, crashes: 0 }
    }

    /// All members' numbers.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.cluster.members.keys().copied().map(NodeId).collect()
    }

    /// A member.
    ///
    /// # Panics
    /// If there is none of that number.
    pub fn member(&self, node: NodeId) -> &EngineMember<E> {
        self.cluster.member(node.0)
    }

    /// What is on its way, oldest first.
    pub fn packets(&self) -> &[Packet<E::Message>] {
        &self.cluster.packets
    }

    /// What was ever committed.
    pub const fn committed(&self) -> &BTreeMap<Index, Entry> {
        &self.cluster.committed
    }

    /// How many invariants were evaluated.
    pub const fn checks(&self) -> u64 {
        self.cluster.laws
    }

    /// The leader of the highest generation, among the running members.
    pub fn leader(&self) -> Option<NodeId> {
        self.cluster.leader().map(NodeId)
    }

    /// Lets so much time pass for all members, and gives those whose timers are due a tick.
    pub fn pass(&mut self, time: Duration) {
        self.cluster.pass(time);
    }

    /// Loses every packet of this kind.
    pub fn lose(&mut self, which: impl Fn(&Packet<E::Message>) -> bool) {
        self.cluster.packets.retain(|packet| !which(packet));
    }

    /// Delivers everything and completes every write until nothing is left to do, except for packets that `lost` selects; at most so many
    /// packets.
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

    /// An entry with one command, as a client of that node makes it.
    fn entry(&mut self, node: NodeId, command: &[u8]) -> Entry {
        self.proposals += 1;
        let proposal =
            ProposalId { node, incarnation: consensus_api::Incarnation(1), sequence: self.proposals };
        let mut body = bytes::BytesMut::new();
        let pushed = Commands::push(&mut body, command);
        assert!(pushed.is_ok(), "a command of a script is short");
        Entry::new(EntryKind::Commands, 1, proposal, LogTime::ZERO, body.freeze())
    }

    /// A fingerprint of everything that determines what may happen next, without times and random numbers.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.proposals, self.reads, self.crashes).hash(&mut hasher);
        self.cluster.members.values().for_each(|member| hash_member(member, &mut hasher));
        // A network is a set: the order in which packets were sent does not matter.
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
    packet.entries.iter().for_each(|entry| hash_entry(entry, &mut hasher));
    hasher.finish()
}

fn hash_entry(entry: &Entry, hasher: &mut DefaultHasher) {
    (entry.index, entry.generation, entry.checksum, entry.proposal.sequence).hash(hasher);
}

/// Without time, and without what was answered already.
fn hash_member<E: Engine>(member: &EngineMember<E>, hasher: &mut DefaultHasher) {
    let (disk, durable) = (&member.disk, member.disk.durable_seq.0);
    (&member.engine, disk.durable().outline(), disk.view().outline(), member.applied).hash(hasher);
    disk.view().entries().values().for_each(|entry| hash_entry(entry, hasher));
    disk.writes_pending().hash(hasher);
    for (seq, to, message) in &member.held {
        (seq.0 - durable.min(seq.0), to, message).hash(hasher);
    }
    (member.snapshots_needed.iter().collect::<BTreeSet<_>>(), &member.fatal).hash(hasher);
}

/// How much may be on its way to a peer, unless something else is said.
pub(crate) const LIMITS: FlowLimits =
    FlowLimits { inflight_frames_max: 4, inflight_bytes_max: 1 << 20, frame_bytes_max: 1 << 16 };
