//! Membership changes and large entries on leaderless Paxos, where they differ from those of an
//! engine with a leader.

use std::time::Duration;

use bytes::Bytes;
use quorate::admin::Membership;
use quorate::engine::{Engine, Entry, EntryKind};
use quorate::machine::Index;
use quorate::storage::DiskSpace;
use quorate::transport::Frame;
use quorate::{Error, NodeId, Paxos};
use quorate_node::AdminRequest;

use crate::replica::trio::{HANDSHAKE, STEP, Trio};

const SECOND: Duration = Duration::from_secs(1);
/// The kind of the frame that announces a large entry in transit.
const IN_TRANSIT: u8 = 28;

fn add(node: u64) -> AdminRequest {
    AdminRequest::AddLearner {
        node: NodeId(node),
        address: String::new(),
    }
}

/// Reports to node 1 that node 3, which does not run, supports level 2 of quorate.
fn report_level(pair: &mut Trio<Paxos>) {
    let store = pair.disk(1).id.0.to_le_bytes(); // the members of a pair have equal store IDs
    let version = [&b"version of node:"[..], &[2, 2], &[0; 15]].concat();
    let head = [&[HANDSHAKE][..], &store, &version].concat().into();
    let body = Bytes::from([2, 0, 0, 2].map(u32::to_le_bytes).concat());
    pair.arrive(3, 1, Frame { head, body });
    pair.advance(STEP);
}

#[test]
fn change_before_all_members_are_upgraded_names_the_member() {
    let mut pair = Trio::<Paxos>::pair();
    let assert_refused = |pair: &mut Trio<Paxos>, remedy: &str| {
        pair.ask(1, add(4));
        pair.advance(STEP);
        let outcome = pair.last_administered();
        let has_remedy =
            matches!(outcome, Some(Err(Error::Refused { reason })) if reason.contains(remedy));
        assert!(has_remedy, "{outcome:?}");
        let mut entries = pair.disk(1).entries(Index(u64::MAX));
        assert!(entries.all(|entry| entry.kind != EntryKind::Membership));
    };
    pair.advance(5 * SECOND);
    assert_refused(&mut pair, "node 3 has not reported which version");
    report_level(&mut pair);
    pair.execute(1, add(4));
}

#[test]
fn dead_member_is_removed_after_restart_of_the_others() {
    let (mut trio, _) = Trio::<Paxos>::with_leader();
    trio.connect(&[2, 3]);
    for id in [2, 3] {
        trio.start(id, trio.disk(id).clone());
    }
    trio.execute(3, AdminRequest::Remove { node: NodeId(1) });
}

#[test]
fn concurrent_requests_on_all_members_all_take_effect() {
    let (mut trio, _) = Trio::<Paxos>::with_leader();
    (1..=3).for_each(|id| trio.ask(id, add(10 + id)));
    trio.advance(3 * SECOND);
    assert_eq!(trio.administered, [(0, Ok(())), (0, Ok(())), (0, Ok(()))]);
    let members = trio.replica(2).engine().membership();
    assert_eq!(members.learners(), [11, 12, 13].map(NodeId));
}

#[test]
fn change_on_member_without_quorum_fails_without_effect() {
    let (mut trio, _) = Trio::<Paxos>::with_leader();
    trio.connect(&[1, 3]);
    trio.ask(2, add(4));
    trio.advance(10 * SECOND);
    assert!(matches!(trio.last_administered(), Some(Err(_))));
    trio.connect(&[1, 2, 3]);
    trio.advance(10 * SECOND);
    assert!(!trio.replica(2).engine().membership().contains(NodeId(4)));
}

#[test]
fn first_voter_with_full_disk_leaves_readmission_to_the_next() {
    let (mut trio, _) = Trio::<Paxos>::with_leader();
    trio.start_fourth(false);
    trio.execute(1, add(4));
    trio.replica_mut(1).set_room(DiskSpace::Exhausted);
    trio.start_fourth(true);
    let store = trio.replica(4).identity().store;
    trio.advance_until(|trio| {
        trio.replica(2).engine().membership().store(NodeId(4)) == Some(store)
    });
    assert_eq!(trio.replica(1).coordinator(), Some(NodeId(2)));
}

#[test]
fn removal_that_no_member_knows_is_not_reported() {
    let (mut trio, _) = Trio::<Paxos>::with_leader();
    trio.execute(1, AdminRequest::Remove { node: NodeId(3) });
    let is_member = |trio: &Trio<Paxos>, id| {
        let members = trio.replica(id).engine().membership();
        members.contains(NodeId(1))
    };
    trio.force(1, AdminRequest::Remove { node: NodeId(1) });
    // The link fails after node 2 has accepted the change, and before it is told of the outcome.
    trio.round_until(Duration::ZERO, |trio| {
        trio.disk(2).entries(Index(u64::MAX)).any(removes_node_1)
    });
    trio.drop_incoming(2);
    trio.advance(10 * SECOND);
    assert_eq!([1, 2].map(|id| is_member(&trio, id)), [false, true]);
    assert_eq!(trio.replica(1).removal(), None);
    trio.connect(&[1, 2]);
    trio.advance_until(|trio| trio.replica(1).removal().is_some());
    assert!(!is_member(&trio, 2));
}

fn removes_node_1(entry: &Entry) -> bool {
    entry.kind == EntryKind::Membership
        && Membership::decode(&entry.body).is_ok_and(|members| !members.contains(NodeId(1)))
}

#[test]
fn transfer_that_no_quorum_needs_is_announced_only_to_its_receiver() {
    let mut trio = Trio::<Paxos>::new(0);
    trio.decide(1, 1);
    trio.advance(SECOND);
    trio.drop_incoming(3);
    trio.propose_long(1, 300 << 10);
    trio.advance(2 * SECOND);
    let [to_quorum, to_receiver] = [2, 3].map(|to| {
        let frames = trio.hold_back(|trio| trio.advance(STEP * 10), NodeId(to), IN_TRANSIT);
        let head = &frames.last().expect("an announcement").head;
        u64::from_le_bytes(*head.last_chunk().unwrap())
    });
    assert_eq!(to_quorum, 0);
    assert!(to_receiver > 0);
}
