//! Multi-Paxos, chapter by chapter: each test is an incident, named after what it shows. Where another implementation
//! shipped the bug, its report is cited.

mod acceptors;
#[allow(clippy::duplicate_mod, reason = "both engines have it")]
#[path = "../acceptors.rs"]
mod acceptors_of_both;
mod changes;
mod disks;
mod elections;
/// What Multi-Paxos has in common with all engines that have a leader.
mod laws {
    testkit::laws_of_leaders!(crate::multi::OfMultiPaxos);
}
mod learning;
mod leases;
mod noops;
mod partitions;
mod phase_one;
mod phase_two;
mod sizes;
mod snapshots;
mod transfers;

use consensus_api::{Entry, Generation, Index, NodeId, ReadRound};
use quorate_paxos::{Body, LeaderInfo, Message, MultiPaxos, Options, QuorumConfig, Quorums};
use testkit::protocol::laws::{Kind, Subject};

pub(crate) use testkit::protocol::{timing, value, voters};

pub(crate) use crate::logs::{ballot, log_of};

pub(crate) type Cluster = testkit::protocol::Cluster<MultiPaxos>;
pub(crate) type Packet = testkit::protocol::Packet<Message>;

/// Multi-Paxos, for the tests that all engines with a leader share.
pub(crate) struct OfMultiPaxos;

impl Subject for OfMultiPaxos {
    type Engine = MultiPaxos;

    fn with_leases(drift_ppm_max: u32) -> Options {
        Options::default().lease_drift_ppm_max(Some(drift_ppm_max))
    }

    /// A change waits until as many slots are filled as a window has.
    fn options_for_changes() -> Vec<Options> {
        [16, 1024].map(|window| Options::default().window_entries_max(window)).to_vec()
    }

    fn kind(message: &Message) -> Kind {
        match message.body {
            Body::Accept(_) | Body::AcceptNoops { .. } => Kind::Entries,
            Body::Heartbeat(_) => Kind::Heartbeat,
            Body::Heard { .. } => Kind::Heard,
            Body::TakeOver => Kind::TakeOver,
            _ => Kind::Other,
        }
    }
}

/// Voters 1 ..= `count`, which work in windows of so many slots.
pub(crate) fn windowed(count: u64, window: u64) -> Cluster {
    Cluster::with_options(voters(1..=count), Options::default().window_entries_max(window), 1)
}

/// The quorum configuration of members with this window, and majorities.
pub(crate) const fn sizes(window: u64) -> QuorumConfig {
    QuorumConfig { window, quorums: Quorums { phase_1: None, phase_2: None } }
}

/// The heartbeat of a leader that has proposed nothing yet.
pub(crate) const fn leader_info(sizes: QuorumConfig) -> LeaderInfo {
    LeaderInfo { commit: Index::ZERO, barrier: Index::ZERO, round: ReadRound(0), sizes }
}

pub(crate) const ACCEPT: Body = Body::Accept(leader_info(sizes(1024)));
pub(crate) const PREPARE: Body =
    Body::Prepare { from: Index(1), after: Generation::ZERO, sizes: sizes(1024) };

/// Helpers for Multi-Paxos only.
pub(crate) trait Ballots {
    /// Makes `id` win the pre-vote and write its own promise: its prepares are on their way.
    fn begin_ballot(&mut self, id: u64) -> Generation;
    /// Hands a message to a member, as if it had come over the network.
    fn inject(&mut self, from: u64, to: u64, ballot: Generation, body: Body, entries: &[Entry]);
}

impl Ballots for Cluster {
    fn begin_ballot(&mut self, id: u64) -> Generation {
        self.campaign(id);
        self.deliver_only(|packet| matches!(packet.message.body, Body::PreElect { .. }));
        self.deliver_only(|packet| matches!(packet.message.body, Body::PreElectAck { .. }));
        self.complete_writes(id);
        let ballot = self.engine(id).promised();
        assert_eq!(ballot.node, NodeId(id), "node {id} should have begun a ballot");
        ballot
    }

    fn inject(&mut self, from: u64, to: u64, ballot: Generation, body: Body, entries: &[Entry]) {
        let message = Message { ballot, body };
        self.deliver(&Packet { from, to, message, entries: entries.to_vec() });
    }
}

kinds_of_packets! {
    is_accept: Body::Accept(_),
    is_ask: Body::Ask { .. },
    is_order: Body::TakeOver,
    is_range: Body::AcceptNoops { .. },
    is_accepted: Body::Accepted { .. },
    is_prepare: Body::Prepare { .. },
    is_promise: Body::Promise { .. },
    is_nack: Body::Nack { .. },
    is_learn: Body::Learn { .. },
    is_commit: Body::Commit(_),
}
