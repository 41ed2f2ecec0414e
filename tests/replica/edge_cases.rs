//! Edge cases of ordering and timing between two of a cluster's three replicas.

use std::time::Duration;

use bytes::Bytes;
use quorate::engine::{Engine, Op, Time};
use quorate::machine::{Index, LogTime};
use quorate::runtime::Role;
use quorate::storage::DiskSpace;
use quorate::{Error, NodeId};
use quorate_node::low_level::ApplyWork;

use crate::replica::stepped::{mark, member};
use crate::replica::trio::{FOLLOWER, LEADER, Trio};

/// The frame kind of the leader's response to a follower's read.
const READ_RESPONSE: u8 = 5;
const FORWARD: u8 = 2;

/// The node stopped after it stored a snapshot from the leader, and before its log recorded the
/// snapshot.
pub(crate) fn snapshot_newer_than_log_is_installed_at_start<E: Engine>() {
    let replica = member::<E>(2, 3, Some(mark(100)), Time::ZERO);
    assert_eq!(
        (replica.applied_index(), replica.standing().commit),
        (Index(100), Index(100))
    );
}

/// The state machine was restored from a newer snapshot than the engine knows, and reports that
/// first.
pub(crate) fn applied_index_ahead_of_engine_is_tolerated<E: Engine>() {
    let mut pair = Trio::<E>::pair();
    pair.members[LEADER].applied(Index(200));
    pair.advance(Duration::from_millis(200));
    assert!(pair.members[LEADER].stopped().is_none());
}

/// The leader's response to a read is delayed. The follower restarts, and sends another read with
/// the same ID.
pub(crate) fn response_to_earlier_incarnation_confirms_no_read<E: Engine>() {
    let mut pair = Trio::<E>::pair();
    pair.members[FOLLOWER].read(pair.now, 7);
    let before = pair.members[LEADER].standing().commit;
    let late = pair.hold_back(|pair| pair.run(8), NodeId(2), READ_RESPONSE);
    let late = late
        .into_iter()
        .next()
        .expect("the leader answers the read");

    pair.start(2, pair.disk(2).clone());
    pair.run(4);
    pair.propose(1, 1);
    pair.advance(Duration::from_millis(200));
    let commit = pair.members[LEADER].standing().commit;
    pair.members[FOLLOWER].applied(before);
    pair.reads.clear();
    pair.members[FOLLOWER].read(pair.now, 8);
    let current_response = pair.hold_back(|pair| pair.run(8), NodeId(2), READ_RESPONSE);
    pair.arrive(1, 2, late);
    pair.run(1);
    assert!(
        pair.reads.is_empty(),
        "answered, though {commit} was committed before it was asked"
    );
    current_response
        .into_iter()
        .for_each(|frame| pair.arrive(1, 2, frame));
    let committed = pair.members[FOLLOWER].standing().commit;
    pair.members[FOLLOWER].applied(committed);
    pair.run(8);
    assert_eq!(pair.reads, [8], "the response to the new read confirms it");
}

/// A command is encoded once: the log write refers to the buffer of the received frame.
pub(crate) fn received_entries_are_written_without_copy<E: Engine>() {
    const ENGINE_MESSAGE: u8 = 1;
    let mut pair = Trio::<E>::pair();
    pair.members[LEADER].propose(pair.now, Bytes::from(vec![7; 1 << 10]), 1);
    // Without a leader, a prepare phase precedes the entries.
    let entries = (0..4).find_map(|_| {
        let frames = pair.hold_back(|pair| pair.run(1), NodeId(2), ENGINE_MESSAGE);
        let (entries, others): (Vec<_>, Vec<_>) =
            frames.into_iter().partition(|frame| !frame.body.is_empty());
        others
            .into_iter()
            .for_each(|frame| pair.arrive(1, 2, frame));
        entries.into_iter().next()
    });
    let frame = entries.expect("entries are on their way");
    let frame_body = frame.body.clone();
    pair.members[FOLLOWER].receive(pair.now, NodeId(1), frame);
    pair.members[FOLLOWER].advance(pair.now, LogTime::ZERO);
    let (_, batch) = pair.members[FOLLOWER]
        .outputs()
        .write
        .take()
        .expect("the entries are written");
    let bodies: Vec<_> = batch
        .ops()
        .iter()
        .filter_map(|op| {
            if let Op::Put(entry) = op {
                Some(&entry.body)
            } else {
                None
            }
        })
        .collect();
    assert!(bodies.iter().any(|body| body.len() > 1 << 10));
    for body in bodies {
        assert!(
            frame_body.as_ptr_range().contains(&body.as_ptr()),
            "a copy of {} bytes was made",
            body.len()
        );
    }
}

/// A leader that has stepped down in its own term refuses forwarded commands, while its follower
/// still considers it the leader.
pub(crate) fn refused_proposal_is_retried_with_backoff<E: Engine>() {
    let mut pair = Trio::<E>::pair();
    pair.drop_incoming(1);
    while pair.members[LEADER].standing().role == Role::Leader {
        pair.advance(Duration::from_millis(20));
    }
    pair.connect(&[1, 2]);
    assert_eq!(
        pair.members[FOLLOWER].standing().leader,
        Some(NodeId(1)),
        "the follower does not know yet"
    );
    pair.propose(2, 1);
    let forwards = pair.with_copies(FORWARD, 1, |pair| pair.run(200));
    assert!(
        (1..=2).contains(&forwards),
        "forwarded {forwards} times at one moment"
    );
}

/// The read index is known, but the state machine never reaches it.
pub(crate) fn read_with_hung_state_machine_times_out<E: Engine>() {
    let mut pair = Trio::<E>::pair();
    pair.write(1);
    pair.members[LEADER].read(pair.now, 9);
    pair.run(8);
    assert!(pair.reads.is_empty(), "nothing was applied");
    for _ in 0..60 {
        pair.advance(Duration::from_millis(100));
    }
    assert!(
        matches!(pair.failed_reads[..], [(9, Error::Lagging { .. })]),
        "{:?}",
        pair.failed_reads
    );
}

/// The proposal reaches the replica after its deadline.
pub(crate) fn expired_proposal_is_not_appended<E: Engine>() {
    let mut pair = Trio::<E>::pair();
    let proposed_at = pair.now;
    let before = pair.members[LEADER].standing().last;
    pair.advance(Duration::from_secs(6));
    pair.members[LEADER].propose(proposed_at, Bytes::from_static(b"w"), 1);
    pair.run(8);
    assert!(
        matches!(pair.failed[..], [(1, Error::NoLeader { .. })]),
        "{:?}",
        pair.failed
    );
    assert_eq!(pair.members[LEADER].standing().last, before);
}

/// Durable entries are evicted from memory even if they are not applied yet. They are loaded from
/// disk later.
pub(crate) fn hung_state_machine_keeps_memory_within_budgets<E: Engine>() {
    let mut pair = Trio::<E>::pair();
    for ticket in 0..100 {
        pair.members[LEADER].propose(pair.now, Bytes::from(vec![7; 1 << 20]), ticket);
        pair.run(8);
    }
    let queued = |work: &&ApplyWork<u8>| matches!(work, ApplyWork::Entry { .. });
    let queued = pair.applying.iter().filter(queued).count();
    assert!(
        (1..=18).contains(&queued),
        "{queued} entries of 1 MiB wait for the state machine, which may have 16 MiB"
    );
    assert!(
        pair.members[LEADER].cached_bytes() <= 65 << 20,
        "{} bytes are cached",
        pair.members[LEADER].cached_bytes()
    );
    assert!(pair.members[LEADER].standing().commit >= Index(100));
    assert_eq!(pair.members[LEADER].applied_index(), Index(0));
    assert!(pair.now > Time::ZERO);
}

/// A full disk is reported before a write fails, so commands that are not in the log yet are
/// refused without effect, on any node. The test drops the leadership transfer request.
pub(crate) fn leader_with_full_disk_refuses_all_proposals<E: Engine>() {
    const ENGINE_MESSAGE: u8 = 1;
    let mut pair = Trio::<E>::pair();
    pair.write(1);
    let before = pair.members[LEADER].standing().last;
    pair.members[LEADER].set_room(DiskSpace::Low);
    pair.propose(1, 2);
    pair.propose(2, 3);
    pair.hold_back(|pair| pair.run(8), NodeId(2), ENGINE_MESSAGE);
    assert_eq!(
        pair.failed,
        [(2, Error::StorageFull), (3, Error::StorageFull)]
    );
    assert!(!Error::StorageFull.may_have_happened());
    assert_eq!(
        pair.members[LEADER].standing().last,
        before,
        "nothing new is in the log"
    );
    assert!(pair.members[LEADER].stopped().is_none());
    pair.members[LEADER].set_room(DiskSpace::Enough);
    // The leader proposes nothing until the leadership transfer times out.
    pair.advance(Duration::from_secs(2));
    let resumed = pair.members[LEADER].standing().last;
    pair.propose(2, 4);
    pair.run(8);
    assert_eq!(
        (pair.failed.len(), pair.members[LEADER].standing().last),
        (2, resumed.next())
    );
    assert!(
        pair.members[LEADER]
            .warnings()
            .iter()
            .any(|note| note.contains("has room again"))
    );
}

/// A member with free space becomes leader, and appends its own pending proposal.
pub(crate) fn leader_with_full_disk_transfers_leadership<E: Engine>() {
    let mut pair = Trio::<E>::pair();
    pair.write(1);
    let before = pair.members[FOLLOWER].standing().last;
    pair.members[LEADER].set_room(DiskSpace::Low);
    pair.propose(1, 2);
    // The follower learns of the transfer before it can forward its proposal.
    pair.round();
    pair.propose(2, 3);
    pair.run(20);
    assert_eq!(pair.failed, [(2, Error::StorageFull)]);
    assert_eq!(pair.members[FOLLOWER].standing().role, Role::Leader);
    assert_eq!(pair.members[LEADER].standing().leader, Some(NodeId(2)));
    // The no-op of the new term, and the proposal.
    assert_eq!(pair.members[FOLLOWER].standing().last, before.next().next());
}

/// While the leader defers the commit notice, the commit index goes with the next entry. Afterwards
/// it goes in its own message.
pub(crate) fn deferred_commit_index_is_piggybacked_or_flushed<E: Engine>() {
    let mut pair = Trio::<E>::pair();
    let commits = |pair: &Trio<E>| {
        (
            pair.members[LEADER].standing().commit,
            pair.members[FOLLOWER].standing().commit,
        )
    };
    pair.run(8);
    let (before, follower_commit) = commits(&pair);
    assert_eq!(before, follower_commit);

    pair.members[LEADER].defer_commit_notice(true);
    for count in 1..=3 {
        pair.write(count);
        let entry = Index(before.0 + u64::from(count));
        assert_eq!(commits(&pair), (entry, entry.prev()));
        assert!(pair.members[LEADER].has_unsent_commit());
    }
    pair.members[LEADER].defer_commit_notice(false);
    pair.run(1);
    assert_eq!(commits(&pair), (Index(before.0 + 3), Index(before.0 + 3)));
    assert!(!pair.members[LEADER].has_unsent_commit());
}
