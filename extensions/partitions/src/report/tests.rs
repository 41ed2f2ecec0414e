//! Tests of the report for responses that a simulation of one program does not produce.

use quorate_consensus_api::{Generation, GroupId, Index, NodeId, Payload, Prng};

use super::assemble::assemble;
use super::sample::{Page, ReplicaSample};
use super::{GroupHealth, HostState, ReplicaRole, Report};
use crate::map::Map;
use crate::map::change::Change;
use crate::map::layout::{Layout, Scheme};
use crate::statistics::Requests;

fn sample(group: GroupId, role: ReplicaRole, round: u64, leader: u64) -> ReplicaSample {
    ReplicaSample {
        group,
        role,
        generation: Generation {
            round,
            node: NodeId(leader),
        },
        leader: Some(NodeId(leader)),
        commit: Index(9),
        applied: Index(9),
        voters: [1, 2, 3].map(NodeId).to_vec(),
        unsynced: Vec::new(),
        problem: None,
        requests: Requests::default(),
        bytes: Some(70),
        stuck_locks: 2,
        impediments: Vec::new(),
    }
}

/// Returns a host with a replica of the only partition.
#[allow(clippy::unnecessary_wraps, reason = "the other responses are errors")]
fn up(role: ReplicaRole, round: u64, leader: u64) -> Result<Page, HostState> {
    Ok(Page {
        replicas: vec![sample(Map::FIRST_GROUP, role, round, leader)],
        ..Page::default()
    })
}

fn report(responses: [Result<Page, HostState>; 3]) -> Report {
    let mut map = Map::default();
    let hosts = [1, 2, 3].map(NodeId);
    let group = Map::FIRST_GROUP;
    let layout = Layout {
        scheme: Scheme::Range(Vec::new()),
        hosts: hosts.to_vec(),
        copies: 3,
    };
    for change in [
        Change::Started(Some(layout)),
        Change::Bootstrapped(group),
        Change::Opened(group),
    ] {
        map.apply(change).unwrap();
    }
    assemble(NodeId(1), &map, &hosts.into_iter().zip(responses).collect())
}

#[test]
fn health_and_leader_follow_from_responses() {
    use ReplicaRole::{Down, Follower, Leader, Learner};
    let old = || Err(HostState::NoStatistics);
    let dead = || Err(HostState::Unreachable);
    let cases = [
        (
            [up(Leader, 1, 1), up(Follower, 2, 3), up(Leader, 2, 3)],
            GroupHealth::Healthy,
            Some(3),
        ),
        (
            [up(Follower, 1, 2), old(), old()],
            GroupHealth::Unknown,
            Some(2),
        ),
        (
            [up(Follower, 1, 2), old(), dead()],
            GroupHealth::UnderReplicated,
            Some(2),
        ),
        (
            [up(Leader, 1, 1), up(Follower, 1, 1), up(Learner, 0, 1)],
            GroupHealth::UnderReplicated,
            Some(1),
        ),
        (
            [up(Leader, 1, 1), up(Follower, 1, 1), Ok(Page::default())],
            GroupHealth::UnderReplicated,
            Some(1),
        ),
        (
            [up(Follower, 1, 2), up(Down, 1, 2), up(Follower, 1, 2)],
            GroupHealth::NoLeader,
            None,
        ),
        (
            [up(Leader, 1, 1), up(Down, 1, 1), dead()],
            GroupHealth::NoQuorum,
            None,
        ),
        (
            [Ok(Page::default()), dead(), dead()],
            GroupHealth::NoQuorum,
            None,
        ),
    ];
    for (responses, health, leader) in cases {
        let group = report(responses).partitions.remove(0).group;
        assert_eq!(
            (group.health, group.leader),
            (health, leader.map(NodeId)),
            "{group}"
        );
    }
}

#[test]
fn report_prints_and_encodes() {
    let report = report([
        up(ReplicaRole::Leader, 1, 1),
        up(ReplicaRole::Follower, 1, 1),
        Err(HostState::Unreachable),
    ]);
    let shown = r#"map of epoch 3: group 0, no quorum (1 down, 2 down, 3 unknown)
host 1: up, 1 replicas, 1 leaders, 70 bytes
host 2: up, 1 replicas, 0 leaders, 70 bytes
host 3: unreachable, 1 replicas, 0 leaders, 70 bytes
""..: group 1000000, under-replicated (1 leader, 2 follower, 3 unknown), 70 bytes, 0.0 writes/s, 0.0 reads/s, 2 stuck locks"#;
    assert_eq!(report.to_string(), shown);
    assert_eq!(
        Report::decode(report.clone().into_bytes().unwrap()),
        Ok(report)
    );
}

#[test]
fn page_above_frame_limit_leaves_replicas_to_next_page() {
    let replicas = (0..100)
        .map(|group| sample(GroupId(group), ReplicaRole::Leader, 1, 1))
        .collect();
    let mut page = Page {
        replicas,
        ..Page::default()
    };
    page.shrink_to(usize::MAX);
    assert_eq!((page.replicas.len(), page.next), (100, None));
    page.shrink_to(600);
    assert_eq!((page.replicas.len(), page.next), (25, Some(GroupId(25))));
    page.shrink_to(0);
    assert_eq!((page.replicas.len(), page.next), (1, Some(GroupId(1))));
}

#[test]
fn damaged_page_is_rejected_or_gives_a_report() {
    let bytes = up(ReplicaRole::Leader, 1, 1).unwrap().into_bytes().unwrap();
    let mut prng = Prng(1);
    let decoded = (0..2000).filter_map(|_| {
        let mut damaged = bytes.to_vec();
        (0..=prng.below(3))
            .for_each(|_| damaged[prng.below(bytes.len() as u64) as usize] = prng.roll() as u8);
        Page::decode(damaged.into()).ok()
    });
    let reports = decoded.map(|page| {
        report([
            Ok(page),
            up(ReplicaRole::Follower, 1, 1),
            Err(HostState::Unreachable),
        ])
    });
    let texts: Vec<String> = reports.map(|report| report.to_string()).collect();
    assert!(texts.len() > 100 && !texts.concat().contains("NaN"));
}
