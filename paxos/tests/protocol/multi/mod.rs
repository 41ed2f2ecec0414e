//! Multi-Paxos scenarios, grouped by topic. A test cites the bug report if another implementation
//! shipped the bug.

mod acceptors;
mod acceptors_of_both {
    crate::acceptors::acceptor_tests!();
}
mod changes;
mod disks;
mod elections;
mod flow_control;
mod heartbeats;
mod invalid_messages;
/// The tests that all leader-based engines share.
mod leader_properties {
    quorate_testkit::leader_tests!(crate::multi::MultiPaxosSubject);
    quorate_testkit::leader_tests! { crate::multi::MultiPaxosSubject:
        heartbeats {
            heartbeat_is_due_one_interval_after_acknowledged_entry,
            busy_leader_sends_one_heartbeat_per_election_timeout,
            pipelined_entries_postpone_heartbeats,
            entry_before_last_heartbeat_changes_no_deadline,
            entry_lost_for_one_peer_postpones_no_heartbeat,
            followers_with_slow_disks_get_every_heartbeat,
            busy_leader_with_lease_sends_every_heartbeat,
            busy_leader_with_hung_disk_steps_down_in_time,
            busy_leader_drops_removed_member_in_time,
        }
    }
}
mod learning;
mod leases;
mod node_reports;
mod noops;
mod partitions;
mod phase_one;
mod phase_two;
mod quiescence;
mod quorum_config;
mod removals;
mod reports;
mod snapshots;
mod status;
mod stores;
mod transfers;

use quorate_consensus_api::{Entry, Event, Generation, Index, NodeId, StoreId};
use quorate_engine::ReadRound;
use quorate_paxos::{
    Body, LeaderInfo, Message, MultiPaxos, MultiPaxosConfig, QuorumConfig, Quorums,
};
use quorate_testkit::protocol::properties::{Kind, Subject};

pub(crate) use quorate_testkit::protocol::{timing, value, voters};

pub(crate) use crate::logs::{ballot, log_of};

pub(crate) type Cluster = quorate_testkit::protocol::Cluster<MultiPaxos>;
pub(crate) type Packet = quorate_testkit::protocol::Packet<Message>;

/// Adapts Multi-Paxos to the tests that all leader-based engines share.
pub(crate) struct MultiPaxosSubject;

impl Subject for MultiPaxosSubject {
    type Engine = MultiPaxos;

    fn with_leases(drift_ppm_max: u32) -> MultiPaxosConfig {
        MultiPaxosConfig::default().lease_drift_ppm_max(Some(drift_ppm_max))
    }

    /// A change takes effect only once a whole window is filled, so both a small and a large window
    /// are tested.
    fn options_for_changes() -> Vec<MultiPaxosConfig> {
        [16, 1024]
            .map(|window| MultiPaxosConfig::default().window_entries_max(window))
            .to_vec()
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

/// Returns a cluster with voters `1..=count` and a window of `window` slots.
pub(crate) fn windowed(count: u64, window: u64) -> Cluster {
    Cluster::with_options(
        voters(1..=count),
        MultiPaxosConfig::default().window_entries_max(window),
        1,
    )
}

/// Returns three voters that must all promise a ballot, so that a single vote chooses a value.
pub(crate) fn with_single_vote(window: u64) -> Cluster {
    let options = MultiPaxosConfig::default()
        .window_entries_max(window)
        .phase_1_quorum(Some(3))
        .phase_2_quorum(Some(1));
    Cluster::with_options(voters(1..=3), options, 1)
}

/// Returns three voters that are led by node 1, and whose commit indices the leader knows.
pub(crate) fn idle() -> Cluster {
    let mut cluster = Cluster::with_leader(3);
    cluster.run(timing().heartbeat * 2);
    cluster
}

/// Elects node 1 of the voters 1, 2 and 3, and adds the caught-up learners 4 and 5.
pub(crate) fn with_learners(mut cluster: Cluster) -> Cluster {
    cluster.join(4);
    cluster.join(5);
    cluster.elect(1);
    cluster.change(1, &[1, 2, 3], &[4, 5]);
    cluster.run(timing().heartbeat * 4);
    cluster
}

/// Returns the quorum configuration with this window and majority quorums.
pub(crate) const fn sizes(window: u64) -> QuorumConfig {
    QuorumConfig {
        window,
        quorums: Quorums {
            phase_1: None,
            phase_2: None,
        },
    }
}

/// Returns the [`LeaderInfo`] of a leader that has proposed nothing yet.
pub(crate) const fn leader_info(sizes: QuorumConfig) -> LeaderInfo {
    LeaderInfo {
        commit: Index::ZERO,
        barrier: Index::ZERO,
        round: ReadRound(0),
        sizes,
    }
}

pub(crate) const ACCEPT: Body = Body::Accept(leader_info(sizes(1024)));
pub(crate) const PREPARE: Body = Body::Prepare {
    from: Index(1),
    after: Generation::ZERO,
    sizes: sizes(1024),
};

/// Returns the promise of a member that has accepted nothing above its commit index.
pub(crate) const fn empty_report(commit: u64) -> Body {
    Body::Promise {
        from: Index(commit + 1),
        upto: Index(u64::MAX),
        accepted: Generation::ZERO,
        commit: Index(commit),
        last: Index(commit),
    }
}

/// Extension methods of the test cluster for Multi-Paxos.
pub(crate) trait ClusterExt {
    /// Makes node `id` win the pre-vote and persist its own promise, so that its `Prepare` messages
    /// are in flight. Returns the ballot.
    fn begin_ballot(&mut self, id: u64) -> Generation;
    /// Delivers a handcrafted message to a member.
    fn inject(&mut self, from: u64, to: u64, ballot: Generation, body: Body, entries: &[Entry]);

    /// Returns the engine of a running member, for the calls that are not events.
    fn engine_mut(&mut self, id: u64) -> &mut MultiPaxos;

    /// Tells node `id` that `member` has connected with the disk `store`.
    fn meet_store(&mut self, id: u64, member: u64, store: u128);
}

impl ClusterExt for Cluster {
    fn begin_ballot(&mut self, id: u64) -> Generation {
        self.campaign(id);
        self.deliver_only(|packet| matches!(packet.message.body, Body::PreElect { .. }));
        self.deliver_only(|packet| matches!(packet.message.body, Body::PreElectAck { .. }));
        self.complete_writes(id);
        let ballot = self.engine(id).promised();
        assert_eq!(
            ballot.node,
            NodeId(id),
            "node {id} should have begun a ballot"
        );
        ballot
    }

    fn inject(&mut self, from: u64, to: u64, ballot: Generation, body: Body, entries: &[Entry]) {
        let message = Message { ballot, body };
        self.deliver(&Packet {
            from,
            to,
            message,
            entries: entries.to_vec(),
        });
    }

    fn engine_mut(&mut self, id: u64) -> &mut MultiPaxos {
        let engine = self.member_mut(id).engine.as_mut();
        engine.expect("the member is running")
    }

    fn meet_store(&mut self, id: u64, member: u64, store: u128) {
        let (member, store) = (NodeId(member), StoreId(store));
        self.step(id, Event::StoreMet { member, store });
    }
}

packet_predicates! {
    is_heartbeat: Body::Heartbeat(_),
    is_accept: Body::Accept(_),
    is_ask: Body::Ask { .. },
    is_take_over: Body::TakeOver,
    is_range: Body::AcceptNoops { .. },
    is_accepted: Body::Accepted { .. },
    is_prepare: Body::Prepare { .. },
    is_promise: Body::Promise { .. },
    is_nack: Body::Nack { .. },
    is_learn: Body::Learn { .. },
    is_commit: Body::Commit(_),
}
