//! [`SteppedReplica`]: a replica on an in-memory [`Store`], which a test drives step by step.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use quorate::admin::Membership;
use quorate::engine::{Engine, Entry, EntryKind, Generation, SnapshotMark, Time};
use quorate::machine::{Index, LogTime};
use quorate::runtime::{ClusterName, StoreId};
use quorate::storage::{Identity, Recovered};
use quorate::transport::{Frame, Incarnation, TransportEvent};
use quorate::{NodeConfig, NodeId};
use quorate_node::low_level::{
    ApplyWork, Chunk, ChunkRead, ChunkWrite, Load, Outputs, Replica, ReplicaSetup,
};
use quorate_testkit::protocol::{EngineDisk, voters};

/// The first byte of the request that agrees on a cluster version, which is no command.
const AGREEMENT: u8 = 4;

/// A snapshot: its mark, and the first byte of each applied command.
type Snapshot = (SnapshotMark, Vec<u8>);

/// The number of chunks in which a snapshot is sent.
const CHUNKS: usize = 4;

/// The state of a node that survives a restart.
#[derive(Clone, Default)]
pub(crate) struct Store {
    pub(crate) id: StoreId,
    log: EngineDisk,
    pub(crate) snapshot: Option<Snapshot>,
    /// True if the store replaces a damaged store.
    is_substitute: bool,
}

impl Store {
    pub(crate) fn empty(id: StoreId, is_substitute: bool) -> Self {
        Self {
            id,
            is_substitute,
            ..Self::default()
        }
    }

    /// Returns true if the node has recorded the stores of all initial members.
    pub(crate) fn is_bootstrapped(&self) -> bool {
        self.log.durable().outline().snapshot.is_some()
    }

    /// Returns the durable entries up to and including `upto`.
    pub(crate) fn entries(&self, upto: Index) -> impl Iterator<Item = &Entry> {
        self.log
            .durable()
            .entries()
            .range(..=upto)
            .map(|(_, entry)| entry)
    }
}

/// A replica whose outputs are executed immediately, and only when the test asks for it. In
/// contrast, the simulator's [`Member`](quorate_testkit::simulator::Member) executes all outputs after
/// random delays.
pub(crate) struct SteppedReplica<E: Engine> {
    replica: Replica<E, u8, u8>,
    pub(crate) store: Store,
    /// The state machine: the first byte of each applied command.
    pub(crate) state: Vec<u8>,
    /// The number of snapshots installed from peers.
    pub(crate) restored: usize,
    /// Whether the state machine executes no work.
    pub(crate) is_apply_stuck: bool,
    /// The work that waits for the state machine.
    pub(crate) backlog: Vec<ApplyWork<u8>>,
    /// Whether each read of a snapshot for a peer fails.
    pub(crate) is_snapshot_unreadable: bool,
    /// The store at the moment when the first own snapshot was durable, and not yet in the log.
    pub(crate) store_at_snapshot: Option<Store>,
    /// The number of bytes of a received snapshot that fit on the disk.
    pub(crate) snapshot_room: usize,
    /// The snapshots that are being sent, by receiver.
    sending: BTreeMap<NodeId, Snapshot>,
    receiving: BTreeMap<NodeId, Vec<u8>>,
}

impl<E: Engine> SteppedReplica<E> {
    /// Starts a replica from the durable contents of `store`.
    pub(crate) fn start(
        id: u64,
        incarnation: Incarnation,
        store: Store,
        initial_members: Membership,
        config: NodeConfig,
        engine: E::Options,
        now: Time,
    ) -> Self {
        Self::try_start(id, incarnation, store, initial_members, config, engine, now).unwrap()
    }

    /// Starts a replica like [`start`](Self::start), or returns why its log is refused.
    pub(crate) fn try_start(
        id: u64,
        incarnation: Incarnation,
        mut store: Store,
        initial_members: Membership,
        config: NodeConfig,
        engine: E::Options,
        now: Time,
    ) -> Result<Self, String> {
        store.log.crash();
        let cluster = ClusterName::new("stepped").unwrap();
        let identity = Identity {
            cluster,
            node: NodeId(id),
            engine: E::NAME,
            store: store.id,
            incarnation,
        };
        let (snapshot, state) = store.snapshot.clone().unzip();
        let setup = ReplicaSetup {
            identity,
            initial_members,
            snapshot,
            now,
            seed: now.0 + id,
            config,
            engine,
            is_hosted: false,
        };
        let outline = store.log.durable().outline().clone();
        let is_substitute = store.is_substitute;
        let recovered = Recovered {
            store: store.id,
            outline,
            is_substitute,
            warnings: Vec::new(),
        };
        let replica = Replica::new(setup, recovered).map_err(|error| error.to_string())?;
        let state = state.unwrap_or_default();
        Ok(Self {
            replica,
            store,
            state,
            restored: 0,
            is_apply_stuck: false,
            backlog: Vec::new(),
            is_snapshot_unreadable: false,
            store_at_snapshot: None,
            snapshot_room: usize::MAX,
            sending: BTreeMap::new(),
            receiving: BTreeMap::new(),
        })
    }

    /// Advances the replica, and returns its outputs. Its writes are durable on return, unless
    /// `is_stalled`.
    pub(crate) fn poll(&mut self, now: Time, wall: LogTime, is_stalled: bool) -> Outputs<u8, u8> {
        self.replica.advance(now, wall);
        let out = std::mem::take(self.replica.outputs());
        if let Some((seq, batch)) = out.write.clone() {
            self.store.log.submit(seq, batch);
        }
        while !is_stalled && let Some(seq) = self.store.log.complete() {
            self.replica.durable(now, seq);
        }
        out
    }

    pub(crate) fn receive(&mut self, now: Time, from: NodeId, frame: Frame) {
        self.replica
            .arrival(now, LogTime::ZERO, TransportEvent::Frame { from, frame });
    }

    /// Executes `work` on the state machine, and adds the tickets of the applied commands to
    /// `answered`.
    pub(crate) fn apply(&mut self, now: Time, work: ApplyWork<u8>, answered: &mut impl Extend<u8>) {
        match work {
            ApplyWork::Entry { entry, tickets } => {
                let first_bytes = entry.commands().map(|command| command.unwrap()[0]);
                let is_sessions = entry.kind == EntryKind::Sessions;
                self.state
                    .extend(first_bytes.filter(|byte| !is_sessions || *byte != AGREEMENT));
                answered.extend(tickets.flatten());
                self.replica.applied(entry.index);
            }
            ApplyWork::Snapshot => {
                let index = self.applied_index();
                let log = self.store.log.durable().outline();
                let generation = log
                    .generation_at(index)
                    .expect("the durable log has the snapshot's last entry");
                let mark = SnapshotMark {
                    index,
                    generation,
                    membership: self.engine().membership().clone(),
                };
                self.store.snapshot = Some((mark.clone(), self.state.clone()));
                self.store_at_snapshot
                    .get_or_insert_with(|| self.store.clone());
                self.replica.snapshot_taken(now, Ok(mark));
            }
            ApplyWork::Restore(mark) => {
                self.restored += 1;
                self.state = self
                    .store
                    .snapshot
                    .clone()
                    .expect("the snapshot was stored")
                    .1;
                self.replica.applied(mark.index);
            }
            ApplyWork::Bootstrapped(_) => {}
        }
    }

    pub(crate) fn load(&mut self, now: Time, load: &Load) {
        let entries = self.store.log.durable().entries().range(load.range.clone());
        let entries = entries.map(|(_, entry)| entry.clone()).collect();
        self.replica.loaded(now, load, Ok(entries));
    }

    pub(crate) fn read_chunk(&mut self, now: Time, read: &ChunkRead) {
        if self.is_snapshot_unreadable {
            let cause = "permission denied".to_owned();
            return self.replica.chunk_read(now, read.to, Err(cause));
        }
        // A transfer keeps the snapshot with which it started, even if a newer snapshot is taken.
        if read.index.is_none() {
            let newest = self
                .store
                .snapshot
                .clone()
                .expect("a snapshot covers the compacted entries");
            self.sending.insert(read.to, newest);
        }
        let (mark, state) = &self.sending[&read.to];
        let from = read.offset as usize;
        let total = state.len();
        let upto = (from + total.div_ceil(CHUNKS)).min(total);
        let bytes = Bytes::copy_from_slice(&state[from..upto]);
        let chunk = Chunk {
            mark: mark.clone(),
            total: total as u64,
            offset: read.offset,
            bytes,
        };
        self.replica.chunk_read(now, read.to, Ok(chunk));
    }

    pub(crate) fn write_chunk(&mut self, now: Time, write: ChunkWrite) {
        let ChunkWrite {
            from,
            chunk:
                Chunk {
                    mark,
                    total,
                    offset,
                    bytes,
                },
            ..
        } = write;
        if offset as usize + bytes.len() > self.snapshot_room {
            return;
        }
        let received = self.receiving.entry(from).or_default();
        if offset as usize <= received.len() {
            received.truncate(offset as usize);
            received.extend_from_slice(&bytes);
        }
        if (received.len() as u64) < total {
            return self
                .replica
                .chunk_written(from, mark.index, received.len() as u64);
        }
        self.store.snapshot = Some((mark.clone(), std::mem::take(received)));
        self.replica.snapshot_received(now, from, mark, total);
    }
}

impl<E: Engine> Deref for SteppedReplica<E> {
    type Target = Replica<E, u8, u8>;

    fn deref(&self) -> &Self::Target {
        &self.replica
    }
}

impl<E: Engine> DerefMut for SteppedReplica<E> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.replica
    }
}

/// The store ID of every [`member`].
const STORE: StoreId = StoreId(1);

/// Returns a membership of the voters 1 to `count`, with their store IDs recorded.
fn bootstrapped(count: u64) -> Membership {
    (1..=count).fold(voters(1..=count), |members, id| {
        members.with_store(NodeId(id), STORE).expect("a member")
    })
}

/// Returns the mark of a snapshot at `index`, in the first generation of a three-node cluster.
pub(crate) fn mark(index: u64) -> SnapshotMark {
    let generation = Generation::new(1, NodeId(1));
    SnapshotMark {
        index: Index(index),
        generation,
        membership: bootstrapped(3),
    }
}

/// Starts member `id` of `count` members, with an empty log and an optional snapshot.
pub(crate) fn member<E: Engine>(
    id: u64,
    count: u64,
    snapshot: Option<SnapshotMark>,
    now: Time,
) -> SteppedReplica<E> {
    let mut store = Store::empty(STORE, false);
    store.snapshot = snapshot.map(|mark| (mark, Vec::new()));
    let config = NodeConfig::default();
    let engine = E::Options::default();
    SteppedReplica::start(
        id,
        Incarnation(1),
        store,
        bootstrapped(count),
        config,
        engine,
        now,
    )
}

/// Returns a frame's message kind: the first byte of its head, without the highest bit, which only
/// marks the encoding of an entry.
pub(crate) fn kind(frame: &Frame) -> u8 {
    frame.head.first().copied().unwrap_or_default() & 0x7f
}
