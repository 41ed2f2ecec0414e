//! Tests of `ElectionTimers`: when, and in which order, the members campaign. All tests use the
//! default timing: heartbeats every 100 ms, and election timeouts of 1 to 2 s.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_consensus_api::{Membership, NodeId, StoreId, Time, Timing};
use quorate_engine::ElectionTimers;

const START: Time = Time(7_000_000_000);
const LEADER: NodeId = NodeId(1);

/// Returns the voters `1..=count`, with `store` as the store of the leader.
fn voters(count: u64, store: u64) -> Membership {
    Membership::of_voters((1..=count).map(NodeId))
        .and_then(|members| members.with_store(LEADER, StoreId(store.into())))
        .expect("the membership is valid")
}

fn started(node: NodeId, seed: u64) -> ElectionTimers {
    ElectionTimers::new(Timing::default(), START, seed, node)
}

/// Returns the time from `START` to the next campaign, in milliseconds.
fn due_millis(timers: &ElectionTimers) -> u128 {
    timers.election_due().since(START).as_millis()
}

/// Returns the [`due_millis`] of all followers in ascending order, after each follower has got a
/// message of the leader at `START`, and then `event`.
fn campaigns(
    members: &Membership,
    seed: u64,
    event: impl Fn(NodeId, &mut ElectionTimers),
) -> Vec<u128> {
    let followers = members.members().filter(|node| *node != LEADER);
    let mut due: Vec<_> = followers
        .map(|node| {
            let mut timers = started(node, seed);
            timers.follow(node, LEADER, members);
            event(node, &mut timers);
            due_millis(&timers)
        })
        .collect();
    due.sort_unstable();
    due
}

#[test]
fn voters_after_start_campaign_half_a_heartbeat_apart() {
    let due = [0, 1, 2].map(|position| {
        let mut timers = started(LEADER, 1);
        timers.campaign_early(position);
        due_millis(&timers)
    });
    assert_eq!([due[1] - due[0], due[2] - due[1]], [50, 50]);
}

#[test]
fn election_at_regular_deadline_is_not_early() {
    let mut timers = started(LEADER, 1);
    timers.campaign_early(0);
    timers.now = timers.election;
    assert!(!timers.take_early());
}

#[test]
fn leader_contact_restarts_timer_with_same_timeout() {
    let mut timers = started(NodeId(2), 1);
    let before = due_millis(&timers);
    timers.now = START + Duration::from_millis(300);
    timers.record_leader_contact();
    assert_eq!(due_millis(&timers), before + 300);
}

#[test]
fn followers_of_silent_leader_campaign_2_heartbeats_apart() {
    for store in 1..=8 {
        assert_eq!(
            campaigns(&voters(5, store), 1, |_, _| {}),
            [1050, 1250, 1450, 1650]
        );
    }
}

#[test]
fn many_followers_campaign_in_turn_within_maximum_timeout() {
    let due = campaigns(&voters(11, 1), 1, |_, _| {});
    assert!(due.is_sorted_by(|one, next| one < next), "{due:?}");
    assert!(due.iter().all(|due| (1000..=2000).contains(due)), "{due:?}");
}

#[test]
fn order_of_campaigns_differs_between_groups() {
    let due = (1..=32).map(|store| {
        let mut timers = started(NodeId(2), 1);
        timers.follow(NodeId(2), LEADER, &voters(5, store));
        due_millis(&timers)
    });
    assert_eq!(
        due.collect::<BTreeSet<_>>().len(),
        4,
        "each position occurs"
    );
}

#[test]
fn order_of_campaigns_does_not_depend_on_earlier_leader() {
    let members = voters(5, 1);
    for node in (2..=4).map(NodeId) {
        let due_after = |leaders: &[u64]| {
            let mut timers = started(node, 1);
            for leader in leaders {
                timers.follow(node, NodeId(*leader), &members);
            }
            due_millis(&timers)
        };
        assert_eq!(due_after(&[1, 5]), due_after(&[5]));
        assert_eq!(due_after(&[5, 1]), due_after(&[1]));
    }
}

/// Bytes that the leader sent before it ended may still arrive.
#[test]
fn followers_of_ended_leader_campaign_in_turn_without_timeout() {
    let due = campaigns(&voters(5, 1), 1, |_, timers| {
        timers.record_leader_down(START);
        timers.record_leader_transmission(START + Duration::from_millis(10), Duration::MAX);
        assert!(!timers.is_leader_live());
    });
    assert_eq!(due, [50, 250, 450, 650]);
}

#[test]
fn followers_of_silent_host_campaign_in_first_half_of_own_slice() {
    let members = voters(5, 1);
    for seed in 0..16 {
        let due = campaigns(&members, seed, |node, timers| {
            let at = START + Duration::from_secs(10);
            timers.record_host_heartbeat(at, (node, LEADER), &members);
            // A delayed host heartbeat has no effect.
            timers.record_host_heartbeat(START, (node, LEADER), &members);
        });
        for (due, slice) in due.iter().zip([11_000, 11_250, 11_500, 11_750]) {
            assert!((slice..=slice + 125).contains(due), "seed {seed}: {due}");
        }
    }
}

#[test]
fn restarted_member_with_leases_delays_voting() {
    let timing = Timing::default();
    let now = Time(7_000_000_000);
    let lease_end = now + timing.election_timeout_min;
    for (has_leases, is_only_voter, votes_from) in [
        (false, false, now),
        (true, false, lease_end),
        (false, true, now),
        (true, true, lease_end),
    ] {
        let mut timers = ElectionTimers::new(timing, now, 1, NodeId(1));
        timers.resume(has_leases, is_only_voter);
        assert_eq!(timers.votes_from, votes_from);
        assert_eq!(
            timers.election == votes_from,
            is_only_voter,
            "others wait for a leader first"
        );
    }
}
