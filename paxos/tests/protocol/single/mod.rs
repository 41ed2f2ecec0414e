//! Leaderless Paxos scenarios, grouped by topic. A test cites the bug report if another
//! implementation shipped the bug.

mod acceptors;
mod acceptors_of_both {
    crate::acceptors::acceptor_tests!();
}
mod changes;
mod disks;
mod fairness;
mod learning;
mod memberships;
mod partitions;
mod proposers;
mod quorum_config;
mod reads;
mod retries;
mod transit;

use quorate_consensus_api::{Engine, Entry, Generation, Index, ProposalId};
use quorate_paxos::single::{Body, Message, Won};
use quorate_paxos::{Paxos, Quorums};

pub(crate) use quorate_testkit::protocol::{timing, value, voters};

pub(crate) use crate::logs::{ballot, log_of};

pub(crate) type Cluster = quorate_testkit::protocol::Cluster<Paxos>;
pub(crate) type Packet = quorate_testkit::protocol::Packet<Message>;

pub(crate) const ACCEPT: Body = Body::Accept {
    won: Won {
        first: Index::ZERO,
        last: Index::ZERO,
    },
};
pub(crate) const PREPARE: Body = Body::Prepare { slot: Index(1) };

/// Extension methods of the test cluster for leaderless Paxos.
pub(crate) trait ClusterExt {
    /// Returns a cluster of `count` members that have exchanged their first messages and accept
    /// proposals.
    fn connected(count: u64) -> Self;
    /// Makes all members exchange their first messages.
    fn exchange_status(&mut self);
    /// Delivers a handcrafted message to a member.
    fn inject(&mut self, from: u64, to: u64, ballot: Generation, body: Body, entries: &[Entry]);
}

impl ClusterExt for Cluster {
    fn connected(count: u64) -> Self {
        let mut cluster = Self::new(count);
        cluster.exchange_status();
        cluster
    }

    fn exchange_status(&mut self) {
        for id in self.ids() {
            self.fire_timer(id);
        }
        self.settle();
        assert!(
            self.ids()
                .iter()
                .all(|id| self.engine(*id).takes_proposals())
        );
    }

    fn inject(&mut self, from: u64, to: u64, ballot: Generation, body: Body, entries: &[Entry]) {
        let message = Message {
            ballot,
            quorums: Quorums::default(),
            body,
        };
        self.deliver(&Packet {
            from,
            to,
            message,
            entries: entries.to_vec(),
        });
    }
}

/// Has node 1 propose a value that only node 1 and `others` accept. No member knows whether the
/// value is chosen.
pub(crate) fn partially_accepted(cluster: &mut Cluster, others: &[u64]) -> ProposalId {
    let proposal = cluster.propose(1);
    cluster.complete_writes(1);
    cluster.deliver_round_where(is_prepare);
    cluster.deliver_only(is_promise);
    cluster.deliver_round_where(|packet| is_accept(packet) && others.contains(&packet.to));
    cluster.drop_all();
    proposal
}

packet_predicates! {
    is_prepare: Body::Prepare { .. },
    is_promise: Body::Promise { .. },
    is_accept: Body::Accept { .. },
    is_accepted: Body::Accepted { .. },
    is_chosen: Body::Chosen { .. },
    is_nack: Body::Nack { .. },
    is_fetch: Body::Fetch { .. },
    is_status: Body::Status { .. },
    is_ask: Body::Ask { .. },
    is_learn: Body::Learn { .. },
    is_poll: Body::Poll { .. },
    is_polled: Body::Polled { .. },
}
