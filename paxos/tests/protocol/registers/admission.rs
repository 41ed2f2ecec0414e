//! The steps by which the disk of node 1 gets its vote: the bootstrap, and the rejoin.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{NodeId, StoreId};
use quorate_paxos::register::{Accepted, Body, Cell, Change, State, Timeouts};

use super::cluster::RegisterCluster;
use super::member::Member;
use crate::logs::ballot;

/// The first disk of node 1.
const FIRST: StoreId = StoreId(1);
/// The disk of node 1 after a wipe.
const SECOND: StoreId = StoreId(101);

/// Returns the reason why node 1 cannot vote, which is empty if the node can vote.
fn reason(cluster: &RegisterCluster) -> String {
    cluster.members[0]
        .core
        .non_voting_reason()
        .unwrap_or_default()
}

#[track_caller]
fn assert_reason(cluster: &RegisterCluster, part: &str) {
    let reason = reason(cluster);
    assert!(reason.contains(part), "{reason:?}");
}

/// Returns three members, of which node 1 has begun rejoin 1. Its requests are lost.
fn rejoining() -> RegisterCluster {
    let mut cluster = RegisterCluster::new(3, 1);
    cluster.wipe(0);
    cluster.inject(
        2,
        "",
        ballot(0, 2),
        Body::KnownBy {
            asked: SECOND,
            known: FIRST,
        },
    );
    cluster.flush();
    cluster
}

/// Returns the end of a state transfer to disk `asked`, from a member that has recorded this disk
/// for node 2.
fn transfer_end(asked: StoreId, disk_of_node_2: u128) -> Body {
    let keepers = vec![
        (NodeId(2), StoreId(disk_of_node_2)),
        (NodeId(3), StoreId(3)),
    ];
    Body::Supply {
        asked,
        keepers,
        cells: Vec::new(),
    }
}

#[test]
fn disk_without_id_votes_at_once() {
    let member = Member::new(0, 3, StoreId::default(), Timeouts::default(), 1);
    assert_eq!(member.core.non_voting_reason(), None);
}

#[test]
fn silent_members_are_asked_once_per_interval() {
    let mut cluster = RegisterCluster::not_bootstrapped(3, 1);
    let half = Timeouts::default().retry_after / 2;
    for requests in [2, 0, 2, 0] {
        let member = &mut cluster.members[0];
        member.core.tick(member.now, &mut member.effects);
        assert_eq!(member.execute_effects().len(), requests);
        member.now = member.now + half;
    }
}

#[test]
fn silent_members_cause_one_warning_after_the_timeout() {
    let mut cluster = RegisterCluster::not_bootstrapped(3, 1);
    for warnings in [0, 1, 0] {
        cluster.pass(0, Timeouts::default().deadline / 2);
        assert_eq!(cluster.members[0].core.take_warnings().len(), warnings);
    }
}

#[test]
fn rejected_disk_causes_one_warning() {
    let mut cluster = RegisterCluster::new(3, 1);
    cluster.members[1].store = StoreId(22);
    for warnings in [1, 0] {
        cluster.inject(2, "a", ballot(1, 2), Body::Prepare);
        assert_eq!(cluster.members[0].core.take_warnings().len(), warnings);
    }
}

#[test]
fn response_to_other_disk_of_the_node_is_ignored() {
    let mut cluster = RegisterCluster::not_bootstrapped(3, 1);
    let asked = StoreId(77);
    for response in [
        Body::New { asked },
        Body::KnownBy {
            asked,
            known: asked,
        },
    ] {
        cluster.inject(2, "", ballot(0, 2), response);
        assert_reason(&cluster, "node 2, 3 has not answered");
    }
    let mut cluster = rejoining();
    cluster.inject(2, "", ballot(1, 1), transfer_end(asked, 2));
    assert_reason(&cluster, "node 2, 3 has not;");
}

#[test]
fn bootstrap_discards_response_only_if_its_disk_was_replaced() {
    let mut cluster = RegisterCluster::not_bootstrapped(3, 1);
    cluster.inject(2, "", ballot(0, 2), Body::New { asked: FIRST });
    cluster.inject(2, "", ballot(0, 2), Body::Introduce);
    assert_reason(&cluster, "node 3 has not answered");
    cluster.wipe(1);
    cluster.inject(2, "", ballot(0, 2), Body::Introduce);
    assert_reason(&cluster, "node 2, 3 has not answered");
}

#[test]
fn bootstrap_after_crash_keeps_the_recorded_disks() {
    let mut cluster = RegisterCluster::not_bootstrapped(3, 1);
    for from in [2, 3] {
        cluster.inject(from, "", ballot(0, from), Body::New { asked: FIRST });
    }
    cluster.flush();
    cluster.crash(0);
    cluster.inject(2, "", ballot(0, 2), Body::Introduce);
    let known = StoreId(2);
    assert_eq!(
        cluster.flush()[0].body,
        Body::KnownBy {
            asked: known,
            known
        }
    );
    assert_reason(&cluster, "not bootstrapped");
}

/// The other members may have recorded the new disk, so a bootstrap would succeed without state.
#[test]
fn rejoin_after_crash_continues() {
    let mut cluster = rejoining();
    cluster.crash(0);
    assert_reason(&cluster, "has a new disk");
}

#[test]
fn rejoin_restarts_only_for_newer_rejoin_or_rival_disk() {
    for (number, known, restarts_as) in [
        (0, SECOND, None),
        (0, FIRST, None),
        (1, SECOND, None),
        (1, FIRST, Some(2)),
        (2, SECOND, Some(3)),
    ] {
        let mut cluster = rejoining();
        cluster.inject(
            2,
            "",
            ballot(number, 2),
            Body::KnownBy {
                asked: SECOND,
                known,
            },
        );
        let request = cluster.flush().pop();
        assert_eq!(
            request.map(|it| it.ballot.round),
            restarts_as,
            "{number} {known}"
        );
    }
}

#[test]
fn member_is_not_replaced_by_outdated_report_or_own_disk() {
    let mut cluster = rejoining();
    cluster.run_until(RegisterCluster::can_all_vote);
    for (number, known) in [(0, FIRST), (1, SECOND)] {
        cluster.inject(
            2,
            "",
            ballot(number, 2),
            Body::KnownBy {
                asked: SECOND,
                known,
            },
        );
        assert_eq!(reason(&cluster), "");
    }
}

#[test]
fn transfer_out_of_order_is_ignored() {
    let mut cluster = rejoining();
    cluster.inject(2, "z", ballot(1, 1), transfer_end(SECOND, 2));
    assert_reason(&cluster, "node 2, 3 has not;");
}

#[test]
fn transfers_that_disagree_on_a_disk_are_both_discarded() {
    let mut cluster = rejoining();
    cluster.inject(2, "", ballot(1, 1), transfer_end(SECOND, 2));
    assert_reason(&cluster, "node 3 has not;");
    cluster.inject(3, "", ballot(1, 1), transfer_end(SECOND, 22));
    assert_reason(&cluster, "node 2, 3 has not;");
}

#[test]
fn rejoin_persists_the_newest_state_in_either_order() {
    let cell = |round| Cell {
        promised: ballot(round, 2),
        accepted: Some(Accepted {
            ballot: ballot(round, 2),
            state: State::default(),
        }),
    };
    for rounds in [[1, 2], [2, 1]] {
        let mut cluster = rejoining();
        for (from, round) in (2..).zip(rounds) {
            let cells = vec![("a".into(), cell(round))];
            let supply = Body::Supply {
                asked: SECOND,
                keepers: Vec::new(),
                cells,
            };
            cluster.inject(from, "", ballot(1, 1), supply);
        }
        cluster.flush();
        cluster.crash(0);
        let newest = cell(2);
        assert_eq!(
            cluster.members[0].core.cell(b"a"),
            Some((newest.promised, newest.accepted.as_ref()))
        );
    }
}

#[test]
fn large_registers_are_transferred_in_parts_without_pauses() {
    let keys = ["a", "b", "c"];
    let mut cluster = RegisterCluster::new(3, 1);
    for (id, key) in (1..).zip(keys) {
        cluster.execute(1, key, id, Change::Put(Bytes::from(vec![7; 150_000])));
    }
    cluster.wipe(0);
    for _ in 0..30 {
        cluster.run_round(|_, _, _| true, |_| Duration::ZERO);
        let is_whole =
            |body: &Body| matches!(body, Body::Supply { cells, .. } if cells.len() == keys.len());
        assert!(!cluster.is_in_flight(is_whole));
        if reason(&cluster).is_empty() {
            break;
        }
    }
    assert_eq!(reason(&cluster), "");
    let core = &cluster.members[0].core;
    assert!(keys.iter().all(|key| core.cell(key.as_bytes()).is_some()));
}
