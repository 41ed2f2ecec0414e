//! The methods of [`Cluster`] that control packets and clocks.

use std::time::Duration;

use bytes::BytesMut;
use quorate_consensus_api::{Engine, Event, Message, NodeId, ProposalId, Role, Time};

use super::{Cluster, Packet, timing};

/// The step in which [`Cluster::run`] advances time. It is shorter than the heartbeat interval.
pub(super) const STEP: Duration = Duration::from_millis(20);

/// Number of message rounds after which a request counts as stuck.
const ROUNDS_MAX: u32 = 200;

impl<E: Engine> Cluster<E> {
    /// Delivers a packet, which need not be in flight.
    pub fn deliver(&mut self, packet: &Packet<E::Message>) {
        // Encodes and decodes every message, which tests the encoding, too.
        let mut bytes = BytesMut::new();
        packet.message.encode(&mut bytes);
        let message = E::Message::decode(bytes.freeze()).expect("an encoded message decodes");
        assert_eq!(message, packet.message);
        if self.members.contains_key(&packet.to) {
            let from = NodeId(packet.from);
            self.step(
                packet.to,
                Event::Message {
                    from,
                    message,
                    entries: &mut packet.entries.clone(),
                },
            );
        }
    }

    /// Removes and returns the packets in flight for which `which` is true.
    pub fn take(&mut self, which: impl Fn(&Packet<E::Message>) -> bool) -> Vec<Packet<E::Message>> {
        let (taken, left) = std::mem::take(&mut self.packets)
            .into_iter()
            .partition(which);
        self.packets = left;
        taken
    }

    /// Drops all packets in flight.
    pub fn drop_all(&mut self) {
        self.packets.clear();
    }

    /// Delivers and returns the packets in flight for which `which` is true. The packets that they
    /// cause stay in flight.
    pub fn deliver_only(
        &mut self,
        which: impl Fn(&Packet<E::Message>) -> bool,
    ) -> Vec<Packet<E::Message>> {
        let taken = self.take(which);
        taken.iter().for_each(|packet| self.deliver(packet));
        taken
    }

    /// Runs one message round: delivers the packets in flight, and completes every write. Returns
    /// the delivered packets.
    pub fn deliver_round(&mut self) -> Vec<Packet<E::Message>> {
        self.deliver_round_where(|_| true)
    }

    /// Runs one message round like [`deliver_round`](Self::deliver_round), but delivers only the
    /// packets for which `which` is true.
    pub fn deliver_round_where(
        &mut self,
        which: impl Fn(&Packet<E::Message>) -> bool,
    ) -> Vec<Packet<E::Message>> {
        let delivered = self.deliver_only(which);
        self.complete_all_writes();
        delivered
    }

    /// Runs message rounds, each after advancing the clocks by `time`, until member `id` has
    /// completed `request`.
    pub fn turn_until_completed(&mut self, id: u64, request: ProposalId, time: Duration) {
        for _ in 0..ROUNDS_MAX {
            if self.is_completed(id, request) {
                return;
            }
            self.pass(time);
            self.deliver_round();
        }
        panic!(
            "not completed after {ROUNDS_MAX} message rounds: {request:?}, {:?}",
            self.outcomes(id, request)
        );
    }

    /// Delivers packets and completes writes until none are left. Time does not advance.
    pub fn settle(&mut self) {
        self.settle_where(|_, _| true);
    }

    /// Works like [`settle`](Self::settle), but drops all packets from and to the members in
    /// `lost`.
    pub fn settle_without(&mut self, lost: &[u64]) {
        self.settle_where(|from, to| !lost.contains(&from) && !lost.contains(&to));
    }

    /// Works like [`settle`](Self::settle), but drops the packets for which `carries(from, to)` is
    /// false.
    pub fn settle_where(&mut self, carries: impl Fn(u64, u64) -> bool) {
        loop {
            let packets = std::mem::take(&mut self.packets);
            let idle = packets.is_empty();
            for packet in packets
                .into_iter()
                .filter(|packet| carries(packet.from, packet.to))
            {
                self.deliver(&packet);
            }
            let wrote = self.complete_all_writes();
            if idle && !wrote && self.packets.is_empty() {
                return;
            }
        }
    }

    /// Skips the early election of a member that has just started: fires its timer, and drops its
    /// vote requests. The member then waits for its normal election timeout.
    pub(crate) fn pass_early_election(&mut self, id: u64) {
        let member = self.member(id);
        let Some(engine) = &member.engine else { return };
        let is_early = engine.deadline() < member.started + timing().election_timeout_min;
        if is_early
            && engine.membership().voters().len() > 1
            && engine.standing().role == Role::Follower
        {
            let deadline = engine.deadline();
            let before = self.packets.len();
            let member = self.member_mut(id);
            member.now = member.now.max(deadline);
            self.step(id, Event::Tick);
            self.packets.truncate(before);
        }
    }

    /// Advances one member's clock to its deadline, and sends it a tick.
    pub fn fire_timer(&mut self, id: u64) {
        self.pass_early_election(id);
        let deadline = self.engine(id).deadline();
        assert!(deadline < Time::MAX, "node {id} has no deadline");
        let member = self.member_mut(id);
        member.now = member.now.max(deadline);
        self.step(id, Event::Tick);
    }

    /// Advances every clock, and sends a tick to the members whose deadline has passed.
    pub fn pass(&mut self, time: Duration) {
        for id in self.ids() {
            let member = self.member_mut(id);
            member.now = member.now + time;
            if member
                .engine
                .as_ref()
                .is_some_and(|engine| engine.deadline() <= member.now)
            {
                self.step(id, Event::Tick);
            }
        }
    }

    /// Runs for `time` without faults.
    pub fn run(&mut self, time: Duration) {
        self.run_where(time, |_, _| true);
    }

    /// Runs for `time`, and drops all packets from and to the members in `lost`.
    pub fn run_without(&mut self, time: Duration, lost: &[u64]) {
        self.run_where(time, |from, to| {
            !lost.contains(&from) && !lost.contains(&to)
        });
    }

    /// Runs for `time`, and drops the packets for which `carries(from, to)` is false.
    pub fn run_where(&mut self, time: Duration, carries: impl Fn(u64, u64) -> bool) {
        let mut passed = Duration::ZERO;
        while passed < time {
            self.pass(STEP);
            self.settle_where(&carries);
            passed += STEP;
        }
    }

    /// Advances one member's clock, without a tick.
    pub fn advance(&mut self, id: u64, time: Duration) {
        let member = self.member_mut(id);
        member.now = member.now + time;
    }

    /// Advances every clock by the shortest election timeout, without a tick, so that every member
    /// would grant a vote.
    pub fn wait_long(&mut self) {
        self.ids()
            .into_iter()
            .for_each(|id| self.advance(id, timing().election_timeout_min));
    }

    /// Lets the election timeout pass on all members, and makes `id` the first member to request
    /// votes.
    pub fn campaign(&mut self, id: u64) {
        self.wait_long();
        self.fire_timer(id);
    }

    /// Creates a cluster of the voters `1..=count`, with node 1 as the leader.
    pub fn with_leader(count: u64) -> Self {
        let mut cluster = Self::new(count);
        cluster.elect(1);
        cluster
    }

    /// Makes `id` the leader, with the votes of all members that respond.
    pub fn elect(&mut self, id: u64) {
        self.elect_without(id, &[]);
    }

    /// Makes `id` the leader, and drops all packets from and to the members in `lost`.
    pub fn elect_without(&mut self, id: u64, lost: &[u64]) {
        self.campaign(id);
        self.settle_without(lost);
        assert_eq!(self.role(id), Role::Leader, "node {id} should lead");
    }
}
