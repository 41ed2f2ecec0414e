//! The random actions of a [`Schedule`].

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_consensus_api::{Engine, Event, Index, NodeId};

use super::Schedule;
use crate::protocol::{Packet, timing};

/// Maximum number of packets in flight. Random packets are dropped beyond it.
const PACKETS_MAX: usize = 60;

impl<E: Engine> Schedule<E> {
    fn any_member(&mut self) -> u64 {
        self.random
            .pick(&self.cluster.ids())
            .copied()
            .unwrap_or_default()
    }

    fn any_up(&mut self) -> Option<u64> {
        let id = self.any_member();
        self.cluster.is_up(id).then_some(id)
    }

    /// Draws the receiver of a request. It is usually the leader, so that the cluster makes
    /// progress.
    fn draw_receiver(&mut self) -> Option<u64> {
        let any = self.any_up();
        if self.random.one_in(4) {
            any
        } else {
            self.cluster.leader().or(any)
        }
    }

    /// Returns true with a probability of `percent` percent.
    fn happens(&mut self, percent: u64) -> bool {
        self.random.below(100) < percent
    }

    /// Takes one random action. The length of each range is its probability in parts per thousand.
    pub(super) fn advance(&mut self) {
        match self.random.below(1000) {
            0..600 => self.deliver_something(),
            600..780 => {
                let id = self.any_member();
                self.cluster.complete_write(id);
            }
            780..855 => {
                let id = self.any_member();
                let millis = self.random.below(80);
                self.tick(id, Duration::from_millis(millis));
            }
            855..860 => self.pass_time(),
            860..864 => self.concurrent_elections(),
            864..920 => {
                if let Some(id) = self.draw_receiver() {
                    self.cluster.propose(id);
                }
            }
            920..950 => self.begin_read(),
            950..956 => {
                let id = self.any_member();
                if !self.cluster.is_up(id) {
                    self.cluster.restart(id);
                } else if self.happens(self.plan.odds.crash) {
                    self.crash(id);
                }
            }
            956..960 => self.cut_links(),
            960..970 => self.snapshot(),
            970..985 => self.carry_snapshot(),
            985..989 => self.change_readers(),
            989..992 if E::CAPABILITIES.membership_change => self.change_membership(),
            992..994 if E::CAPABILITIES.leadership_transfer => self.transfer(),
            _ => {
                let id = self.any_member();
                let peer = NodeId(self.any_member());
                let is_lost = self.random.one_in(2);
                let event = if is_lost {
                    Event::Unreachable(peer)
                } else {
                    Event::Connected(peer)
                };
                self.cluster.step(id, event);
            }
        }
        self.collect_outcomes();
    }

    fn deliver_something(&mut self) {
        let count = self.cluster.packets.len() as u64;
        if count == 0 {
            return;
        }
        // Usually delivers the oldest packet, sometimes a random packet, and sometimes keeps a
        // duplicate.
        let at = if self.random.one_in(3) {
            self.random.below(count)
        } else {
            0
        } as usize;
        let again = self.random.one_in(20) && count < PACKETS_MAX as u64;
        let packet = if again {
            self.cluster.packets[at].clone()
        } else {
            self.cluster.packets.remove(at)
        };
        if !self.is_lost(&packet) {
            self.cluster.deliver(&packet);
        }
        while self.cluster.packets.len() > PACKETS_MAX {
            let at = self.random.below(PACKETS_MAX as u64) as usize;
            self.cluster.packets.remove(at);
        }
    }

    fn is_lost(&mut self, packet: &Packet<E::Message>) -> bool {
        self.cut.contains(&(packet.from, packet.to)) || self.random.below(1000) < self.loss
    }

    fn tick(&mut self, id: u64, time: Duration) {
        let clocks = if self.plan.leases {
            self.cluster.ids()
        } else {
            vec![id]
        };
        clocks
            .into_iter()
            .for_each(|id| self.cluster.advance(id, time));
        let member = self.cluster.member(id);
        if member
            .engine
            .as_ref()
            .is_some_and(|engine| engine.deadline() <= member.now)
        {
            self.cluster.step(id, Event::Tick);
        }
    }

    fn pass_time(&mut self) {
        // In every other schedule, whole election timeouts can pass at once.
        let millis = self.random.below(600 + self.plan.seed % 2 * 2000);
        for id in self.cluster.ids() {
            self.tick(id, Duration::from_millis(millis));
        }
    }

    /// Lets the election timeout pass without messages, so that several members start elections at
    /// the same time.
    fn concurrent_elections(&mut self) {
        if self.plan.seed.is_multiple_of(3) {
            return; // one in three schedules has no such elections
        }
        for id in self.cluster.ids() {
            self.cluster.advance(id, timing().election_timeout_max);
        }
        for id in self.cluster.ids() {
            if self.random.one_in(2) {
                self.tick(id, Duration::ZERO);
            }
        }
        // Votes are cast while older writes are still in flight, and a crash may lose these writes.
        for _ in 0..self.random.below(60) {
            self.deliver_something();
        }
        if self.random.one_in(2) {
            let id = self.any_member();
            self.crash(id);
        }
    }

    fn crash(&mut self, id: u64) {
        self.collect_outcomes(); // outcomes from before the crash stay valid
        self.mark_outcomes_unknown(id);
        self.stats.crashes += u64::from(self.cluster.is_up(id));
        self.cluster.crash(id);
        self.read_index_bounds
            .retain(|(member, _), _| *member != id);
        if !self.happens(self.plan.odds.stay_down) {
            self.cluster.restart(id);
        }
    }

    /// Marks the member's accepted proposals as unknown. A leaderless engine completes them only
    /// while their member remembers them.
    fn mark_outcomes_unknown(&mut self, id: u64) {
        let member_proposals = self
            .accepted
            .keys()
            .filter(|proposal| proposal.node == NodeId(id));
        self.forgotten
            .extend(member_proposals.filter(|_| !E::CAPABILITIES.leader));
    }

    fn begin_read(&mut self) {
        let Some(id) = self.draw_receiver() else {
            return;
        };
        self.reads += 1;
        self.read_index_bounds
            .insert((id, self.reads), self.highest_commit());
        if self.plan.leases {
            let at_once = self
                .cluster
                .lease_read(id, self.reads)
                .is_some_and(|response| response.is_ok());
            self.stats.reads_from_leases += u64::from(at_once && self.cluster.ids().len() > 1);
        } else {
            self.cluster.read(id, self.reads);
        }
    }

    /// Returns the highest commit index that any member has ever had.
    pub(super) fn highest_commit(&self) -> Index {
        self.cluster
            .committed
            .keys()
            .next_back()
            .copied()
            .unwrap_or_default()
    }

    /// Heals the network, and then possibly partitions it into two sides or cuts random one-way
    /// links.
    fn cut_links(&mut self) {
        self.cut.clear();
        let ids = self.cluster.ids();
        let pairs = ids
            .iter()
            .flat_map(|from| ids.iter().map(move |to| (*from, *to)));
        if self.happens(self.plan.odds.split) {
            let side: BTreeSet<u64> = ids
                .iter()
                .copied()
                .filter(|_| self.random.one_in(4))
                .collect();
            self.cut
                .extend(pairs.filter(|(from, to)| side.contains(from) != side.contains(to)));
        } else if self.happens(self.plan.odds.cut) {
            let quarters = self.random.between(1, 3);
            self.cut
                .extend(pairs.filter(|(from, to)| from != to && self.random.below(4) < quarters));
        }
        self.stats.cuts += u64::from(!self.cut.is_empty());
    }

    fn snapshot(&mut self) {
        let kept = self.random.below(4);
        if let Some(id) = self
            .any_up()
            .filter(|id| self.cluster.member(*id).applied > Index::ZERO)
        {
            self.cluster.snapshot(id, kept);
        }
    }

    fn carry_snapshot(&mut self) {
        let Some(from) = self.any_up() else { return };
        let Some(to) = self.cluster.member_mut(from).snapshots_needed.pop() else {
            return;
        };
        if self.random.one_in(3) || !self.cluster.is_up(to) {
            self.cluster.step(
                from,
                Event::SnapshotSent {
                    to: NodeId(to),
                    upto: None,
                },
            );
        } else {
            self.deliver_snapshot(from, to);
        }
    }

    pub(super) fn deliver_snapshot(&mut self, from: u64, to: u64) {
        self.collect_outcomes();
        self.cluster.carry_snapshot(from, to);
        if self.cluster.member_mut(to).restored.take().is_some() {
            self.stats.snapshots_restored += 1;
            self.mark_outcomes_unknown(to);
        }
    }

    fn change_readers(&mut self) {
        let Some(id) = self.any_up() else { return };
        if self.cluster.slow_readers.remove(&id) {
            self.cluster.load(id);
        } else {
            self.cluster.slow_readers.insert(id);
        }
    }

    /// Requests a change to a random membership, usually on the leader.
    fn change_membership(&mut self) {
        let mut voters = Vec::new();
        let mut learners = Vec::new();
        for id in self.cluster.ids() {
            match self.random.below(8) {
                0..5 => voters.push(id),
                5 => learners.push(id),
                _ => {}
            }
        }
        if let Some(id) = self.draw_receiver() {
            let change = self.cluster.change(id, &voters, &learners);
            self.admin_requests.insert(change, false);
        }
    }

    fn transfer(&mut self) {
        let member = self.any_member();
        let to = (!self.random.one_in(3)).then_some(member);
        if let Some(id) = self.draw_receiver() {
            let transfer = self.cluster.transfer(id, to);
            self.admin_requests.insert(transfer, false);
        }
    }
}
