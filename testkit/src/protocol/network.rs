//! The network, whose every packet the test controls, and the clocks.

use std::time::Duration;

use bytes::BytesMut;
use consensus_api::{Engine, Event, Message, NodeId, ProposalId, Role, Time};

use super::{Cluster, Packet, timing};

/// Time passes in steps of this length while there are no faults: short enough for heartbeats.
pub(super) const STEP: Duration = Duration::from_millis(20);

/// A request that is not done after so many turns never will be.
const TURNS_MAX: u32 = 200;

impl<E: Engine> Cluster<E> {
    /// Delivers a packet, which need not come out of the network.
    pub fn deliver(&mut self, packet: &Packet<E::Message>) {
        // Encodes and decodes every message, which tests the encoding, too.
        let mut bytes = BytesMut::new();
        packet.message.encode(&mut bytes);
        let message = E::Message::decode(bytes.freeze()).expect("it was just encoded");
        assert_eq!(message, packet.message);
        if self.members.contains_key(&packet.to) {
            let from = NodeId(packet.from);
            self.step(packet.to, Event::Message { from, message, entries: &mut packet.entries.clone() });
        }
    }

    /// Takes the packets of this kind out of the network.
    pub fn take(&mut self, which: impl Fn(&Packet<E::Message>) -> bool) -> Vec<Packet<E::Message>> {
        let (taken, left) = std::mem::take(&mut self.packets).into_iter().partition(which);
        self.packets = left;
        taken
    }

    /// Loses all that is on its way.
    pub fn drop_all(&mut self) {
        self.packets.clear();
    }

    /// Delivers the packets of this kind that are on their way now, but not what follows from them.
    pub fn deliver_only(&mut self, which: impl Fn(&Packet<E::Message>) -> bool) -> Vec<Packet<E::Message>> {
        let taken = self.take(which);
        taken.iter().for_each(|packet| self.deliver(packet));
        taken
    }

    /// Delivers what is on its way now, and completes every write. Returns what was delivered.
    pub fn turn(&mut self) -> Vec<Packet<E::Message>> {
        self.turn_where(|_| true)
    }

    /// As [`turn`](Self::turn), for the packets of this kind.
    pub fn turn_where(&mut self, which: impl Fn(&Packet<E::Message>) -> bool) -> Vec<Packet<E::Message>> {
        let delivered = self.deliver_only(which);
        self.complete_all_writes();
        delivered
    }

    /// Turn by turn, and so much time before each, until a request to this member is done.
    pub fn turn_until_completed(&mut self, id: u64, request: ProposalId, time: Duration) {
        for _ in 0..TURNS_MAX {
            if self.is_completed(id, request) {
                return;
            }
            self.pass(time);
            self.turn();
        }
        panic!("not done after {TURNS_MAX} turns: {request:?}, {:?}", self.outcomes(id, request));
    }

    /// Delivers everything and completes every write until nothing is left to do.
    pub fn settle(&mut self) {
        self.settle_where(|_, _| true);
    }

    /// As [`settle`](Self::settle), with everything from and to these members lost.
    pub fn settle_without(&mut self, lost: &[u64]) {
        self.settle_where(|from, to| !lost.contains(&from) && !lost.contains(&to));
    }

    /// As [`settle`](Self::settle), on the links that carry: from, to.
    pub fn settle_where(&mut self, carries: impl Fn(u64, u64) -> bool) {
        loop {
            let packets = std::mem::take(&mut self.packets);
            let idle = packets.is_empty();
            for packet in packets.into_iter().filter(|packet| carries(packet.from, packet.to)) {
                self.deliver(&packet);
            }
            let wrote = self.complete_all_writes();
            if idle && !wrote && self.packets.is_empty() {
                return;
            }
        }
    }

    /// A member that has just started asks the others for votes before its election timeout ends. Its requests are lost, so it waits until
    /// then.
    pub(crate) fn pass_early_election(&mut self, id: u64) {
        let member = self.member(id);
        let Some(engine) = &member.engine else { return };
        let is_early = engine.deadline() < member.started + timing().election_timeout_min;
        if is_early && engine.membership().voters().len() > 1 && engine.standing().role == Role::Follower {
            let (deadline, before) = (engine.deadline(), self.packets.len());
            let member = self.member_mut(id);
            member.now = member.now.max(deadline);
            self.step(id, Event::Tick);
            self.packets.truncate(before);
        }
    }

    /// Moves one member's clock to its deadline.
    pub fn fire(&mut self, id: u64) {
        self.pass_early_election(id);
        let deadline = self.engine(id).deadline();
        assert!(deadline < Time::MAX, "node {id} waits for nothing");
        let member = self.member_mut(id);
        member.now = member.now.max(deadline);
        self.step(id, Event::Tick);
    }

    /// Moves every clock, and sends a tick to members whose deadline has passed.
    pub fn pass(&mut self, time: Duration) {
        for id in self.ids() {
            let member = self.member_mut(id);
            member.now = member.now + time;
            if member.engine.as_ref().is_some_and(|engine| engine.deadline() <= member.now) {
                self.step(id, Event::Tick);
            }
        }
    }

    /// Lets this much time pass in which everything works.
    pub fn run(&mut self, time: Duration) {
        self.run_where(time, |_, _| true);
    }

    /// As [`run`](Self::run), with all messages from and to these members lost.
    pub fn run_without(&mut self, time: Duration, lost: &[u64]) {
        self.run_where(time, |from, to| !lost.contains(&from) && !lost.contains(&to));
    }

    /// As [`run`](Self::run), on the links that carry: from, to.
    pub fn run_where(&mut self, time: Duration, carries: impl Fn(u64, u64) -> bool) {
        let mut passed = Duration::ZERO;
        while passed < time {
            self.pass(STEP);
            self.settle_where(&carries);
            passed += STEP;
        }
    }

    /// Moves one member's clock, and lets nothing follow from it yet.
    pub fn advance(&mut self, id: u64, time: Duration) {
        let member = self.member_mut(id);
        member.now = member.now + time;
    }

    /// No message has come for so long that every member agrees to an election.
    pub fn wait_long(&mut self) {
        self.ids().into_iter().for_each(|id| self.advance(id, timing().election_timeout_min));
    }

    /// No message has come for long, and `id` is the first to ask for votes.
    pub fn campaign(&mut self, id: u64) {
        self.wait_long();
        self.fire(id);
    }

    /// Voters 1 ..= `count`, led by the first.
    pub fn led(count: u64) -> Self {
        let mut cluster = Self::new(count);
        cluster.elect(1);
        cluster
    }

    /// Makes `id` the leader, with the votes of all members that answer.
    pub fn elect(&mut self, id: u64) {
        self.elect_without(id, &[]);
    }

    /// As [`elect`](Self::elect), with everything from and to these members lost.
    pub fn elect_without(&mut self, id: u64, lost: &[u64]) {
        self.campaign(id);
        self.settle_without(lost);
        assert_eq!(self.role(id), Role::Leader, "node {id} should lead");
    }
}
