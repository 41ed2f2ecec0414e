//! [`Trio`]: the three initial members of a cluster on any engine, with a network that can be
//! partitioned and disks that can be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate::admin::Membership;
use quorate::engine::{Engine, Time};
use quorate::machine::{Index, LogTime};
use quorate::runtime::{Role, StoreId};
use quorate::storage::SessionOp;
use quorate::transport::{Frame, Incarnation, Lane, TransportEvent};
use quorate::{Error, NodeConfig, NodeId};
use quorate_node::AdminRequest;
use quorate_node::low_level::{Action, ApplyWork, OutgoingFrame};
use quorate_testkit::protocol::voters;

use crate::replica::stepped::{SteppedReplica, Store, kind, member};

/// The positions of nodes 1 and 2 in the members of [`Trio::pair`].
pub(crate) const LEADER: usize = 0;
pub(crate) const FOLLOWER: usize = 1;

/// A cluster of three replicas in virtual time, which a test steps by hand.
pub(crate) struct Trio<E: Engine> {
    /// The nodes, in the order of their IDs.
    pub(crate) members: Vec<SteppedReplica<E>>,
    pub(crate) now: Time,
    /// The disconnected nodes.
    cut: BTreeSet<u64>,
    /// The nodes that receive only [`STORE_QUERY`] frames.
    drops_incoming: BTreeSet<u64>,
    /// A frame kind, and how many copies of each such frame arrive. Other frames arrive once.
    copies: Option<(u8, usize)>,
    /// The number of frames that matched `copies`.
    matched: usize,
    /// The node whose disk is stalled.
    stalled: Option<u64>,
    /// The suspended node. Frames to it are queued.
    pub(crate) suspended: Option<u64>,
    /// The time for which a snapshot chunk occupies its link.
    chunk_delay: Duration,
    /// The arrival time of the last chunk, by sender and receiver.
    chunk_arrivals: BTreeMap<(u64, u64), Time>,
    /// Snapshot chunks in flight, and frames for the suspended node: arrival time, sender,
    /// receiver, frame.
    delayed: Vec<(Time, u64, u64, Frame)>,
    /// The configuration of the nodes that start from now on.
    pub(crate) config: NodeConfig,
    /// The engine options of the nodes that start from now on.
    pub(crate) engine: E::Options,
    /// The tickets of the acknowledged commands.
    answered: BTreeSet<u8>,
    /// The tickets of the reads that became ready to execute.
    pub(crate) reads: Vec<u8>,
    pub(crate) failed_reads: Vec<(u8, Error)>,
    /// The failed commands, with their tickets.
    pub(crate) failed: Vec<(u8, Error)>,
    /// The outcomes of the admin requests, with their tickets.
    pub(crate) administered: Vec<(u64, Result<(), Error>)>,
    /// The outcomes of the requested snapshots, with their tickets.
    pub(crate) snapshots: Vec<(u64, Result<Index, Error>)>,
    /// The suggested addresses: the node that suggests, the member, its address.
    pub(crate) address_hints: BTreeSet<(u64, NodeId, String)>,
    /// Whether the test plays the state machines.
    applies_by_hand: bool,
    /// The work for the state machine of node 1, if the test plays the state machines.
    pub(crate) applying: Vec<ApplyWork<u8>>,
    /// The receiver and the kind of the frames to hold back, and those frames.
    held_back: Option<(NodeId, u8, Vec<Frame>)>,
    /// The last store ID that was assigned.
    disks: u128,
    /// True if a node may stop without failing the test.
    pub(crate) may_stop: bool,
    /// If set, records each delivered frame: sender, receiver, frame.
    pub(crate) recorded: Option<Vec<(u64, u64, Frame)>>,
    /// If set, each frame whose head ends with these bytes is lost.
    pub(crate) lost_head_end: Option<Vec<u8>>,
}

/// The frame kind with which a node asks a peer which store ID the peer has on record for it.
pub(crate) const STORE_QUERY: u8 = 10;
/// The frame kind of the handshake messages, including a verdict on a store.
pub(crate) const HANDSHAKE: u8 = 11;
/// The verdict in a handshake message that names the store ID on record for the receiver.
const KNOWN_BY: u8 = 2;
/// The interval by which [`Trio::advance`] advances time.
pub(crate) const STEP: Duration = Duration::from_millis(20);

impl<E: Engine> Trio<E> {
    /// Starts nodes 1, 2 and 3 on new disks. Store IDs start after `store_base`, which
    /// distinguishes the disks of different trios.
    pub(crate) fn new(store_base: u128) -> Self {
        Self::with_config(store_base, NodeConfig::default())
    }

    /// Starts nodes 1, 2 and 3 on new disks, with this configuration.
    pub(crate) fn with_config(store_base: u128, config: NodeConfig) -> Self {
        let mut trio = Self::unstarted(store_base, config);
        (1..=3).for_each(|id| trio.start_on_new_disk(id));
        trio
    }

    /// Starts only nodes 1 and 2, and the test plays their state machines. Node 1 leads, if the
    /// engine has a leader.
    pub(crate) fn pair() -> Self {
        let mut pair = Self::unstarted(0, NodeConfig::default());
        pair.applies_by_hand = true;
        // Only the election timeout of node 1 has expired.
        pair.now = Time::ZERO + Duration::from_secs(3);
        pair.members = vec![member(1, 3, None, Time::ZERO), member(2, 3, None, pair.now)];
        pair.run(20);
        assert_eq!(
            pair.replica(1).standing().role == Role::Leader,
            E::CAPABILITIES.leader
        );
        assert!(!E::CAPABILITIES.leader || pair.replica(2).standing().leader == Some(NodeId(1)));
        pair
    }

    fn unstarted(store_base: u128, config: NodeConfig) -> Self {
        Self {
            members: Vec::new(),
            now: Time::ZERO + STEP,
            cut: BTreeSet::new(),
            drops_incoming: BTreeSet::new(),
            copies: None,
            matched: 0,
            stalled: None,
            suspended: None,
            chunk_delay: Duration::ZERO,
            chunk_arrivals: BTreeMap::new(),
            delayed: Vec::new(),
            config,
            engine: E::Options::default(),
            answered: BTreeSet::new(),
            reads: Vec::new(),
            failed_reads: Vec::new(),
            failed: Vec::new(),
            snapshots: Vec::new(),
            address_hints: BTreeSet::new(),
            applies_by_hand: false,
            applying: Vec::new(),
            held_back: None,
            administered: Vec::new(),
            disks: store_base,
            may_stop: false,
            recorded: None,
            lost_head_end: None,
        }
    }

    /// Starts a trio and commits command 1. Also returns the leader's ID.
    pub(crate) fn with_leader() -> (Self, u64) {
        let mut trio = Self::new(0);
        trio.decide(1, 1);
        let leader = trio.leader_of(1);
        (trio, leader)
    }

    /// Starts node `id` on a new disk, in place of any earlier node with that ID.
    pub(crate) fn start_on_new_disk(&mut self, id: u64) {
        self.start_among(id, &[1, 2, 3]);
    }

    /// Starts node `id` on a new disk that is marked as the replacement of a damaged disk.
    pub(crate) fn start_in_quarantine(&mut self, id: u64) {
        let disk = self.new_disk(true);
        self.start(id, disk);
    }

    /// Starts node `id` on `disk`, in place of any earlier node with that ID.
    pub(crate) fn start(&mut self, id: u64, disk: Store) {
        self.start_with_members(id, disk, voters(1..=3));
    }

    /// Starts node 4, which is not an initial member, on a new disk. The node waits to be added or
    /// readmitted.
    pub(crate) fn start_fourth(&mut self, is_substitute: bool) {
        let disk = self.new_disk(is_substitute);
        self.start_with_members(4, disk, Membership::default());
    }

    /// Starts node `id` on a new disk with these initial members.
    pub(crate) fn start_among(&mut self, id: u64, initial_members: &[u64]) {
        let disk = self.new_disk(false);
        self.start_with_members(id, disk, voters(initial_members.iter().copied()));
    }

    fn new_disk(&mut self, is_substitute: bool) -> Store {
        self.disks += 1;
        Store::empty(StoreId(self.disks), is_substitute)
    }

    fn start_with_members(&mut self, id: u64, disk: Store, initial_members: Membership) {
        let now = self.now;
        let config = self.config.clone();
        let engine = self.engine.clone();
        let started = SteppedReplica::start(
            id,
            Incarnation(now.0),
            disk,
            initial_members,
            config,
            engine,
            now,
        );
        match self.members.get_mut(id as usize - 1) {
            Some(earlier) => *earlier = started,
            None => self.members.push(started),
        }
    }

    pub(crate) fn disk(&self, id: u64) -> &Store {
        &self.replica(id).store
    }

    /// Returns the first byte of each command that node `id` has applied.
    pub(crate) fn applied(&self, id: u64) -> &[u8] {
        &self.replica(id).state
    }

    pub(crate) fn replica(&self, id: u64) -> &SteppedReplica<E> {
        &self.members[id as usize - 1]
    }

    pub(crate) fn replica_mut(&mut self, id: u64) -> &mut SteppedReplica<E> {
        &mut self.members[id as usize - 1]
    }

    /// Connects the nodes `ids` to each other, and disconnects all other nodes.
    pub(crate) fn connect(&mut self, ids: &[u64]) {
        self.cut = (1..=self.members.len() as u64)
            .filter(|id| !ids.contains(id))
            .collect();
        self.drops_incoming.clear();
    }

    /// Reports to node `id` that `peer` is unreachable.
    pub(crate) fn report_unreachable(&mut self, id: u64, peer: u64) {
        let now = self.now;
        self.replica_mut(id).arrival(
            now,
            LogTime::ZERO,
            TransportEvent::Unreachable(NodeId(peer)),
        );
    }

    /// Stalls the disk of node `id`. All other disks work.
    pub(crate) fn stall(&mut self, id: u64) {
        self.stalled = Some(id);
    }

    /// Lets all disks work again.
    pub(crate) fn resume_disks(&mut self) {
        self.stalled = None;
    }

    /// Completes the writes of the stalled disk. Returns the receivers of the messages that its
    /// node sends as a result.
    #[cfg(feature = "raft")]
    pub(crate) fn end_stall(&mut self) -> Vec<u64> {
        let id = self.stalled.take().expect("a disk is stalled");
        let before = self.poll(id);
        self.deliver(id, before);
        self.poll(id).iter().map(|sent| sent.to.0).collect()
    }

    /// Lets each further snapshot chunk occupy its link for `chunk_delay`.
    pub(crate) fn slow_down_snapshots(&mut self, chunk_delay: Duration) {
        self.chunk_delay = chunk_delay;
    }

    /// Drops all frames to node `id` except store queries.
    pub(crate) fn drop_incoming(&mut self, id: u64) {
        self.drops_incoming.insert(id);
    }

    /// Runs `during`, and delivers each frame of `kind` `copies` times. Returns the number of such
    /// frames.
    pub(crate) fn with_copies(
        &mut self,
        kind: u8,
        copies: usize,
        during: impl FnOnce(&mut Self),
    ) -> usize {
        self.copies = Some((kind, copies));
        during(self);
        self.copies = None;
        std::mem::take(&mut self.matched)
    }

    /// Runs `during`, and holds back and returns the frames of `kind` to node `to`.
    pub(crate) fn hold_back(
        &mut self,
        during: impl FnOnce(&mut Self),
        to: NodeId,
        kind: u8,
    ) -> Vec<Frame> {
        self.held_back = Some((to, kind, Vec::new()));
        during(self);
        self.held_back.take().unwrap().2
    }

    /// Delivers a message from node 4, which is not an initial member, confirming that the store of
    /// node `id` is the one on record.
    pub(crate) fn connect_to_node_4(&mut self, id: u64) {
        let store_id = self.disk(id).id.0.to_le_bytes();
        let head = [
            &[HANDSHAKE][..],
            &4_u128.to_le_bytes(),
            &store_id,
            &[KNOWN_BY],
            &store_id,
        ]
        .concat();
        self.arrive(
            4,
            id,
            Frame {
                head: head.into(),
                body: Bytes::from_static(&[0; 3]), // a hello without a cluster ID
            },
        );
    }

    /// Starts node 4, which waits to be added, and reports its connection to node `id`.
    #[cfg(feature = "raft")]
    pub(crate) fn connect_joining_node(&mut self, id: u64) {
        self.start_fourth(false);
        self.members[id as usize - 1].arrival(
            self.now,
            LogTime::ZERO,
            TransportEvent::Connected(NodeId(4)),
        );
    }

    /// Proposes a 1-byte command at node `id`. The byte is also the ticket under which the outcome
    /// is recorded.
    pub(crate) fn propose(&mut self, id: u64, command: u8) {
        self.members[id as usize - 1].propose(
            self.now,
            Bytes::copy_from_slice(&[command]),
            command,
        );
    }

    /// Proposes a command of `bytes` bytes, whose outcome the test ignores.
    #[cfg(any(feature = "raft", feature = "paxos"))]
    pub(crate) fn propose_long(&mut self, id: u64, bytes: usize) {
        self.members[id as usize - 1].propose(self.now, vec![0; bytes].into(), 0);
    }

    /// Proposes a request of a session. Its outcome is recorded under `ticket`.
    pub(crate) fn propose_in_session(&mut self, id: u64, op: SessionOp, command: u8, ticket: u8) {
        let now = self.now;
        self.replica_mut(id).propose_in_session(
            now,
            op,
            Bytes::copy_from_slice(&[command]),
            ticket,
        );
    }

    /// Proposes `command` at node `id` and advances time, until the command is acknowledged.
    pub(crate) fn decide(&mut self, id: u64, command: u8) {
        for _ in 0..40 {
            self.propose(id, command);
            self.advance(Duration::from_secs(3));
            if self.answered.contains(&command) {
                return;
            }
        }
        panic!(
            "{}: command {command} is not decided within two minutes",
            E::NAME
        );
    }

    /// Submits an admin request at node `id`, and asserts that it succeeds within 10 s.
    pub(crate) fn execute(&mut self, id: u64, admin_request: AdminRequest) {
        self.ask(id, admin_request.clone());
        let before = self.administered.len();
        self.advance(Duration::from_secs(10));
        assert_eq!(
            self.administered[before..],
            [(0, Ok(()))],
            "{}: {admin_request:?}",
            E::NAME
        );
    }

    /// Submits an admin request at node `id`.
    pub(crate) fn ask(&mut self, id: u64, admin_request: AdminRequest) {
        self.members[id as usize - 1].administer(self.now, admin_request, 0);
    }

    /// Submits a forced admin request at node `id`.
    pub(crate) fn force(&mut self, id: u64, admin_request: AdminRequest) {
        self.members[id as usize - 1].force(self.now, admin_request, 0);
    }

    /// Returns the outcome of the admin request that completed last.
    pub(crate) fn last_administered(&self) -> Option<&Result<(), Error>> {
        self.administered.last().map(|(_, outcome)| outcome)
    }

    /// Returns the ID of the leader that node `id` knows, or 0.
    pub(crate) fn leader_of(&self, id: u64) -> u64 {
        self.replica(id)
            .standing()
            .leader
            .map_or(0, |leader| leader.0)
    }

    pub(crate) fn is_answered(&self, command: u8) -> bool {
        self.answered.contains(&command)
    }

    pub(crate) fn failure(&self, ticket: u8) -> Option<&Error> {
        self.failed
            .iter()
            .rfind(|(failed, _)| *failed == ticket)
            .map(|(_, error)| error)
    }

    /// Advances time by `time`, and runs six rounds per [`STEP`].
    pub(crate) fn advance(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + STEP;
            let now = self.now;
            let (due, in_flight) = std::mem::take(&mut self.delayed)
                .into_iter()
                .partition(|(at, ..)| *at <= now);
            self.delayed = in_flight;
            let due: Vec<_> = due;
            due.into_iter()
                .for_each(|(_, from, to, frame)| self.arrive(from, to, frame));
            (0..6).for_each(|_| self.round());
        }
    }

    /// Advances time until `holds` returns true. Panics after 20 s.
    pub(crate) fn advance_until(&mut self, holds: impl Fn(&Self) -> bool) {
        let end = self.now + Duration::from_secs(20);
        while !holds(self) {
            assert!(
                self.now < end,
                "{}: the condition did not hold within 20 s",
                E::NAME
            );
            self.advance(STEP);
        }
    }

    /// Like `advance_until`, but checks the condition after each single round. A test uses this
    /// function to intervene between two messages.
    pub(crate) fn round_until(&mut self, time_per_round: Duration, holds: impl Fn(&Self) -> bool) {
        for _ in 0..10_000 {
            if holds(self) {
                return;
            }
            self.now = self.now + time_per_round;
            self.round();
        }
        panic!("{}: the condition did not hold in any round", E::NAME);
    }

    /// Runs enough rounds for this number of round trips with disk writes. No time passes.
    pub(crate) fn run(&mut self, round_trips: usize) {
        (0..4 * round_trips).for_each(|_| self.round());
    }

    /// Proposes a command at node 1, and runs enough rounds to commit it.
    pub(crate) fn write(&mut self, ticket: u8) {
        self.propose(1, ticket);
        self.run(8);
    }

    /// Polls every node once, and then delivers the frames. No time passes.
    pub(crate) fn round(&mut self) {
        let ids: Vec<u64> = (1..=self.members.len() as u64)
            .filter(|id| self.suspended != Some(*id))
            .collect();
        let sent = ids
            .into_iter()
            .map(|id| (id, self.poll(id)))
            .collect::<Vec<_>>();
        sent.into_iter()
            .for_each(|(from, frames)| self.deliver(from, frames));
    }

    /// Polls node `id`, executes its outputs, and returns its outgoing frames.
    fn poll(&mut self, id: u64) -> Vec<OutgoingFrame> {
        let now = self.now;
        let member = &mut self.members[id as usize - 1];
        let out = member.poll(now, LogTime::ZERO, self.stalled == Some(id));
        assert!(
            self.may_stop || member.stopped().is_none(),
            "{:?}",
            member.stopped()
        );
        if !self.applies_by_hand {
            member.backlog.extend(out.apply);
            if !member.is_apply_stuck {
                for work in std::mem::take(&mut member.backlog) {
                    member.apply(now, work, &mut self.answered);
                }
            }
        } else if id == 1 {
            self.applying.extend(out.apply);
        }
        for action in out.actions {
            match action {
                Action::Load(load) => member.load(now, &load),
                Action::ReadChunk(read) => member.read_chunk(now, &read),
                Action::WriteChunk(write) => member.write_chunk(now, write),
                Action::AnswerAdmin(ticket, end) => self.administered.push((ticket, end)),
                Action::AnswerSnapshot(ticket, end) => self.snapshots.push((ticket, end)),
                Action::SuggestAddress(node, address) => {
                    self.address_hints.insert((id, node, address));
                }
                Action::SetAddress(..) | Action::SetStore(..) | Action::KeepNote(_) => {}
            }
        }
        self.failed.extend(out.failed);
        self.reads.extend(out.reads);
        self.failed_reads.extend(out.failed_reads);
        out.frames
    }

    fn deliver(&mut self, from: u64, frames: Vec<OutgoingFrame>) {
        for OutgoingFrame {
            to, lane, frame, ..
        } in frames
        {
            if let Some((_, _, held)) = self
                .held_back
                .as_mut()
                .filter(|it| (it.0, it.1) == (to, kind(&frame)))
            {
                held.push(frame);
                continue;
            }
            let cut = [from, to.0].iter().any(|id| self.cut.contains(id));
            let is_dropped = self.drops_incoming.contains(&to.0) && kind(&frame) != STORE_QUERY;
            let copies = self.copies.filter(|(copied, _)| kind(&frame) == *copied);
            self.matched += usize::from(copies.is_some());
            let is_lost = self
                .lost_head_end
                .as_ref()
                .is_some_and(|end| frame.head.ends_with(end));
            let copies = if cut || is_dropped || is_lost {
                0
            } else {
                copies.map_or(1, |(_, copies)| copies)
            };
            if lane == Lane::Bulk && copies > 0 {
                let arrival = self.chunk_arrivals.entry((from, to.0)).or_insert(self.now);
                *arrival = self.now.max(*arrival) + self.chunk_delay;
                self.delayed.push((*arrival, from, to.0, frame));
                continue;
            }
            (0..copies).for_each(|_| self.arrive(from, to.0, frame.clone()));
        }
    }

    pub(crate) fn arrive(&mut self, from: u64, to: u64, frame: Frame) {
        if self.suspended == Some(to) {
            return self.delayed.push((self.now, from, to, frame));
        }
        let Some(member) = self.members.get_mut(to as usize - 1) else {
            return;
        }; // the node was never started
        self.recorded
            .iter_mut()
            .for_each(|recorded| recorded.push((from, to, frame.clone())));
        member.receive(self.now, NodeId(from), frame);
    }
}
