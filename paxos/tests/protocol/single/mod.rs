//! The leaderless log, role by role: each test is an incident, named after what it shows. Where another implementation
//! shipped the bug, its report is cited.

mod acceptors;
#[allow(clippy::duplicate_mod, reason = "both engines have it")]
#[path = "../acceptors.rs"]
mod acceptors_of_both;
mod learning;
mod partitions;
mod proposers;
mod reads;
mod rivals;
mod sizes;

use consensus_api::{Engine, Entry, Generation, Index, ProposalId};
use quorate_paxos::single::{Body, Message, Won};
use quorate_paxos::{Paxos, Quorums};

pub(crate) use testkit::protocol::{timing, value, voters};

pub(crate) use crate::logs::{ballot, log_of};

pub(crate) type Cluster = testkit::protocol::Cluster<Paxos>;
pub(crate) type Packet = testkit::protocol::Packet<Message>;

pub(crate) const ACCEPT: Body = Body::Accept { won: Won { first: Index::ZERO, last: Index::ZERO } };
pub(crate) const PREPARE: Body = Body::Prepare { slot: Index(1) };

/// Helpers for the leaderless log only.
pub(crate) trait Ballots {
    /// So many members that have heard of each other, and take proposals.
    fn met(count: u64) -> Self;
    /// All members exchange their first messages.
    fn greet(&mut self);
    /// Hands a message to a member, as if it had come over the network.
    fn inject(&mut self, from: u64, to: u64, ballot: Generation, body: Body, entries: &[Entry]);
}

impl Ballots for Cluster {
    fn met(count: u64) -> Self {
        let mut cluster = Self::new(count);
        cluster.greet();
        cluster
    }

    fn greet(&mut self) {
        for id in self.ids() {
            self.fire(id);
        }
        self.settle();
        assert!(self.ids().iter().all(|id| self.engine(*id).takes_proposals()));
    }

    fn inject(&mut self, from: u64, to: u64, ballot: Generation, body: Body, entries: &[Entry]) {
        let message = Message { ballot, quorums: Quorums::default(), body };
        self.deliver(&Packet { from, to, message, entries: entries.to_vec() });
    }
}

/// A value of node 1 that node 1 and the others given have accepted. No member knows whether it is chosen.
pub(crate) fn half_done(cluster: &mut Cluster, others: &[u64]) -> ProposalId {
    let proposal = cluster.propose(1);
    cluster.complete_writes(1);
    cluster.turn_where(is_prepare);
    cluster.deliver_only(is_promise);
    cluster.turn_where(|packet| is_accept(packet) && others.contains(&packet.to));
    cluster.drop_all();
    proposal
}

kinds_of_packets! {
    is_prepare: Body::Prepare { .. },
    is_promise: Body::Promise { .. },
    is_accept: Body::Accept { .. },
    is_accepted: Body::Accepted { .. },
    is_chosen: Body::Chosen { .. },
    is_nack: Body::Nack { .. },
    is_learn: Body::Learn { .. },
    is_poll: Body::Poll { .. },
    is_polled: Body::Polled { .. },
}
