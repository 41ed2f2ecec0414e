//! Members that lose their disks: no acknowledged change is lost, and the members recover their
//! state from the other members.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Generation, Message as _, NodeId, StoreId, Time};
use quorate_paxos::register::{Body, Change, Message, RequestOutcome, State};

use super::cluster::{Packet, RegisterCluster};
use super::member::Member;
use super::partially_accepted;

/// Nodes 1 and 2 hold a value, and node 2 loses its disk. Node 2 and node 3, which was partitioned,
/// now form a majority without the value. They must neither serve a read nor write another value.
#[test]
fn majority_with_wiped_member_does_not_lose_value() {
    let mut cluster = RegisterCluster::new(3, 1);
    let value = Bytes::from_static(b"kept");
    let write = cluster.submit(0, "a", 1, Change::Put(value.clone()));
    cluster.run_without(3);
    assert_eq!(cluster.response(write).version, 1);
    cluster.wipe(1);
    let read = cluster.submit(2, "a", 2, Change::Read);
    let put = cluster.submit(1, "a", 3, Change::Init(Bytes::from_static(b"another")));
    cluster.run_without(1);
    assert_eq!(
        (&cluster.history[read].ended, &cluster.history[put].ended),
        (&None, &None)
    );
    cluster.run();
    assert_eq!(cluster.response(read).value, Some(value));
    cluster.check();
}

/// If a majority could bootstrap without the third member, that would be indistinguishable from a
/// lost disk plus an offline member.
#[test]
fn request_before_bootstrap_waits_for_all_members() {
    let mut cluster = RegisterCluster::not_bootstrapped(3, 1);
    let early = cluster.submit(0, "a", 1, Change::Put(Bytes::from_static(b"early")));
    cluster.run_without(3);
    assert_eq!(cluster.history[early].ended, None);
    let reason = cluster.members[0]
        .core
        .non_voting_reason()
        .expect("node 3 is missing");
    assert!(
        reason.ends_with("node 3 has not answered; start it"),
        "{reason}"
    );
    cluster.wipe(1);
    cluster.run();
    assert_eq!(cluster.response(early).version, 1);
}

/// The other members accept only a member's newest disk. The process on the older disk reports why
/// it is ignored.
#[test]
fn member_on_replaced_disk_reports_reason() {
    let mut cluster = RegisterCluster::new(3, 1);
    cluster.execute(0, "a", 1, Change::Put(Bytes::from_static(b"old")));
    (0..3).for_each(|node| cluster.complete_write(node));
    let old = (
        cluster.members[1].disk.clone(),
        cluster.members[1].summary.clone(),
    );
    cluster.wipe(1);
    cluster.run_until(RegisterCluster::can_all_vote);
    let warnings = cluster
        .members
        .iter_mut()
        .flat_map(|member| member.core.take_warnings())
        .collect::<Vec<_>>();
    assert!(
        warnings
            .iter()
            .any(|warning| warning.starts_with("node 2 has lost its disk")),
        "{warnings:?}"
    );
    let newer = cluster.submit(1, "a", 2, Change::Put(Bytes::from_static(b"new")));
    cluster.run_without(3);
    assert_eq!(cluster.response(newer).version, 2);

    let member = &mut cluster.members[1];
    (member.disk, member.summary) = old;
    member.store = StoreId(2);
    cluster.crash(1);
    let read = cluster.submit(1, "a", 3, Change::Read);
    let other = cluster.submit(2, "a", 4, Change::Read);
    cluster.run();
    assert!(
        cluster.history[read]
            .ended
            .as_ref()
            .is_some_and(|(_, outcome)| *outcome == RequestOutcome::NotDone)
    );
    assert_eq!(cluster.response(other).version, 2);
    let reason = cluster.members[1]
        .core
        .non_voting_reason()
        .expect("the disk was replaced");
    assert!(reason.contains("its messages are rejected"), "{reason}");
}

/// Node 2 got a new disk, and accepted a value together with node 1. Then node 1 loses its disk,
/// and node 2's old disk responds to the rejoin without knowing that it was replaced.
#[test]
fn state_transfer_from_replaced_disk_is_not_accepted() {
    let mut cluster = RegisterCluster::new(3, 1);
    let disk_of = |member: &Member| (member.disk.clone(), member.summary.clone(), member.store);
    let old = disk_of(&cluster.members[1]);
    cluster.wipe(1);
    cluster.run_until(RegisterCluster::can_all_vote);
    let write = cluster.submit(0, "a", 1, Change::Put(Bytes::from_static(b"kept")));
    cluster.run_without(3);
    assert_eq!(cluster.response(write).version, 1);

    let new = disk_of(&cluster.members[1]);
    let restart_on_disk = |cluster: &mut RegisterCluster, disk| {
        let member = &mut cluster.members[1];
        (member.disk, member.summary, member.store) = disk;
        cluster.crash(1);
    };
    restart_on_disk(&mut cluster, old);
    cluster.wipe(0);
    cluster.run_without(0);
    assert!(
        cluster.members[0].core.non_voting_reason().is_some(),
        "nodes 2 and 3 disagree on the disk of node 2"
    );
    restart_on_disk(&mut cluster, new);
    assert_eq!(cluster.execute(0, "a", 2, Change::Read).version, 1);
}

/// Two processes run under one node id, each with an empty disk. The other members accept only one
/// process as the replacement.
#[test]
fn two_disks_claiming_one_node_admit_only_one() {
    let mut cluster = RegisterCluster::new(3, 1);
    let mut submit = |store, number| {
        let ballot = Generation::new(number, NodeId(2));
        let message = Message {
            key: Bytes::new(),
            ballot,
            body: Body::Return,
        };
        cluster.packets.clear();
        cluster.deliver(&Packet {
            from: NodeId(2),
            to: NodeId(1),
            message,
            store: StoreId(store),
        });
        cluster.complete_write(0);
        cluster
            .packets
            .last()
            .map(|packet| packet.message.body.clone())
            .expect("a response is sent")
    };
    let supply = |store| {
        let keepers = vec![(NodeId(1), StoreId(1)), (NodeId(3), StoreId(3))];
        Body::Supply {
            asked: StoreId(store),
            keepers,
            cells: Vec::new(),
        }
    };
    assert_eq!(submit(70, 1), supply(70));
    assert_eq!(
        submit(80, 1),
        Body::KnownBy {
            asked: StoreId(80),
            known: StoreId(70)
        }
    );
    assert_eq!(submit(80, 2), supply(80));
    assert_eq!(
        submit(70, 1),
        Body::KnownBy {
            asked: StoreId(70),
            known: StoreId(80)
        },
        "the first disk learns that it was replaced"
    );
}

/// Nodes 1 and 2 have accepted a change. Node 3, which has not seen the change, has promised node 4
/// a higher ballot. Then node 3 loses its disk and receives the change by state transfer, so the
/// change looks chosen and is read. Node 4 must therefore not continue as if no value had been
/// accepted.
#[test]
fn member_recording_new_disk_restarts_attempts() {
    let mut cluster = RegisterCluster::new(5, 1);
    let among =
        |ids: &'static [u64]| move |from, to, _: &Body| ids.contains(&from) && ids.contains(&to);
    cluster.submit(0, "a", 1, Change::Put(Bytes::from_static(b"half")));
    cluster.run_where(among(&[1, 2, 5]), |cluster| {
        cluster.is_in_flight(|body| matches!(body, Body::Accept(_)))
    });
    cluster.packets.retain(|packet| packet.to.0 == 2);
    let accept = cluster.packets.remove(0);
    cluster.deliver(&accept);
    (0..5).for_each(|node| cluster.complete_write(node));
    cluster.packets.clear();

    let competing = cluster.submit(3, "a", 2, Change::Put(Bytes::from_static(b"rival")));
    cluster.run_where(among(&[3, 4]), |cluster| {
        cluster.is_in_flight(|body| matches!(body, Body::Promise(_)))
    });
    let promise = cluster.packets.remove(0);
    cluster.deliver(&promise);
    cluster.wipe(2);
    let is_admission_message = |body: &Body| {
        use Body::{Introduce, KnownBy, New, Return, Supply};
        matches!(
            body,
            Introduce | New { .. } | KnownBy { .. } | Return | Supply { .. }
        )
    };
    cluster.run_where(
        |_, _, body| is_admission_message(body),
        RegisterCluster::can_all_vote,
    );

    let read = cluster.submit(1, "a", 3, Change::Read);
    cluster.run_where(among(&[1, 2, 3]), |cluster| {
        cluster.history[read].ended.is_some()
    });
    assert_eq!(cluster.response(read).version, 1);
    cluster.run_where(among(&[3, 4, 5]), |cluster| {
        cluster.history[competing].ended.is_some()
    });
    assert_eq!(
        cluster.response(competing).version,
        2,
        "the change that was read is not lost"
    );
    cluster.run();
    cluster.check();
}

/// Node 2 proposes a value that no other member accepts, and crashes. Node 3, which had promised
/// that ballot, loses its disk. The state that node 3 restores looks chosen, and is read. So either
/// that state includes node 2's proposal, or the proposal must never be accepted.
#[test]
fn proposed_state_survives_crash_of_proposer() {
    let mut cluster = partially_accepted();
    cluster.crash(0);
    cluster.submit(1, "a", 2, Change::Put(Bytes::from_static(b"rival")));
    let is_accept = |body: &Body| matches!(body, Body::Accept(_));
    while !cluster.is_in_flight(is_accept) {
        (0..3).for_each(|node| cluster.complete_write(node));
        if !cluster.is_in_flight(is_accept) {
            let packets = std::mem::take(&mut cluster.packets);
            let without_node_1 = packets
                .iter()
                .filter(|packet| packet.from != NodeId(1) && packet.to != NodeId(1));
            without_node_1.for_each(|packet| cluster.deliver(packet));
        }
    }
    let late = std::mem::take(&mut cluster.packets);
    cluster.crash(1);
    cluster.wipe(2);
    cluster.run_until(RegisterCluster::can_all_vote);
    cluster.submit(0, "a", 3, Change::Read);
    cluster.run_without(2);
    late.iter().for_each(|packet| cluster.deliver(packet));
    cluster.submit(2, "a", 4, Change::Read);
    cluster.run();
    cluster.check();
}

/// A state transfer of many small registers is split into messages that every transport accepts.
#[test]
#[ignore = "takes long"]
fn state_transfer_is_sent_in_bounded_messages() {
    let mut cluster = RegisterCluster::new(3, 1);
    for number in 0..9000_u64 {
        let cell = Message {
            key: Bytes::from(format!("{number}")),
            ballot: Generation::new(1, NodeId(2)),
            body: Body::Accept(State::default()),
        };
        cluster.deliver(&Packet {
            from: NodeId(2),
            to: NodeId(1),
            message: cell,
            store: StoreId(2),
        });
    }
    cluster.wipe(2);
    let mut longest = 0;
    while !cluster.can_all_vote() {
        for packet in std::mem::take(&mut cluster.packets) {
            let mut bytes = BytesMut::new();
            packet.message.encode(&mut bytes);
            longest = longest.max(bytes.len());
            cluster.deliver(&packet);
        }
        for node in 0..3 {
            cluster.complete_write(node);
            cluster.pass(node, Duration::from_millis(1));
        }
    }
    assert!(
        (100_000..300_000).contains(&longest),
        "{longest} bytes in one message"
    );
    assert!((0..9000).all(|number: u64| {
        cluster.members[2]
            .core
            .cell(number.to_string().as_bytes())
            .is_some()
    }));
}

/// Node 3 loses its disk during the bootstrap, and a response from the old disk arrives late. No
/// member is excluded.
#[test]
fn disk_lost_during_bootstrap_excludes_no_member() {
    for late_to in [1, 2] {
        let mut cluster = RegisterCluster::not_bootstrapped(3, 1);
        let is_bootstrap_response = |from: u64, to, body: &Body| {
            (from, to) == (3, late_to) && matches!(body, Body::New { .. } | Body::KnownBy { .. })
        };
        let find = |cluster: &RegisterCluster| {
            cluster
                .packets
                .iter()
                .find(|packet| {
                    is_bootstrap_response(packet.from.0, packet.to.0, &packet.message.body)
                })
                .cloned()
        };
        cluster.run_until(|cluster| find(cluster).is_some());
        let late = find(&cluster).expect("the response is in flight");
        cluster.packets.clear();
        cluster.wipe(2);
        let has_waited = |cluster: &RegisterCluster| {
            cluster.members[2].now > Time::ZERO + Duration::from_millis(250)
        };
        cluster.run_where(
            |from, to, body| !is_bootstrap_response(from, to, body),
            has_waited,
        );
        cluster.deliver(&late);
        cluster.run_until(RegisterCluster::can_all_vote);
        cluster.execute(0, "a", 1, Change::Put(Bytes::from_static(b"x")));
        let read = cluster.execute(2, "a", 2, Change::Read);
        assert_eq!(
            (read.version, cluster.members[2].core.non_voting_reason()),
            (1, None)
        );
    }
}
