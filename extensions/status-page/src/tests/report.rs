//! Tests of the JSON report for various statuses.

use quorate_consensus_api::{
    ConnectionState, Index, Membership, NodeId, PeerRefusalKind, Role, StoreId,
};
use quorate_node::{Removal, Status, StoreRefusal};
use serde_json::{Value, json};
use std::time::Duration;

use super::{connection, leader, leader_without_node_3, progress, stopped, without_leader};
use crate::problems::health_in;
use crate::report::Report;
use crate::respond::Readiness;
use crate::{Member, Problem, StatusPageConfig, problems};

fn to_json(status: &Status, readiness: Readiness, config: &StatusPageConfig) -> Value {
    serde_json::to_value(Report::new("orders".to_owned(), status, readiness, config)).unwrap()
}

fn ready_report(status: &Status) -> Value {
    to_json(
        status,
        Ok(Duration::from_micros(250)),
        &StatusPageConfig::default(),
    )
}

#[test]
fn report_has_documented_fields() {
    let member = |node: &str, role, connection, address| {
        json!({
            "node": node, "address": address, "role": role, "connection": connection, "matched_index": 184_220, "lag_entries": 0,
            "unacknowledged_bytes": if connection == "own" { Value::Null } else { 0.into() }, "needs_snapshot": false, "page": null,
            "responds": connection == "own", "version": null, "machine_version": null, "zone": null, "uptime_seconds": null,
            "data_bytes": null, "free_bytes": null,
        })
    };
    let report = ready_report(&leader());
    let expected = json!({
        "state": "healthy", "cluster": "orders", "cluster_id": null, "node": "1", "engine": "raft", "role": "leader", "leader": "1", "term": 7,
        "leader_placement": null,
        "ready": true, "read_latency_seconds": 0.00025, "last_index": 184_220, "commit_index": 184_220, "applied_index": 184_220,
        "snapshot_index": 100_000, "failures_tolerated": 1, "refresh_seconds": 1.0, "problems": [], "warnings": [],
        "warning_times_ms": [], "checked_at_ms": report["checked_at_ms"].as_u64().unwrap(),
        "members": [
            member("1", "leader", "own", None), member("2", "follower", "open", Some("10.0.0.2:7000")),
            member("3", "follower", "open", Some("10.0.0.3:7000")),
        ],
    });
    assert_eq!(report, expected);
    let readme = include_str!("../../README.md");
    let fields = [&report, &report["members"][0]].map(|object| object.as_object().unwrap().keys());
    let missing = fields
        .into_iter()
        .flatten()
        .find(|field| !readme.contains(&format!("`{field}`")));
    assert_eq!(missing, None, "the README lists every field");
}

#[test]
fn problems_include_remedies() {
    let report = ready_report(&leader_without_node_3());
    assert_eq!(
        (&report["state"], &report["failures_tolerated"]),
        (&json!("degraded"), &json!(0))
    );
    assert_eq!(report["members"][2]["lag_entries"], 184_220 - 171_004);
    let problem = &report["problems"][0];
    assert!(
        problem["text"]
            .as_str()
            .unwrap()
            .starts_with("Node 3 does not answer at 10.0.0.3:7000: ")
    );
    assert_eq!(problem["remedies"][1]["command"], "node.remove(3)");
    let config = StatusPageConfig::default().admin_command(Some("kv admin".to_owned()));
    let report = to_json(&leader_without_node_3(), Ok(Duration::ZERO), &config);
    assert_eq!(
        report["problems"][0]["remedies"][0]["command"],
        "kv admin address 3 HOST:PORT"
    );

    let refused_stores = vec![StoreRefusal {
        node: NodeId(2),
        known: StoreId(1),
        found: StoreId(2),
    }];
    let report = ready_report(&Status {
        refused_stores,
        ..leader()
    });
    assert_eq!(report["problems"][0]["kind"], "store_refused");
    assert_eq!(
        report["problems"][0]["remedies"][0]["command"],
        "node.remove(2)"
    );
    let slow = Status {
        applied: Index(leader().commit.0 - 30_000),
        ..leader()
    };
    assert!(
        ready_report(&slow)["problems"][0]["text"]
            .as_str()
            .unwrap()
            .contains("20000 entries behind")
    );
}

#[test]
fn unavailable_node_reports_reason_once() {
    let reason = without_leader().why_no_leader().unwrap();
    let report = to_json(&without_leader(), Err(reason), &StatusPageConfig::default());
    assert_eq!(
        (&report["state"], &report["failures_tolerated"]),
        (&json!("unavailable"), &Value::Null)
    );
    let problems = report["problems"].as_array().unwrap();
    assert!(
        problems[0]["text"]
            .as_str()
            .unwrap()
            .starts_with("A majority of the voters must run")
    );
    assert!(
        problems
            .iter()
            .all(|problem| problem["remedies"] == json!([])),
        "no member can be removed without a leader"
    );

    let report = to_json(
        &stopped(),
        Err("the node has stopped".to_owned()),
        &StatusPageConfig::default(),
    );
    assert_eq!(report["state"], "stopped");
    assert_eq!(report["problems"].as_array().unwrap().len(), 1);
}

#[test]
fn failures_tolerated_in_joint_consensus_counts_both_majorities() {
    let membership = Membership::new([1, 2, 3].map(NodeId), [1, 4, 5].map(NodeId), []).unwrap();
    let connections = [2, 3, 4]
        .map(|peer| connection(peer, ConnectionState::Open, None))
        .to_vec();
    let peers = [2, 3, 4].map(|peer| progress(peer, 184_220)).to_vec();
    let joint = Status {
        membership,
        connections,
        peers,
        ..leader()
    };
    assert_eq!(ready_report(&joint)["failures_tolerated"], 0);
    let members = Membership::of_voters([NodeId(1)]).unwrap();
    let alone = Status {
        membership: members,
        connections: Vec::new(),
        ..leader()
    };
    assert_eq!(ready_report(&alone)["failures_tolerated"], 0);
}

#[test]
fn leaderless_engine_reports_no_leader() {
    let status = Status {
        role: Role::Peer,
        peers: Vec::new(),
        ..leader()
    };
    let report = ready_report(&status);
    assert_eq!(
        (&report["leader"], &report["members"][1]["role"]),
        (&Value::Null, &json!("peer"))
    );
}

#[test]
fn member_that_refuses_a_duplicate_process_is_not_to_be_removed() {
    let commands = |kind| {
        let mut status = leader_without_node_3();
        status.connections[1].refusal.as_mut().unwrap().kind = kind;
        let problems = problems(&status, &Ok(Duration::ZERO), Some("quorate"));
        problems
            .into_iter()
            .flat_map(|problem| problem.remedies)
            .map(|remedy| remedy.command)
            .collect::<Vec<_>>()
    };
    assert!(commands(PeerRefusalKind::Unreachable).contains(&"quorate remove 3".to_owned()));
    assert_eq!(commands(PeerRefusalKind::SameNode), [""; 0]);
}

#[test]
fn member_without_address_in_status_has_address_of_health_check() {
    let status = leader();
    let address = Some("10.0.0.1:7000".to_owned());
    let mut health = health_in(&status);
    health.members[0].address.clone_from(&address);
    assert_eq!(
        Member::with_health(NodeId(1), &status, &health).address,
        address
    );
}

#[test]
fn problems_of_partitions_name_no_remedy_of_single_group() {
    let refusal = |node, known| StoreRefusal {
        node: NodeId(node),
        known: StoreId(known),
        found: StoreId(9),
    };
    let removed = Some(Removal {
        at: Index(7),
        told_by: None,
    });
    for (status, wanted) in [
        (
            leader_without_node_3(),
            "quorate partitions replace-host 3 NEW-ID HOST:PORT",
        ),
        (without_leader(), "quorate partitions recover --lost 2,3"),
        (
            Status {
                refused_stores: vec![refusal(3, 8)],
                ..leader()
            },
            "add it again automatically",
        ),
        (
            Status {
                refused_stores: vec![refusal(4, 0)],
                ..leader()
            },
            "quorate partitions add-host 4 HOST:PORT",
        ),
        (
            Status {
                removed,
                ..without_leader()
            },
            "empty its data directory",
        ),
    ] {
        let problems = Problem::all_of_partitions(&health_in(&status), &Ok(Duration::ZERO));
        let json = serde_json::to_string(&problems).unwrap();
        assert!(json.contains(wanted), "{json}");
        for refused in [
            "remove node",
            "node.remove",
            "correct its address",
            "quorate recover",
            "learner",
            "on a member",
        ] {
            assert!(!json.contains(refused), "{json}");
        }
    }
}

#[test]
fn host_with_rolled_back_disk_is_replaced() {
    let mut health = health_in(&Status {
        refused_stores: vec![StoreRefusal {
            node: NodeId(3),
            known: StoreId(8),
            found: StoreId(9),
        }],
        ..leader()
    });
    for problem in &mut health.problems {
        problem.cause = "The disk of node 3 was rolled back.".to_owned();
        problem.remedy = "Remove node 3.".to_owned();
    }
    let problems = Problem::all_of_partitions(&health, &Ok(Duration::ZERO));
    let json = serde_json::to_string(&problems).unwrap();
    assert!(json.contains("quorate partitions replace-host 3"), "{json}");
    assert!(!json.contains("automatically"), "{json}");
}
