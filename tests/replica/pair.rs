//! [`Pair`]: a leader and a follower of a 3-node cluster, with a network that can hold frames back and disks that sync at once.

use std::time::Duration;

use bytes::Bytes;
use node::{Action, ApplyWork, OutgoingFrame};
use quorate::admin::Membership;
use quorate::engine::{Engine, Generation, SnapshotMark, Time};
use quorate::machine::{Index, LogTime};
use quorate::runtime::{Role, StoreId};
use quorate::transport::{Frame, Incarnation};
use quorate::{Error, NodeConfig, NodeId};
use testkit::protocol::voters;

use crate::replica::stepped::{SteppedReplica, Store};

/// The store ID of every member.
const STORE: StoreId = StoreId(1);

/// Returns a membership of the voters 1 to `count`, with their store IDs recorded.
fn bootstrapped(count: u64) -> Membership {
    (1..=count)
        .fold(voters(1..=count), |members, id| members.with_store(NodeId(id), STORE).expect("a member"))
}

/// Returns the mark of a snapshot at `index`, in the first generation of a 3-node cluster.
pub(crate) fn mark(index: u64) -> SnapshotMark {
    let generation = Generation::new(1, NodeId(1));
    SnapshotMark { index: Index(index), generation, membership: bootstrapped(3) }
}

/// Starts member `id` of `count` members, with an empty log and an optional snapshot.
pub(crate) fn member<E: Engine>(id: u64, count: u64, snapshot: Option<SnapshotMark>) -> SteppedReplica<E> {
    let mut store = Store::empty(STORE, false);
    store.snapshot = snapshot.map(|mark| (mark, Vec::new()));
    let (config, engine) = (NodeConfig::default(), E::Options::default());
    SteppedReplica::start(id, Incarnation(1), store, bootstrapped(count), config, engine, Time::ZERO)
}

/// Nodes 1 and 2 of a 3-node cluster in virtual time. Node 3 does not run.
pub(crate) struct Pair<E: Engine> {
    pub(crate) leader: SteppedReplica<E>,
    pub(crate) follower: SteppedReplica<E>,
    pub(crate) now: Time,
    /// True if frames to the leader are dropped.
    pub(crate) drops_incoming: bool,
    /// True if all frames are dropped.
    pub(crate) is_partitioned: bool,
    /// The tickets of the reads that are ready to execute, on either node.
    pub(crate) reads: Vec<u8>,
    pub(crate) failed_reads: Vec<(u8, Error)>,
    /// The failed proposals of both nodes, by ticket.
    pub(crate) failed: Vec<(u8, Error)>,
    /// The outcomes of the admin requests of both nodes, by ticket.
    pub(crate) administered: Vec<(u64, Result<(), Error>)>,
    /// The outcomes of snapshots that were requested at the leader.
    pub(crate) snapshots: Vec<(u64, Result<Index, Error>)>,
    /// The pending work for the leader's state machine, which the test executes.
    pub(crate) applying: Vec<ApplyWork<u8>>,
    /// The number of forwarded proposals.
    pub(crate) forwards: usize,
    /// The receiver and the kind of the frames that are held back.
    held_back_filter: Option<(NodeId, u8)>,
    held_back_frames: Vec<Frame>,
}

const FORWARD: u8 = 2;
const LEADER: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(2);

impl<E: Engine> Pair<E> {
    /// Starts a pair in which node 1 leads, if the engine has a leader. The follower's clock stands still during the election.
    pub(crate) fn elected() -> Self {
        let mut pair = Self {
            leader: member(1, 3, None),
            follower: member(2, 3, None),
            now: Time::ZERO + Duration::from_secs(3),
            drops_incoming: false,
            is_partitioned: false,
            reads: Vec::new(),
            failed_reads: Vec::new(),
            failed: Vec::new(),
            administered: Vec::new(),
            snapshots: Vec::new(),
            applying: Vec::new(),
            forwards: 0,
            held_back_filter: None,
            held_back_frames: Vec::new(),
        };
        for _ in 0..20 {
            pair.step(LEADER, pair.now);
            let now = if pair.follower.standing().leader.is_some() { pair.now } else { Time::ZERO };
            pair.step(FOLLOWER, now);
        }
        if E::CAPABILITIES.leader {
            assert_eq!(pair.leader.standing().role, Role::Leader);
            assert_eq!(pair.follower.standing().leader, Some(NodeId(1)));
        }
        pair
    }

    /// Steps both nodes `rounds` times without advancing time.
    pub(crate) fn run(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.step(LEADER, self.now);
            self.step(FOLLOWER, self.now);
        }
    }

    /// Proposes a command at the leader, and runs enough rounds to commit it.
    pub(crate) fn write(&mut self, ticket: u8) {
        self.leader.propose(self.now, Bytes::from_static(b"w"), ticket);
        self.run(8);
    }

    /// Advances time, in steps short enough for heartbeats.
    pub(crate) fn advance(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + Duration::from_millis(20);
            self.run(4);
        }
    }

    /// Runs `during`, and holds back and returns the frames of `kind` to node `to`.
    pub(crate) fn hold_back(&mut self, during: impl FnOnce(&mut Self), to: NodeId, kind: u8) -> Vec<Frame> {
        self.held_back_filter = Some((to, kind));
        during(self);
        self.held_back_filter = None;
        std::mem::take(&mut self.held_back_frames)
    }

    pub(crate) fn restart_follower(&mut self) {
        let store = self.follower.store.clone();
        let (config, engine) = (NodeConfig::default(), E::Options::default());
        self.follower =
            SteppedReplica::start(2, Incarnation(2), store, bootstrapped(3), config, engine, Time::ZERO);
        self.run(4);
    }

    pub(crate) fn deliver_to_follower(&mut self, frame: Frame) {
        self.follower.receive(self.now, LEADER, frame);
        self.step(FOLLOWER, self.now);
    }

    /// Reports all committed entries as applied on the follower.
    pub(crate) fn apply_all(&mut self) {
        let commit = self.follower.standing().commit;
        self.follower.applied(commit);
    }

    /// Polls node `id` until it has no more log writes.
    fn step(&mut self, id: NodeId, now: Time) {
        for _ in 0..4 {
            let mut out = self.member(id).poll(now, LogTime::ZERO, false);
            self.reads.append(&mut out.reads);
            self.failed_reads.append(&mut out.failed_reads);
            self.failed.append(&mut out.failed);
            for action in out.actions {
                match action {
                    Action::AnswerAdmin(ticket, end) => self.administered.push((ticket, end)),
                    Action::AnswerSnapshot(ticket, end) => self.snapshots.push((ticket, end)),
                    _ => {}
                }
            }
            self.deliver(id, out.frames);
            if id == LEADER {
                self.applying.append(&mut out.apply);
            }
            if out.write.is_none() {
                return;
            }
        }
    }

    fn member(&mut self, id: NodeId) -> &mut SteppedReplica<E> {
        if id == LEADER { &mut self.leader } else { &mut self.follower }
    }

    fn deliver(&mut self, from: NodeId, frames: Vec<OutgoingFrame>) {
        for OutgoingFrame { to, frame, .. } in frames {
            let kind = kind(&frame);
            self.forwards += usize::from(kind == FORWARD);
            if self.held_back_filter == Some((to, kind)) {
                self.held_back_frames.push(frame);
            } else if to != NodeId(3) && !self.is_partitioned && !(self.drops_incoming && to == NodeId(1)) {
                let now = self.now;
                self.member(to).receive(now, from, frame);
            }
        }
    }
}

/// Returns a frame's message kind: the first byte of its head, without the highest bit, which only marks the encoding of an entry.
pub(crate) fn kind(frame: &Frame) -> u8 {
    frame.head.first().copied().unwrap_or_default() & 0x7f
}
