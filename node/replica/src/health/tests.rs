//! Tests of the thresholds and the encoding of the health model. The tests of the program `quorate`
//! cause each problem in a cluster.

use std::time::Duration;

use proptest::prelude::*;
use quorate_consensus_api::health::{
    CertificateValidity, Condition, DiskUsage, Findings, ProblemKind, Severity,
};
use quorate_consensus_api::{
    ClusterId, ConnectionState, Index, LogTime, NodeId, PeerProgress, Role, Time,
};

use crate::config::NodeConfig;
use crate::health::local::{SlowSyncs, add_findings};
use crate::health::survey::{KnownPeers, RunningCheck};
use crate::health::{Contact, Health, MemberReport, Problem};
use crate::status::Status;

const DAY_MS: u64 = 86_400_000;
const NOW: LogTime = LogTime(1000 * DAY_MS);

/// Returns the status of `node` in a cluster of three connected members that node 1 leads.
fn status(node: u64) -> Status {
    let mut status = crate::status::tests::status(ConnectionState::Open);
    status
        .connections
        .iter_mut()
        .for_each(|connection| connection.calls = true);
    status
        .connections
        .iter_mut()
        .filter(|it| it.peer.0 == node)
        .for_each(|it| it.peer = NodeId(1));
    let role = if node == 1 {
        Role::Leader
    } else {
        Role::Follower
    };
    let index = Index(9);
    Status {
        node: NodeId(node),
        role,
        leader: Some(NodeId(1)),
        last: index,
        commit: index,
        applied: index,
        ..status
    }
}

fn progress(peer: u64, matched: u64) -> PeerProgress {
    PeerProgress {
        peer: NodeId(peer),
        matched: Index(matched),
        next: Index(10),
        inflight_bytes: 0,
        needs_snapshot: false,
    }
}

fn report_with(find: impl FnOnce(&mut Findings)) -> MemberReport {
    let mut report = MemberReport::from_status(&status(1), NOW);
    let mut findings = Findings::default();
    find(&mut findings);
    add_findings(&mut report, findings, &NodeConfig::default());
    report
}

#[test]
fn certificate_is_reported_in_last_30_days_or_last_quarter() {
    let severity = |age_hours: u64, lifetime_hours: u64| {
        let not_before = LogTime(NOW.0 - age_hours * 3_600_000);
        let not_after = LogTime(not_before.0 + lifetime_hours * 3_600_000);
        let certificate = CertificateValidity {
            name: "the certificate".to_owned(),
            not_before,
            not_after,
        };
        report_with(|findings| findings.certificates.push(certificate))
            .problems
            .first()
            .map(|it| it.severity)
    };
    let warning = Some(Severity::Warning);
    let error = Some(Severity::Error);
    assert_eq!(
        [334, 336, 366].map(|days| severity(days * 24, 365 * 24)),
        [None, warning, error]
    );
    assert_eq!(
        [17, 19, 25].map(|hours| severity(hours, 24)),
        [None, warning, error]
    );
}

#[test]
fn cluster_wide_condition_names_no_member() {
    let condition = Condition::error(
        ProblemKind::PartitionUnavailable,
        "1 partition has no leader",
        "",
    );
    let problem = report_with(|findings| findings.conditions.push(condition))
        .problems
        .remove(0);
    assert_eq!(
        (problem.node, problem.cause.as_str()),
        (None, "1 partition has no leader.")
    );
}

#[test]
fn disk_is_low_below_data_size_plus_minimum_and_one_fifth() {
    let is_low = |[data_bytes, free_bytes, capacity_bytes]: [u64; 3]| {
        let disk = DiskUsage {
            data_bytes: data_bytes << 20,
            free_bytes: free_bytes << 20,
            capacity_bytes: capacity_bytes << 20,
        };
        report_with(|findings| findings.disk = Some(disk))
            .problem(ProblemKind::DiskLow)
            .is_some()
    };
    assert_eq!(
        [
            [0, 2047, 100_000],
            [0, 2048, 100_000],
            [5000, 7000, 100_000]
        ]
        .map(is_low),
        [true, false, true]
    );
    assert_eq!([[0, 199, 1000], [0, 200, 1000]].map(is_low), [true, false]);
}

#[test]
fn slow_syncs_count_in_a_row_and_expire() {
    let config = NodeConfig::default();
    let mut syncs = SlowSyncs::default();
    let slow = Duration::from_millis(600);
    let is_slow = |syncs: &SlowSyncs, seconds| {
        syncs
            .condition(
                Time::ZERO + Duration::from_secs(seconds),
                Duration::ZERO,
                &config,
            )
            .is_some()
    };
    syncs.record(Time::ZERO, slow, &config);
    assert!(
        !is_slow(&syncs, 0),
        "a single slow sync may be a pause of the process"
    );
    syncs.record(Time::ZERO, slow, &config);
    assert!(is_slow(&syncs, 9) && !is_slow(&syncs, 10));
    syncs.record(Time::ZERO, Duration::from_millis(1), &config);
    assert!(!is_slow(&syncs, 0));
}

#[test]
fn member_without_reports_is_healthy_only_if_leader_knows_its_progress() {
    let tolerated =
        |status: &Status| Health::from_status(status, Index(9), NOW).failures_tolerated();
    assert_eq!(tolerated(&status(2)), None);
    assert_eq!(
        tolerated(&Status {
            peers: vec![progress(2, 9), progress(3, 8)],
            ..status(1)
        }),
        Some(0)
    );
    assert_eq!(
        tolerated(&Status {
            peers: vec![progress(2, 9), progress(3, 9)],
            ..status(1)
        }),
        Some(1)
    );
    let merged =
        Health::merge([1, 2, 3].map(|node| Health::from_status(&status(node), Index(9), NOW)))
            .unwrap();
    assert_eq!(
        (merged.failures_tolerated(), merged.problems),
        (Some(1), Vec::new())
    );
}

#[test]
fn member_with_refused_disk_is_not_healthy() {
    // The leader has the progress of node 3's former disk.
    let leader = Status {
        peers: vec![progress(2, 9), progress(3, 9)],
        ..status(1)
    };
    for kind in [ProblemKind::StoreRefused, ProblemKind::ClusterMismatch] {
        let mut health = Health::from_status(&leader, Index(9), NOW);
        assert_eq!(health.healthy_voters(), [1, 2, 3].map(NodeId));
        let Contact::Reported(own) = &mut health.members[0].contact else {
            panic!("the leader has no report");
        };
        let refusal = Condition::warning(kind, "the disk is refused", "");
        own.problems
            .push(Problem::new(Some(NodeId(3)), refusal, NOW));
        assert_eq!(health.healthy_voters(), [1, 2].map(NodeId), "{kind:?}");
    }
}

#[test]
fn merge_reports_other_cluster_only_for_two_cluster_ids() {
    for (first, is_mismatch) in [(None, false), (Some(ClusterId([1; 16])), true)] {
        let mut checks = [1, 2].map(|node| Health::from_status(&status(node), Index(9), NOW));
        checks[0].cluster_id = first;
        checks[1].cluster_id = Some(ClusterId([2; 16]));
        let problems = Health::merge(checks).unwrap().problems;
        let is_reported = problems
            .iter()
            .any(|it| it.kind == ProblemKind::ClusterMismatch);
        assert_eq!(is_reported, is_mismatch);
    }
}

#[test]
fn survey_target_is_commit_index_of_first_reports() {
    let report = |node, commit| {
        MemberReport::from_status(
            &Status {
                commit: Index(commit),
                applied: Index(commit),
                ..status(node)
            },
            NOW,
        )
    };
    let mut check = RunningCheck::new(1, Time::ZERO);
    for (node, commit) in [(1, 9), (2, 12), (3, 12), (2, 50), (3, 50)] {
        check.record(report(node, commit), Time::ZERO, NOW);
    }
    let health = check.finish(&status(1), &KnownPeers::new(), Duration::MAX, NOW);
    assert_eq!(
        health
            .members
            .iter()
            .map(|member| member.lag_entries)
            .collect::<Vec<_>>(),
        [3, 0, 0]
    );
    check.record(report(1, 12), Time::ZERO, NOW);
    assert!(
        !check.waits_for(NodeId(1), &status(1)),
        "later commits do not move the target"
    );
}

#[test]
fn lag_of_empty_member_in_restored_cluster_names_no_number() {
    const RESTORED: u64 = 1_800_000_000_000_000;
    let mut check = RunningCheck::new(1, Time::ZERO);
    for (node, commit, applied) in [(1, RESTORED, RESTORED), (2, 0, 0), (3, RESTORED, 0)] {
        let status = Status {
            commit: Index(commit),
            applied: Index(applied),
            ..status(node)
        };
        check.record(MemberReport::from_status(&status, NOW), Time::ZERO, NOW);
    }
    let health = check.finish(&status(1), &KnownPeers::new(), Duration::MAX, NOW);
    let causes: Vec<&str> = health.problems.iter().map(|it| &*it.cause).collect();
    assert_eq!(
        causes,
        [
            "The state machine of node 3 has applied no entry.",
            "Node 2 lacks all of the committed entries."
        ]
    );
}

#[test]
fn report_with_oversized_findings_fits_into_smallest_frame() {
    let text = "ü".repeat(10_000);
    let report = report_with(|findings| {
        for number in 0..100 {
            findings
                .conditions
                .push(Condition::warning(ProblemKind::Other, &text, &text).subject(&text));
            findings.certificates.push(CertificateValidity {
                name: text.clone(),
                not_before: NOW,
                not_after: LogTime(number),
            });
        }
    });
    assert!(
        report.encode().len() < 48 << 10,
        "{}",
        report.encode().len()
    );
}

/// Members of different releases exchange these bytes, so a change of the encoding must only append
/// fields.
#[test]
fn report_encoding_is_stable_and_ignores_appended_fields() {
    let report = report_with(|findings| {
        findings
            .conditions
            .push(Condition::error(ProblemKind::DiskFull, "a", "b"));
        findings.disk = Some(DiskUsage {
            data_bytes: 1,
            free_bytes: 2,
            capacity_bytes: 3,
        });
        findings.certificates.push(CertificateValidity {
            name: "c".to_owned(),
            not_before: LogTime(4),
            not_after: LogTime(u64::MAX),
        });
    });
    let mut bytes = report.encode();
    let (fields, upgrade) = bytes.split_at(86);
    assert_eq!(crc32c::crc32c(fields), 3_485_870_762);
    assert_eq!(upgrade, [0]);
    assert_eq!(MemberReport::decode(fields).unwrap().0, report);
    bytes.push(7);
    assert_eq!(MemberReport::decode(&bytes).unwrap().0, report);
}

proptest! {
    #[test]
    fn corrupt_health_check_never_panics(changes: Vec<(prop::sample::Index, u8)>) {
        let valid = Health::merge([1, 2].map(|node| Health::from_status(&status(node), Index(10), NOW))).unwrap();
        let mut bytes = valid.encode();
        for (position, byte) in changes.into_iter().take(3) {
            *position.get_mut(&mut bytes) = byte;
        }
        if let Ok(health) = Health::decode(&bytes) {
            let _ = (health.gauges(), health.can_stop(NodeId(1)), Health::merge([health, valid]));
        }
    }
}
