//! Logs that end differently, as a crash of all members can leave them.

use bytes::BytesMut;
use quorate::FileLog;
use quorate_consensus_api::{
    ClusterName, Commands, EngineName, Entry, EntryKind, Generation, Identity, Incarnation, Index,
    LogStorage, LogTime, Membership, NodeId, Op, ProposalId, StoreId, WriteSeq,
};
use quorate_tests::sum::read_sum;
use quorate_tests::wait::eventually;
use quorate_tests::{copy_directory, stop};

use super::{ENGINES, Machines};

/// A stopped cluster with the sum 1, whose logs are equal up to the entry `common`.
struct Crashed {
    machines: Machines,
    engine: &'static str,
    common: Index,
}

impl Crashed {
    async fn new(engine: &'static str) -> Self {
        let machines = Machines::new();
        let nodes = machines.start_all(engine);
        read_sum(&nodes[0]).await;
        eventually("a write", async || nodes[0].propose(1).await).await;
        stop(nodes).await;
        let mut crashed = Self {
            machines,
            engine,
            common: Index::ZERO,
        };
        // A stop records the commit index, and no crash replaces an entry up to that index.
        crashed.common = eventually("equal commit indexes", async || {
            let nodes = crashed.machines.start_all(engine);
            for node in &nodes {
                assert_eq!(read_sum(node).await, 1);
            }
            stop(nodes).await;
            let committed = [1, 2, 3].map(|id| crashed.open(id).1);
            (committed == [committed[0]; 3]).then_some(committed[0])
        })
        .await;
        (1..=3).for_each(|id| crashed.set_tail(id, []));
        crashed
    }

    /// Opens the log of member `id`, and returns it with its recorded commit index.
    fn open(&self, id: u64) -> (FileLog, Index) {
        let mut log = FileLog::open(self.machines.path(id)).unwrap();
        let identity = Identity {
            cluster: ClusterName::new("orders").unwrap(),
            node: NodeId(id),
            engine: EngineName(self.engine),
            store: StoreId::default(),
            incarnation: Incarnation::default(),
        };
        let committed = log.attach(&identity).unwrap().outline.watermark;
        (log, committed)
    }

    /// Replaces the entries after `common`. Each new entry has its distance from `common`, and its
    /// term or ballot.
    fn set_tail<const N: usize>(&self, id: u64, tail: [(u64, u64, Entry); N]) {
        let (mut log, _) = self.open(id);
        let puts = tail.map(|(distance, number, entry)| {
            Op::Put(Entry {
                index: Index(self.common.0 + distance),
                generation: Generation::new(number, NodeId(1)),
                ..entry
            })
        });
        let truncation = Op::TruncateFrom(self.common.next());
        let batch = [truncation].into_iter().chain(puts).collect();
        log.submit_and_wait(WriteSeq(1), batch).unwrap();
    }
}

fn add(number: u64) -> Entry {
    let mut body = BytesMut::new();
    Commands::push_payload(&mut body, &number).unwrap();
    let proposal = ProposalId::default();
    Entry::new(EntryKind::Commands, 1, proposal, LogTime::ZERO, body.into())
}

#[tokio::test(flavor = "multi_thread")]
async fn merge_of_raft_logs_takes_log_with_highest_last_term() {
    let crashed = Crashed::new("raft").await;
    crashed.set_tail(1, [(1, 900, add(2)), (2, 902, add(4))]);
    crashed.set_tail(2, [1, 2, 3].map(|distance| (distance, 901, add(8))));
    crashed.machines.change_each(1..=3, "paxos").await;
    crashed.machines.assert_serves("paxos", 1 + 2 + 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn merge_of_paxos_logs_takes_highest_ballots_up_to_first_hole() {
    for engine in ["multi-paxos", "paxos"] {
        let crashed = Crashed::new(engine).await;
        crashed.set_tail(1, [(1, 901, add(2)), (3, 900, add(4)), (5, 903, add(8))]);
        crashed.set_tail(2, [(1, 900, add(16)), (3, 902, add(32))]);
        crashed.set_tail(3, [(2, 900, add(64))]);
        crashed.machines.change_each(1..=3, "raft").await;
        crashed
            .machines
            .assert_serves("raft", 1 + 2 + 64 + 32)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn change_engine_during_change_of_voters_is_refused() {
    for engine in ENGINES {
        let crashed = Crashed::new(engine).await;
        let outgoing = if engine == "raft" { 1..4 } else { 1..1 };
        let members = Membership::new([1, 2].map(NodeId), outgoing.map(NodeId), []).unwrap();
        let body = members.encode();
        let proposal = ProposalId::default();
        let entry = Entry::new(EntryKind::Membership, 0, proposal, LogTime::ZERO, body);
        crashed.set_tail(2, [(1, 900, entry)]);
        let new = if engine == "raft" { "paxos" } else { "raft" };
        let expected = "a membership change is in progress";
        crashed
            .machines
            .assert_refused("1 2 3", new, expected)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repetition_that_replaces_an_entry_is_refused() {
    let crashed = Crashed::new("raft").await;
    let machines = &crashed.machines;
    crashed.set_tail(1, [(1, 900, add(2))]);
    copy_directory(&machines.path(2), &machines.path("outdated"));
    crashed.set_tail(2, [(1, 901, add(4))]);
    assert_eq!(machines.change("1 outdated 3", "paxos").await.0, 0);
    let expected = "an earlier run had other copies";
    machines.assert_refused("1 2 3", "paxos", expected).await;
}
