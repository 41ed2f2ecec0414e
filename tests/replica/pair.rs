//! [`Pair`]: a leader and a follower, a network between them that can be held up, and disks that are durable at once.

use std::time::Duration;

use node::{Action, ApplyWork, Options, OutgoingFrame, Replica, Start};
use quorate::{
    Arrival, ClusterName, Engine, Error, Frame, Generation, Identity, Incarnation, Index, LogSummary,
    LogTime, Membership, NodeId, Recovered, Role, SnapshotMark, StoreId, Time,
};

/// The disk of each.
const STORE: StoreId = StoreId(1);

type Member<E> = Replica<E, u32, u32>;

fn initial_members() -> Membership {
    let three = Membership::of_voters([1, 2, 3].map(NodeId)).expect("a few members");
    [1, 2, 3].into_iter().fold(three, |three, id| three.with_store(NodeId(id), STORE).expect("a member"))
}

pub(crate) fn mark(index: u64) -> SnapshotMark {
    let generation = Generation::new(1, NodeId(1));
    SnapshotMark { index: Index(index), generation, membership: initial_members() }
}

/// One of three members, as of what its disk holds.
pub(crate) fn member<E: Engine>(
    id: u64,
    incarnation: Incarnation,
    snapshot: Option<SnapshotMark>,
    outline: LogSummary,
) -> Member<E> {
    let cluster = ClusterName::new("pair").expect("a good name");
    let (node, engine, store) = (NodeId(id), E::NAME, STORE);
    let identity = Identity { cluster, node, engine, store, incarnation };
    let (now, options, engine) = (Time::ZERO, Options::default(), E::Options::default());
    let start = Start { identity, founders: initial_members(), snapshot, now, seed: id, options, engine };
    Replica::recover(start, Recovered { outline, ..Recovered::default() }).expect("a sound log")
}

pub(crate) struct Pair<E: Engine> {
    pub(crate) leader: Member<E>,
    pub(crate) follower: Member<E>,
    pub(crate) now: Time,
    /// No message reaches the leader.
    pub(crate) deaf: bool,
    /// No message reaches either of them.
    pub(crate) parted: bool,
    /// Reads whose turn came, on either.
    pub(crate) reads: Vec<u32>,
    pub(crate) failed_reads: Vec<(u32, Error)>,
    /// Proposals that ended without an answer, on either.
    pub(crate) failed: Vec<(u32, Error)>,
    /// AdminRequests that came to their end, on either.
    pub(crate) administered: Vec<(u64, Result<(), Error>)>,
    /// The outcomes of snapshots that were requested at the leader.
    pub(crate) snapshots: Vec<(u64, Result<Index, Error>)>,
    /// The work of the leader's state machine, which the test carries out.
    pub(crate) applying: Vec<ApplyWork<u32>>,
    /// Proposals forwarded so far.
    pub(crate) forwards: usize,
    /// Frames to this node whose first byte is this are held back.
    holding: Option<(NodeId, u8)>,
    held: Vec<Frame>,
    follower_disk: LogSummary,
}

const FORWARD: u8 = 2;
const LEADER: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(2);

impl<E: Engine> Pair<E> {
    /// A pair of which node 1 leads, on an engine with a leader. The follower's clock did not advance meanwhile.
    pub(crate) fn elected() -> Self {
        let mut pair = Self {
            leader: member(1, Incarnation(1), None, LogSummary::default()),
            follower: member(2, Incarnation(1), None, LogSummary::default()),
            now: Time::ZERO + Duration::from_secs(3),
            deaf: false,
            parted: false,
            reads: Vec::new(),
            failed_reads: Vec::new(),
            failed: Vec::new(),
            administered: Vec::new(),
            snapshots: Vec::new(),
            applying: Vec::new(),
            forwards: 0,
            holding: None,
            held: Vec::new(),
            follower_disk: LogSummary::default(),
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

    /// Lets both carry on, so many times, at this moment.
    pub(crate) fn run(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.step(LEADER, self.now);
            self.step(FOLLOWER, self.now);
        }
    }

    /// Lets time pass, in steps short enough for heartbeats.
    pub(crate) fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + Duration::from_millis(20);
            self.run(4);
        }
    }

    /// Frames to `to` that begin with `kind` are held back while `during` runs, and returned.
    pub(crate) fn hold_back(&mut self, during: impl FnOnce(&mut Self), to: NodeId, kind: u8) -> Vec<Frame> {
        self.holding = Some((to, kind));
        during(self);
        self.holding = None;
        std::mem::take(&mut self.held)
    }

    pub(crate) fn restart_follower(&mut self) {
        self.follower = member(2, Incarnation(2), None, self.follower_disk.clone());
        self.run(4);
    }

    pub(crate) fn deliver_to_follower(&mut self, frame: Frame) {
        self.follower.arrival(self.now, LogTime::ZERO, Arrival::Frame { from: NodeId(1), frame });
        self.step(FOLLOWER, self.now);
    }

    /// The follower's state machine catches up with everything committed.
    pub(crate) fn apply_all(&mut self) {
        self.follower.applied(self.follower.standing().commit);
    }

    /// Lets one of them carry on until it writes nothing more.
    fn step(&mut self, id: NodeId, now: Time) {
        for _ in 0..4 {
            let member = self.member(id);
            member.advance(now, LogTime::ZERO);
            let mut out = std::mem::take(member.outputs());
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
            self.carry(id, out.frames);
            if id == LEADER {
                self.applying.append(&mut out.apply);
            }
            let Some((seq, batch)) = out.write else { return };
            if id == FOLLOWER {
                batch.ops().iter().for_each(|op| self.follower_disk.replay(op));
            }
            self.member(id).durable(now, seq);
        }
    }

    fn member(&mut self, id: NodeId) -> &mut Member<E> {
        if id == LEADER { &mut self.leader } else { &mut self.follower }
    }

    fn carry(&mut self, from: NodeId, frames: Vec<OutgoingFrame>) {
        for OutgoingFrame { to, frame, .. } in frames {
            let kind = kind(&frame);
            self.forwards += usize::from(kind == FORWARD);
            if self.holding == Some((to, kind)) {
                self.held.push(frame);
            } else if to != NodeId(3) && !self.parted && !(self.deaf && to == NodeId(1)) {
                let now = self.now;
                self.member(to).arrival(now, LogTime::ZERO, Arrival::Frame { from, frame });
            }
        }
    }
}

/// What a frame says, by the first byte of its head; the highest bit of that only tells how an entry is packed.
pub(crate) fn kind(frame: &Frame) -> u8 {
    frame.head.first().copied().unwrap_or_default() & 0x7f
}
