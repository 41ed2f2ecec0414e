//! Leader placement beside the other causes of transfers.

use std::time::Duration;

use quorate::NodeConfig;
use quorate::config::LeaderPlacement;
use quorate::engine::Engine;
use quorate::storage::DiskSpace;

use crate::replica::stepped::kind;
use crate::replica::trio::{STEP, Trio};

const SECOND: Duration = Duration::from_secs(1);
/// The frame kind of a placement report.
const REPORT: u8 = 21;

/// Returns a trio, its leader, and a follower that has just restarted with a priority.
fn with_preferred_follower<E: Engine>() -> (Trio<E>, u64, u64) {
    let (mut trio, leader) = Trio::<E>::with_leader();
    let preferred = leader % 3 + 1;
    trio.config = NodeConfig::default().leader_priority(1);
    trio.start(preferred, trio.disk(preferred).clone());
    (trio, leader, preferred)
}

/// Advances time by `time`, and asserts that the generation of node `id` does not change.
#[track_caller]
fn assert_stable<E: Engine>(trio: &mut Trio<E>, id: u64, time: Duration) {
    let before = trio.replica(id).standing().generation;
    trio.advance(time);
    assert_eq!(trio.replica(id).standing().generation, before);
}

pub(crate) fn preferred_member_with_full_disk_is_not_chosen<E: Engine>() {
    let (mut trio, leader, preferred) = with_preferred_follower::<E>();
    trio.replica_mut(preferred).set_room(DiskSpace::Low);
    assert_stable(&mut trio, leader, 10 * SECOND);
    trio.replica_mut(preferred).set_room(DiskSpace::Enough);
    trio.advance_until(|trio| trio.leader_of(leader) == preferred);
}

pub(crate) fn stopping_preferred_member_is_not_chosen_again<E: Engine>() {
    let (mut trio, other, preferred) = with_preferred_follower::<E>();
    trio.advance_until(|trio| trio.leader_of(other) == preferred);
    trio.advance(SECOND);
    let now = trio.now;
    trio.replica_mut(preferred).hand_over(now);
    trio.advance(SECOND);
    assert_ne!(trio.leader_of(other), preferred);
    assert_stable(&mut trio, other, 20 * SECOND);
}

pub(crate) fn preferred_member_that_loses_leadership_backs_off<E: Engine>() {
    let (mut trio, other, preferred) = with_preferred_follower::<E>();
    for backoff in [10, 20] {
        trio.advance_until(|trio| trio.leader_of(other) == preferred);
        trio.advance(SECOND);
        trio.replica_mut(preferred).set_room(DiskSpace::Low);
        trio.advance_until(|trio| ![0, preferred].contains(&trio.leader_of(other)));
        trio.replica_mut(preferred).set_room(DiskSpace::Enough);
        assert_stable(&mut trio, other, backoff * SECOND);
    }
    trio.advance_until(|trio| trio.leader_of(other) == preferred);
}

pub(crate) fn failed_transfer_is_retried_with_growing_backoff<E: Engine>() {
    let (mut trio, leader, preferred) = with_preferred_follower::<E>();
    let end = trio.now + 40 * SECOND;
    let mut attempts = Vec::new();
    while trio.now < end {
        trio.now = trio.now + STEP;
        for _ in 0..6 {
            trio.round();
            if !trio.replica(leader).is_quiet() {
                attempts.push(trio.now);
                trio.drop_incoming(preferred);
                trio.advance(2 * SECOND);
                trio.connect(&[1, 2, 3]);
            }
        }
    }
    let gaps: Vec<_> = attempts
        .windows(2)
        .map(|two| two[1].since(two[0]).as_secs() / 2 * 2)
        .collect();
    assert_eq!((gaps, trio.leader_of(leader)), (vec![10, 20], leader));
}

pub(crate) fn placement_messages_need_options_and_a_leader<E: Engine>() {
    for placement in [LeaderPlacement::Rank, LeaderPlacement::Latency] {
        let mut trio = Trio::<E>::with_config(0, NodeConfig::default().leader_placement(placement));
        trio.recorded = Some(Vec::new());
        trio.decide(1, 1);
        let is_set = placement == LeaderPlacement::Latency;
        let has_messages = trio
            .recorded
            .iter()
            .flatten()
            .any(|(.., frame)| kind(frame) >= REPORT);
        assert_eq!(has_messages, is_set && E::CAPABILITIES.leader);
        assert_eq!(trio.replica(1).leader_placement().is_some(), has_messages);
        let warns = trio
            .replica(1)
            .warnings()
            .iter()
            .any(|note| note.contains("leader_placement have no effect"));
        assert_eq!(warns, is_set && !E::CAPABILITIES.leader);
    }
}
