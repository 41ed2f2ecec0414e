//! Registers under random and scripted schedules: message loss, duplication and reordering, lost
//! disks, and crashes that lose pending writes. All responses must be linearizable.

mod acceptors;
mod admission;
mod cluster;
mod disks;
mod member;
mod proposers;
mod retries;

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Generation, NodeId, StoreId};
use quorate_paxos::register::{Answer, Body, Change, Message, RequestOutcome, State};

use self::cluster::{Operation, Packet, RegisterCluster};

fn any_change(cluster: &mut RegisterCluster, value: Bytes) -> Change {
    let version = cluster.roll(6);
    match cluster.roll(6) {
        0 | 1 => Change::Read,
        2 => Change::Init(value),
        3 => Change::Put(value),
        4 => Change::CompareAndSet { version, value },
        _ => Change::Delete,
    }
}

#[test]
#[ignore = "takes long"]
fn random_schedules_keep_registers_linearizable() {
    let mut completed = 0;
    let mut unknown = 0;
    let mut resolved = 0;
    let mut wiped = 0;
    for seed in 0..400 {
        let mut cluster = RegisterCluster::new([1, 3, 3, 5][seed as usize % 4], seed);
        let loss = [0, 30, 150][seed as usize / 4 % 3];
        for number in 0..1500_u128 {
            let node = cluster.roll(cluster.members.len() as u64) as usize;
            match cluster.roll(100) {
                0..60 if !cluster.packets.is_empty() => {
                    let at = cluster.roll(cluster.packets.len() as u64) as usize;
                    let repeat = cluster.roll(20) == 0;
                    let packet = cluster.packets[at].clone();
                    if !repeat {
                        cluster.packets.swap_remove(at);
                    }
                    if cluster.roll(1000) >= loss {
                        cluster.deliver(&packet);
                    }
                }
                0..80 => cluster.complete_write(node),
                80..90 => {
                    let millis = cluster.roll(40);
                    cluster.pass(node, Duration::from_millis(millis));
                }
                90..99 => {
                    let key = ["a", "b"][cluster.roll(2) as usize];
                    let change = any_change(&mut cluster, Bytes::from(number.to_string()));
                    cluster.submit(node, key, number + 1, change);
                }
                // Lose a disk only after the previous loss is repaired. With two lost disks, no
                // member may hold the value.
                _ if cluster.members.len() > 1
                    && cluster.roll(3) == 0
                    && cluster.can_all_vote() =>
                {
                    cluster.wipe(node);
                    wiped += 1;
                }
                _ => cluster.crash(node),
            }
        }
        cluster.run();
        // After an unknown outcome, the client retries the request under the same id.
        let lost: Vec<Operation> = cluster
            .history
            .iter()
            .filter(|operation| operation.change != Change::Read)
            .filter(|operation| {
                !matches!(
                    &operation.ended,
                    Some((_, RequestOutcome::Done(_) | RequestOutcome::NotDone))
                )
            })
            .cloned()
            .collect();
        unknown += lost.len();
        for operation in lost.iter().rev().take(4) {
            let key = if operation.key == "a" { "a" } else { "b" };
            let again = cluster.submit(
                operation.node,
                key,
                operation.change_id.0,
                operation.change.clone(),
            );
            cluster.run();
            let ended = cluster.history[again]
                .ended
                .as_ref()
                .map(|(_, outcome)| outcome);
            assert!(
                matches!(
                    ended,
                    Some(RequestOutcome::Done(_) | RequestOutcome::Forgotten)
                ),
                "{ended:?}"
            );
            resolved += usize::from(
                matches!(ended, Some(RequestOutcome::Done(response)) if response.changed),
            );
        }
        cluster.check();
        completed += cluster
            .history
            .iter()
            .filter(|operation| matches!(operation.ended, Some((_, RequestOutcome::Done(_)))))
            .count();
    }
    println!(
        "{completed} requests executed, {unknown} left in doubt, {resolved} of these resolved to a success, {wiped} disks lost"
    );
    assert!(
        completed > 1000 && unknown > 10 && resolved > 0 && wiped > 100,
        "the schedules covered too few cases"
    );
}

/// Lamport 2001: exactly one proposed value is chosen, and all responses contain that value.
#[test]
fn write_once_register_with_competing_writers_has_one_value() {
    for seed in 0..50 {
        let mut cluster = RegisterCluster::new(3, seed);
        let requests = [0, 1, 2].map(|node| {
            let value = Bytes::from(format!("of node {node}"));
            cluster.submit(node, "leader", node as u128 + 1, Change::Init(value))
        });
        cluster.run();
        let responses = requests.map(|request| cluster.response(request).clone());
        assert!(
            responses
                .iter()
                .all(|response| response.value == responses[0].value && response.version == 1)
        );
        assert_eq!(
            responses.iter().filter(|response| response.changed).count(),
            1
        );
    }
}

/// Returns three members, of which only node 1 has accepted a change to version 1.
fn partially_accepted() -> RegisterCluster {
    let mut cluster = RegisterCluster::new(3, 1);
    cluster.submit(0, "a", 1, Change::Put(Bytes::from_static(b"half")));
    cluster.run_until(|cluster| cluster.is_in_flight(|body| matches!(body, Body::Accept(_))));
    cluster.packets.clear();
    cluster
}

/// CASSANDRA-12126; scylladb #6299: only one member has accepted a state. Once a read has seen the
/// state, all later reads must see it.
#[test]
fn read_of_partially_accepted_state_finishes_write() {
    let mut cluster = partially_accepted();
    let unseen = cluster.submit(1, "a", 2, Change::Read);
    cluster.run_without(1);
    assert_eq!(
        cluster.response(unseen).version,
        0,
        "members 2 and 3 have not accepted the change"
    );
    // Now read at nodes 1 and 2. Node 1 holds the unfinished write.
    let seen = cluster.submit(1, "a", 3, Change::Read);
    cluster.run_without(3);
    let later = cluster.submit(2, "a", 4, Change::Read);
    cluster.run();
    assert_eq!(
        cluster.response(seen).version,
        cluster.response(later).version
    );
    cluster.check();
}

/// scylladb #6299: a compare-and-set that fails because of an unfinished write must finish that
/// write, whose proposer has crashed.
#[test]
fn failed_condition_on_partially_accepted_state_finishes_write() {
    let mut cluster = partially_accepted();
    cluster.crash(0);
    let change = Change::CompareAndSet {
        version: 0,
        value: Bytes::from_static(b"mine"),
    };
    let failed = cluster.submit(1, "a", 2, change.clone());
    cluster.run_without(3);
    let partial = Answer {
        changed: false,
        version: 1,
        value: Some(Bytes::from_static(b"half")),
    };
    assert_eq!(*cluster.response(failed), partial);
    // A later request, without node 1, gets the same response.
    let again = cluster.submit(2, "a", 3, change);
    let read = cluster.submit(2, "a", 4, Change::Read);
    cluster.run_without(1);
    assert_eq!(
        (cluster.response(again), cluster.response(read)),
        (&partial, &partial)
    );
    cluster.check();
}

/// The response was lost, and another client has written since. The retry gets the response of the
/// first attempt.
#[test]
fn retried_change_takes_effect_once() {
    let mut cluster = RegisterCluster::new(3, 1);
    let value = |text: &'static str| Bytes::from_static(text.as_bytes());
    let first = cluster.execute(
        0,
        "a",
        1,
        Change::CompareAndSet {
            version: 0,
            value: value("mine"),
        },
    );
    cluster.execute(1, "a", 2, Change::Put(value("theirs")));
    let again = cluster.execute(
        2,
        "a",
        1,
        Change::CompareAndSet {
            version: 0,
            value: value("mine"),
        },
    );
    assert_eq!((first.version, again.version, again.changed), (1, 1, true));
    assert_eq!(
        again.value,
        Some(value("theirs")),
        "the response has the current value"
    );
}

/// The journal is compacted when most of it is obsolete, and recovers the same state afterwards.
#[test]
fn journal_with_obsolete_entries_is_compacted() {
    let mut cluster = RegisterCluster::new(1, 1);
    for number in 0..6000_u128 {
        cluster.execute(
            0,
            "a",
            number + 1,
            Change::Put(Bytes::from(number.to_string())),
        );
    }
    cluster.complete_write(0);
    assert!(
        cluster.members[0].disk.len() < 5000,
        "{} records",
        cluster.members[0].disk.len()
    );
    cluster.crash(0);
    assert_eq!(cluster.execute(0, "a", 9999, Change::Read).version, 6000);
}

/// Compaction rewrites a bounded amount at a time, so no write waits long and no batch exceeds the
/// log's limit.
#[test]
fn journal_compaction_writes_bounded_batches() {
    let mut cluster = RegisterCluster::new(3, 1);
    let put = |cluster: &mut RegisterCluster, key: u64, version, value| {
        let ballot = Generation::new(version, NodeId(2));
        let mut state = State::default();
        (state.version, state.value) = (version, Some(value));
        let message = Message {
            key: key.to_string().into(),
            ballot,
            body: Body::Accept(state),
        };
        cluster.deliver(&Packet {
            from: NodeId(2),
            to: NodeId(1),
            message,
            store: StoreId(2),
        });
        let bytes = cluster.members[0]
            .pending
            .iter()
            .map(|(_, batch)| batch.entry_bytes())
            .max();
        cluster.complete_write(0);
        bytes.unwrap_or_default()
    };
    let long = Bytes::from(vec![7; 10_000]);
    for key in 0..500 {
        put(&mut cluster, key, 1, long.clone());
    }
    let longest = (2..6000)
        .map(|version| put(&mut cluster, 499, version, Bytes::new()))
        .max();
    assert!(
        (500_000..1_100_000).contains(&longest.expect("there were writes")),
        "{longest:?} bytes at once"
    );
    while !cluster.members[0].pending.is_empty() {
        cluster.complete_write(0);
    }
    assert!(
        cluster.members[0].disk.len() < 5500,
        "{} records",
        cluster.members[0].disk.len()
    );
    cluster.crash(0);
    for key in 0..500_u64 {
        let (_, accepted) = cluster.members[0]
            .core
            .cell(key.to_string().as_bytes())
            .expect("the key was written");
        let version = accepted.map(|accepted| accepted.state.version);
        assert_eq!(version, Some(if key == 499 { 5999 } else { 1 }));
    }
}

/// Runs until a proposer sends `Accept`, lets only node `to` accept it, and drops the responses.
fn accept_only_at(cluster: &mut RegisterCluster, to: u64) {
    cluster.run_until(|cluster| cluster.is_in_flight(|body| matches!(body, Body::Accept(_))));
    for packet in std::mem::take(&mut cluster.packets) {
        if packet.to.0 == to {
            cluster.deliver(&packet);
        }
    }
    (0..3).for_each(|node| cluster.complete_write(node));
    cluster.packets.clear();
}

/// A member's attempt is preempted, another member finishes the change, and more changes follow
/// than are recorded. The client still learns of its success, as long as its member has made no
/// other change. The change must not be applied twice.
#[test]
fn change_finished_by_other_member_is_recognised_by_proposer() {
    let mut cluster = RegisterCluster::new(3, 1);
    let value = Bytes::from_static(b"half");
    let partial = cluster.submit(0, "a", 1, Change::CompareAndSet { version: 0, value });
    accept_only_at(&mut cluster, 2);
    for number in 0..40 {
        let competing = cluster.submit(
            1,
            "a",
            100 + number,
            Change::Put(Bytes::from(number.to_string())),
        );
        while cluster.history[competing].ended.is_none() {
            cluster.run_round_without(1);
        }
    }
    assert!(
        cluster.history[partial].ended.is_none(),
        "the first request is still pending"
    );
    cluster.run();
    let response = cluster.response(partial);
    assert_eq!((response.changed, response.version), (true, 1));
    cluster.check();
}

/// After many later changes, the other members no longer know the outcome of a retried change, and
/// report that.
#[test]
fn late_retry_returns_forgotten() {
    let mut cluster = RegisterCluster::new(3, 1);
    let change = Change::CompareAndSet {
        version: 0,
        value: Bytes::from_static(b"first"),
    };
    cluster.execute(0, "a", 1, change.clone());
    for number in 0..40 {
        cluster.execute(
            number % 2,
            "a",
            100 + number as u128,
            Change::Put(Bytes::from_static(b"later")),
        );
    }
    let late = cluster.submit(2, "a", 1, change.clone());
    cluster.run();
    assert_eq!(
        cluster.history[late]
            .ended
            .as_ref()
            .map(|(_, outcome)| outcome),
        Some(&RequestOutcome::Forgotten)
    );
    let other = cluster.execute(2, "a", 2, change);
    assert!(!other.changed, "a first attempt has a definite outcome");
}

/// All members change one register continuously. A backoff that grows with each defeat would starve
/// all but one member with 5 ms writes. A packet takes 0.1 ms, and a write takes `hops` times as
/// long.
#[test]
fn competing_register_members_do_not_starve() {
    for (members, hops) in [(2, 3), (3, 3), (3, 50), (5, 50)] {
        let mut cluster = RegisterCluster::new(members, 1);
        let submit = |cluster: &mut RegisterCluster, node| {
            let number = cluster.history.len() as u128 + 1;
            cluster.submit(node, "a", number, Change::Put(Bytes::new()))
        };
        let mut current: Vec<usize> = (0..members)
            .map(|node| submit(&mut cluster, node))
            .collect();
        let mut successes = vec![0; members];
        for hop in 1..=20_000 {
            for packet in std::mem::take(&mut cluster.packets) {
                cluster.deliver(&packet);
            }
            for node in 0..members {
                if hop % hops == 0 {
                    cluster.complete_write(node);
                }
                cluster.pass(node, Duration::from_micros(100));
                if cluster.history[current[node]].ended.is_some() {
                    successes[node] += 1;
                    current[node] = submit(&mut cluster, node);
                }
            }
        }
        let fair = successes.iter().sum::<usize>() / members;
        assert!(
            fair > 0 && successes.iter().all(|count| *count >= fair / 4),
            "writes of {hops} hops: {successes:?}"
        );
    }
}

#[test]
fn retry_without_quorum_returns_unknown() {
    let mut cluster = RegisterCluster::new(3, 1);
    let change = Change::CompareAndSet {
        version: 0,
        value: Bytes::from_static(b"mine"),
    };
    let first = cluster.submit(0, "a", 1, change.clone());
    accept_only_at(&mut cluster, 2); // two of three members have accepted, so the change took effect, but the responses are lost
    let assert_times_out = |cluster: &mut RegisterCluster, operation: usize| {
        while cluster.history[operation].ended.is_none() {
            cluster.packets.clear();
            cluster.pass(0, Duration::from_millis(10));
            cluster.complete_write(0);
        }
        assert!(matches!(
            cluster.history[operation].ended,
            Some((_, RequestOutcome::Unknown))
        ));
    };
    assert_times_out(&mut cluster, first);
    let second = cluster.submit(0, "a", 1, change);
    assert_times_out(&mut cluster, second);
}
