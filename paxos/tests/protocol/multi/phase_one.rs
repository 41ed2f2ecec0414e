//! Phase 1: a new leader recovers the proposals of earlier leaders.

use bytes::Bytes;
use quorate_consensus_api::{Engine, Entry, EntryKind, FlowLimits, Generation, Index, Role};
use quorate_paxos::{Body, MultiPaxosConfig};

use crate::multi::{
    ACCEPT, Cluster, ClusterExt, Packet, ballot, is_accept, is_prepare, is_promise, log_of, timing,
    value, voters, windowed,
};

/// Returns three voters with a phase 1 quorum of `promises`, and the entries that were placed in
/// their logs as (node, slot, ballot).
fn with_accepted_values(promises: usize, logs: &[(u64, u64, Generation)]) -> (Cluster, Vec<Entry>) {
    let options = MultiPaxosConfig::default().phase_1_quorum(Some(promises));
    let mut cluster = Cluster::with_options(voters(1..=3), options, 1);
    let entries: Vec<Entry> = logs
        .iter()
        .map(|(_, slot, ballot)| cluster.placed(*slot, *ballot))
        .collect();
    for id in 1..=3 {
        let held = logs
            .iter()
            .zip(&entries)
            .filter(|((node, ..), _)| *node == id);
        let held: Vec<Entry> = held.map(|(_, entry)| entry.clone()).collect();
        cluster.add(id, log_of(&held));
    }
    (cluster, entries)
}

/// frankenpaxos' CASPaxos leader takes the value of the *lowest* round, under a comment that says
/// the largest.
#[test]
fn value_of_higher_ballot_is_adopted_in_either_report_order() {
    for order in [[2, 3], [3, 2]] {
        let (mut cluster, entries) =
            with_accepted_values(3, &[(2, 1, ballot(3, 2)), (3, 1, ballot(5, 3))]);
        cluster.begin_ballot(1);
        for _ in 0..3 {
            for id in order {
                cluster.deliver_only(|packet| packet.to == id);
                cluster.complete_writes(id);
                cluster.deliver_only(|packet| packet.from == id && packet.to == 1);
            }
        }
        cluster.settle();
        assert_eq!(cluster.held(1, 1).map(value), Some(value(&entries[1])));
        assert_eq!(cluster.shape(1), "Cn");
    }
}

/// OCons PR #21 merged whole logs. The ballot in each slot counts, not which log is longer or
/// newer.
#[test]
fn values_are_adopted_per_slot_not_per_log() {
    let mut logs = vec![(2, 9, ballot(2, 2))];
    logs.extend((5..=8).map(|slot| (3, slot, ballot(4, 3))));
    logs.extend((5..=6).map(|slot| (2, slot, ballot(2, 2))));
    let (mut cluster, entries) = with_accepted_values(3, &logs);
    cluster.elect(1);
    for (slot, entry) in [(9, 0), (5, 1), (6, 2), (7, 3), (8, 4)] {
        assert_eq!(
            cluster.held(1, slot).map(value),
            Some(value(&entries[entry])),
            "slot {slot}"
        );
    }
    assert_eq!(
        (cluster.shape(1).as_str(), cluster.commit(1)),
        ("nnnnCCCCCn", 10)
    );
}

/// paxi has `TODO nil gap?` here: its log would stall for ever at the hole.
#[test]
fn hole_from_lost_accept_is_filled_with_noop() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write(1);
    // Slot 3 reaches no acceptor; slot 4 reaches all.
    cluster.propose(1);
    cluster.take(is_accept);
    cluster.propose(1);
    cluster.deliver_only(is_accept);
    cluster.complete_writes(2);
    cluster.complete_writes(3);
    cluster.drop_all();
    assert_eq!(cluster.shape(2), "nC.C");
    cluster.crash(1);
    cluster.elect_without(2, &[1]);
    cluster.settle_without(&[1]);
    assert_eq!((cluster.shape(2).as_str(), cluster.commit(2)), ("nCnCn", 5));
    // The old leader returns with its value in slot 3, which was not chosen.
    cluster.restart(1);
    cluster.run(timing().heartbeat * 4);
    assert_eq!((cluster.shape(1).as_str(), cluster.commit(1)), ("nCnCn", 5));
}

/// paxi's acceptor omits committed and compacted slots from its report, and a new leader then
/// overwrites them.
#[test]
fn compacted_slots_are_reported_as_chosen_not_empty() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write_without(1, 4, &[3]);
    cluster.snapshot(2, 0);
    cluster.complete_writes(2);
    assert_eq!((cluster.commit(2), cluster.shape(3).as_str()), (5, "n"));
    cluster.crash(1);
    cluster.campaign(3);
    cluster.settle_without(&[1]);
    assert_eq!(
        cluster.shape(3),
        "n....n",
        "node 3 proposes nothing in the chosen slots; its first no-op follows them"
    );
    assert_eq!(cluster.commit(3), 1);
    assert_eq!(cluster.member(3).snapshots_needed, [0_u64; 0]);
    assert!(cluster.member(2).snapshots_needed.contains(&3));
    cluster.carry_snapshot(2, 3);
    cluster.settle_without(&[1]);
    assert_eq!((cluster.role(3), cluster.commit(3)), (Role::Leader, 6));
}

/// frankenpaxos: `nextSlot = maxSlot + 1` restarts at 0 if no slot is open and the whole log is
/// compacted.
#[test]
fn first_free_slot_after_compaction_is_above_commit_index() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write_many(1, 9);
    cluster.run(timing().heartbeat * 2);
    for id in 1..=3 {
        cluster.snapshot(id, 0);
    }
    cluster.settle();
    assert_eq!(cluster.engine(2).accepted_at(Index(10)), None);
    cluster.elect(2);
    cluster.write(2);
    assert_eq!((cluster.last(2), cluster.commit(2)), (12, 12));
}

/// Values to recover lie beyond the window. While the window slides, no client gets a slot that
/// phase 1 has not covered.
#[test]
fn client_proposals_wait_for_recovery_beyond_window() {
    let mut cluster = windowed(3, 2);
    let entries = [2, 5, 6, 9].map(|slot| cluster.placed(slot, ballot(1, 2)));
    cluster.add(2, log_of(&entries));
    cluster.campaign(1);
    let mut rounds = 0;
    while cluster.role(1) != Role::Leader {
        assert!(
            cluster.last(1) <= cluster.commit(1) + 2,
            "no more than the window is open"
        );
        cluster.deliver_round_where(|packet| packet.to != 3);
        cluster.propose(1); // rejected until recovery is complete
        rounds += 1;
        assert!(rounds < 100, "node 1 never becomes leader");
    }
    cluster.settle();
    cluster.write(1);
    assert_eq!(cluster.shape(1), "nCnnCCnnCnCC");
    for entry in &entries {
        assert_eq!(
            cluster.held(1, entry.index.0).map(value),
            Some(value(entry))
        );
    }
}

/// Duplicate promises count once, and promises for another ballot do not count.
#[test]
fn duplicate_and_stale_promises_do_not_count() {
    let mut cluster = Cluster::new(5);
    let first = cluster.begin_ballot(1);
    cluster.deliver_only(|packet| is_prepare(packet) && packet.to == 2);
    cluster.drop_all();
    cluster.complete_writes(2);
    let promise = cluster.take(is_promise).remove(0);
    for _ in 0..5 {
        cluster.deliver(&promise);
    }
    assert_eq!((cluster.role(1), cluster.last(1)), (Role::Candidate, 0));
    cluster.inject(4, 1, ballot(first.round, 4), promise.message.body, &[]);
    cluster.inject(5, 1, ballot(0, 1), promise.message.body, &[]);
    assert_eq!(
        (cluster.role(1), cluster.last(1)),
        (Role::Candidate, 0),
        "promises for other ballots do not count"
    );
}

/// The new leader's own log counts and is read like the log of any other voter.
#[test]
fn value_held_only_by_new_leader_is_adopted() {
    for slow in [false, true] {
        let (mut cluster, entries) = with_accepted_values(2, &[(1, 2, ballot(1, 2))]);
        if slow {
            cluster.slow_readers.insert(1);
        }
        cluster.campaign(1);
        cluster.settle_without(&[3]);
        for _ in 0..4 {
            cluster.load(1);
            cluster.slow_readers.clear();
            cluster.settle_without(&[3]);
        }
        assert_eq!(cluster.shape(1), "nCn");
        assert_eq!(cluster.held(1, 2).map(value), Some(value(&entries[0])));
    }
}

/// restate #2478 sent the whole open log in one message. Here a report is requested frame by frame,
/// and the leader buffers no more than the limit.
#[test]
fn long_report_is_sent_in_bounded_frames() {
    let mut cluster = Cluster::new(3);
    let entries: Vec<Entry> = (1..=100)
        .map(|slot| cluster.placed(slot, ballot(1, 2)))
        .collect();
    cluster.limits = FlowLimits {
        inflight_frames_max: 2,
        inflight_bytes_max: 1000,
        frame_bytes_max: 300,
    };
    for id in 1..=3 {
        let held: &[Entry] = if id == 2 { &entries } else { &[] };
        cluster.add(id, log_of(held));
    }
    cluster.campaign(1);
    let mut reports = 0;
    for _ in 0..400 {
        reports += cluster
            .packets
            .iter()
            .filter(|packet| is_promise(packet) && packet.to == 1)
            .count();
        let bytes = |packet: &Packet| packet.entries.iter().map(Entry::record_len).sum::<usize>();
        assert!(cluster.packets.iter().all(|packet| bytes(packet) <= 300));
        cluster.deliver_round_where(|packet| packet.to != 3);
        cluster.pass(std::time::Duration::from_millis(1));
    }
    assert!(reports > 30, "{reports} frames");
    assert_eq!((cluster.role(1), cluster.commit(1)), (Role::Leader, 101));
    assert!(
        (1..=100)
            .all(|slot| cluster.held(1, slot).map(|entry| entry.kind) == Some(EntryKind::Commands))
    );
}

/// A report part whose entries do not match its header was read before the log changed. The leader
/// ignores it and asks again.
#[test]
fn inconsistent_report_is_ignored_and_requested_again() {
    let (mut cluster, entries) = with_accepted_values(2, &[(2, 1, ballot(3, 2))]);
    let own_ballot = cluster.begin_ballot(1);
    cluster.deliver_only(|packet| packet.to == 2);
    cluster.drop_all();
    cluster.complete_writes(2);
    cluster.deliver_only(is_promise);
    cluster.drop_all();
    let stale = cluster.placed(1, ballot(2, 3));
    let last = Index(1);
    let body = Body::Promise {
        from: last,
        upto: last,
        accepted: ballot(3, 2),
        commit: Index(0),
        last,
    };
    cluster.inject(2, 1, own_ballot, body, &[stale]);
    assert_eq!(cluster.last(1), 0);
    cluster.run_without(timing().heartbeat * 3, &[3]);
    assert_eq!(cluster.held(1, 1).map(value), Some(value(&entries[0])));
}

/// TigerBeetle PR #364, #1530: entries after a hole must not be truncated, because they may be
/// chosen.
#[test]
fn value_accepted_after_hole_is_kept() {
    let mut cluster = Cluster::new(3);
    let late = cluster.placed(7, ballot(1, 2));
    let early = cluster.placed(1, ballot(2, 3));
    cluster.inject(2, 1, ballot(1, 2), ACCEPT, std::slice::from_ref(&late));
    cluster.inject(3, 1, ballot(2, 3), ACCEPT, std::slice::from_ref(&early));
    cluster.complete_writes(1);
    cluster.restart(1);
    assert_eq!(
        (cluster.held(1, 1), cluster.held(1, 7)),
        (Some(&early), Some(&late))
    );
    assert_eq!(cluster.engine(1).standing().last, Index(7));
    cluster.elect_without(1, &[3]);
    assert_eq!(cluster.held(1, 7).map(value), Some(value(&late)));
    assert_eq!(cluster.shape(1), "CnnnnnCn");
}

/// A range of no-ops carries no proposal ID and no time, so it cannot stand for these entries.
#[test]
fn adopted_noops_with_proposal_ids_keep_their_ids() {
    let mut cluster = Cluster::new(3);
    let noop = |slot| {
        let placed = cluster.placed(slot, ballot(1, 2));
        let mut noop = Entry::new(
            EntryKind::Noop,
            0,
            placed.proposal,
            placed.time,
            Bytes::new(),
        );
        (noop.index, noop.generation) = (placed.index, placed.generation);
        noop
    };
    let noops: Vec<Entry> = (1..=100).map(noop).collect();
    cluster.add(2, log_of(&noops));
    cluster.elect_without(1, &[3]);
    for noop in &noops {
        assert_eq!(cluster.held(2, noop.index.0).map(value), Some(value(noop)));
    }
}
