//! Admin requests at a follower, when frames to the leader or back are lost.

use std::time::Duration;

use quorate::engine::Engine;
use quorate::{Error, NodeId};
use quorate_node::AdminRequest;

use crate::replica::trio::{FOLLOWER, LEADER, STEP, Trio};

// Frame kinds; see `transport-tcp/FORMAT.md`.
const ADMIN_REQUEST: u8 = 8;
const ADMIN_RESPONSE: u8 = 9;
/// The time for a retry: one election timeout to detect the lost frame, plus a margin to complete
/// the request.
const RETRY_TIME: Duration = Duration::from_secs(3);

fn add(node: u64) -> AdminRequest {
    AdminRequest::AddLearner {
        node: NodeId(node),
        address: format!("there:{node}"),
    }
}

/// Submits `AddLearner` at the follower, and drops the resulting frame of `kind` to node `to`.
fn ask_and_lose<E: Engine>(to: u64, kind: u8) -> Trio<E> {
    let mut pair = Trio::<E>::pair();
    pair.members[FOLLOWER].administer(pair.now, add(4), 1);
    let lost = pair.hold_back(|pair| pair.run(8), NodeId(to), kind);
    assert_eq!(lost.len(), 1, "exactly one frame was dropped");
    assert_eq!(pair.administered, []);
    pair
}

pub(crate) fn lost_admin_request_is_retried<E: Engine>() {
    let mut pair = ask_and_lose::<E>(1, ADMIN_REQUEST);
    pair.advance(RETRY_TIME);
    assert_eq!(pair.administered, [(1, Ok(()))]);
    assert!(
        pair.members[FOLLOWER]
            .engine()
            .membership()
            .contains(NodeId(4))
    );
}

/// The change is applied but the response is lost. The leader resends the response, and does not
/// repeat the change.
pub(crate) fn lost_admin_response_is_resent<E: Engine>() {
    let mut pair = ask_and_lose::<E>(2, ADMIN_RESPONSE);
    let last = pair.members[LEADER].standing().last;
    assert!(
        pair.members[LEADER]
            .engine()
            .membership()
            .contains(NodeId(4)),
        "the change itself is made"
    );
    pair.advance(RETRY_TIME);
    assert_eq!(pair.administered, [(1, Ok(()))]);
    assert_eq!(
        pair.members[LEADER].standing().last,
        last,
        "nothing more went into the log"
    );
}

/// A later request arrives although an earlier request was lost. The retry of the earlier request
/// is not mistaken for a duplicate.
pub(crate) fn overtaken_admin_request_is_still_executed<E: Engine>() {
    let mut pair = ask_and_lose::<E>(1, ADMIN_REQUEST);
    pair.members[FOLLOWER].administer(pair.now, add(5), 2);
    pair.run(8);
    assert_eq!(pair.administered, [(2, Ok(()))]);
    pair.advance(RETRY_TIME);
    assert_eq!(pair.administered, [(2, Ok(())), (1, Ok(()))]);
    let membership = pair.members[FOLLOWER].engine().membership();
    assert!(membership.contains(NodeId(4)) && membership.contains(NodeId(5)));
}

/// A refusal is lost. The leader resends the refusal, although the request would succeed by now.
pub(crate) fn lost_admin_refusal_is_resent<E: Engine>() {
    let mut pair = Trio::<E>::pair();
    pair.members[FOLLOWER].administer(pair.now, AdminRequest::Promote { node: NodeId(4) }, 1);
    let lost = pair.hold_back(|pair| pair.run(8), NodeId(2), ADMIN_RESPONSE);
    assert_eq!(lost.len(), 1);
    pair.members[LEADER].administer(pair.now, add(4), 2);
    pair.run(8);
    pair.advance(RETRY_TIME);
    let [(2, Ok(())), (1, Err(Error::Refused { reason }))] = &pair.administered[..] else {
        panic!("{:?}", pair.administered);
    };
    assert!(reason.contains("add it first"), "{reason}");
}

/// No leader is reachable, so the request ends after the request timeout and not after the
/// membership timeout.
pub(crate) fn admin_request_on_partitioned_member_times_out_early<E: Engine>() {
    let mut pair = ask_and_lose::<E>(2, ADMIN_RESPONSE);
    let committed = pair.members[FOLLOWER].standing().commit;
    pair.members[FOLLOWER].applied(committed);
    pair.connect(&[]);
    pair.advance(Duration::from_secs(10));
    let [(1, Err(error @ Error::OutcomeUnknown { reason, .. }))] = &pair.administered[..] else {
        panic!("{:?}", pair.administered);
    };
    assert!(
        error.may_have_happened() && reason.contains("no leader to ask"),
        "{reason}"
    );
}

/// One of three members is down, and the operator removes another by mistake. The removal would
/// leave the cluster without a quorum.
pub(crate) fn removal_of_voter_needed_for_quorum_is_refused<E: Engine>() {
    for is_leader_gone in [false, true] {
        let mut trio = Trio::<E>::new(1000);
        trio.decide(1, 1);
        let leader = trio.leader_of(1);
        let failed_node = if is_leader_gone {
            leader
        } else {
            leader % 3 + 1
        };
        let [remaining, other] = [failed_node % 3 + 1, (failed_node + 1) % 3 + 1];
        trio.connect(&[remaining, other]);
        trio.advance(Duration::from_secs(if is_leader_gone { 0 } else { 2 }));
        while [0, failed_node].contains(&trio.leader_of(remaining)) {
            trio.advance(STEP); // ask the new leader before it knows which members respond
        }
        trio.ask(remaining, remove(other));
        trio.advance(Duration::from_secs(10));
        let Some(Err(Error::WouldLoseQuorum { problem: reason })) = trio.last_administered() else {
            panic!("{}: {:?}", E::NAME, trio.last_administered());
        };
        assert!(
            reason.contains(&format!("node {failed_node} does not answer")),
            "{reason}"
        );
        assert!(
            reason.contains(&format!(
                "start node {failed_node} first, or remove it instead"
            )),
            "{reason}"
        );
        trio.decide(remaining, 2);
        // A forced removal completes once the missing node is back, unless the leader has changed
        // by then.
        trio.force(remaining, remove(other));
        trio.advance(STEP);
        trio.connect(&[1, 2, 3]);
        trio.advance(Duration::from_secs(10));
        match trio.last_administered() {
            Some(Ok(())) => assert!(
                !trio
                    .replica(remaining)
                    .engine()
                    .membership()
                    .contains(NodeId(other))
            ),
            end => assert!(
                matches!(end, Some(Err(Error::OutcomeUnknown { .. }))),
                "{}: {end:?}",
                E::NAME
            ),
        }
    }
}

/// The first byte of a response to a clock query, which the leader uses as its probe.
const CLOCK_READING: u8 = 15;

fn remove(node: u64) -> AdminRequest {
    AdminRequest::Remove { node: NodeId(node) }
}

fn refusal<E: Engine>(trio: &Trio<E>) -> &str {
    match trio.last_administered() {
        Some(Err(Error::Refused { reason })) => reason,
        outcome => panic!("{}: {outcome:?}", E::NAME),
    }
}

pub(crate) fn removal_just_after_a_follower_failed_is_refused<E: Engine>() {
    for asks_leader in [true, false] {
        let (mut trio, leader) = Trio::<E>::with_leader();
        let [failed, healthy] = [leader % 3 + 1, (leader + 1) % 3 + 1];
        trio.connect(&[leader, healthy]);
        trio.ask(if asks_leader { leader } else { healthy }, remove(healthy));
        trio.advance(RETRY_TIME);
        let Some(Err(Error::WouldLoseQuorum { problem })) = trio.last_administered() else {
            panic!("{}: {:?}", E::NAME, trio.last_administered());
        };
        assert!(
            problem.contains(&format!("node {failed} does not answer")),
            "{problem}"
        );
        trio.decide(leader, 2);
        trio.execute(leader, remove(failed));
    }
}

/// The response to the first request's probe arrives after the second request, and after its sender
/// has failed.
pub(crate) fn response_to_an_earlier_probe_confirms_no_quorum<E: Engine>() {
    let (mut trio, leader) = Trio::<E>::with_leader();
    let [failed, healthy] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    trio.ask(leader, remove(leader));
    trio.connect(&[leader, failed]);
    trio.round();
    trio.suspended = Some(leader);
    trio.round();
    trio.suspended = None;
    trio.connect(&[leader]);
    trio.ask(leader, remove(healthy));
    trio.round();
    trio.advance(STEP);
    assert!(
        trio.replica(leader)
            .engine()
            .membership()
            .is_voter(NodeId(healthy))
    );
    assert_eq!(
        trio.replica(leader).standing().last,
        trio.replica(leader).standing().commit
    );
}

pub(crate) fn removal_with_lost_probes_succeeds_on_retry<E: Engine>() {
    let (mut trio, leader) = Trio::<E>::with_leader();
    trio.ask(leader, remove(leader % 3 + 1));
    assert!(trio.with_copies(CLOCK_READING, 0, |trio| trio.advance(STEP * 10)) > 0);
    assert_eq!(trio.last_administered(), None);
    trio.advance(RETRY_TIME);
    assert_eq!(trio.last_administered(), Some(&Ok(())));
}

/// The learner has the whole log, so the engine considers it caught up.
pub(crate) fn promotion_of_a_failed_learner_that_the_quorum_needs_is_refused<E: Engine>() {
    let (mut trio, leader) = Trio::<E>::with_leader();
    trio.start_fourth(false);
    trio.execute(leader, add(4));
    trio.connect(&[leader, leader % 3 + 1]);
    trio.ask(leader, AdminRequest::Promote { node: NodeId(4) });
    trio.advance(Duration::from_secs(11));
    assert!(
        refusal(&trio).contains("did not catch up"),
        "{}",
        refusal(&trio)
    );
    trio.decide(leader, 2);
}

/// The request seems to need no change on the member, which may still take itself for the leader.
pub(crate) fn request_on_member_that_missed_a_change_takes_effect<E: Engine>() {
    let (mut trio, stale) = Trio::<E>::with_leader();
    trio.execute(stale, add(4));
    let others: Vec<u64> = (1..=3).filter(|id| *id != stale).collect();
    trio.connect(&others);
    for &id in &others {
        let now = trio.now;
        trio.replica_mut(id).record_down(now, NodeId(stale));
    }
    trio.advance_until(|trio| ![0, stale].contains(&trio.leader_of(others[0])));
    trio.ask(others[0], AdminRequest::Remove { node: NodeId(4) });
    trio.advance_until(|trio| trio.administered.len() == 2);
    let has_learner =
        |trio: &Trio<E>, id| trio.replica(id).engine().membership().contains(NodeId(4));
    assert!(has_learner(&trio, stale) && trio.leader_of(stale) == stale);
    trio.ask(stale, add(4));
    trio.run(2);
    trio.connect(&[1, 2, 3]);
    trio.advance(RETRY_TIME);
    assert_eq!(trio.administered[1..], [(0, Ok(())), (0, Ok(()))]);
    assert!(has_learner(&trio, others[0]));
}

/// The leader has contact with a follower, but cannot commit the first entry of its generation.
pub(crate) fn request_on_leader_that_cannot_commit_fails_without_effect<E: Engine>() {
    let (mut trio, former) = Trio::<E>::with_leader();
    let others: Vec<u64> = (1..=3).filter(|id| *id != former).collect();
    trio.connect(&others);
    let successor = |trio: &Trio<E>| others.iter().copied().find(|id| trio.leader_of(*id) == *id);
    trio.round_until(STEP / 4, |trio| successor(trio).is_some());
    let leader = successor(&trio).unwrap();
    trio.stall(others[0] + others[1] - leader);
    trio.ask(leader, add(4));
    trio.advance(4 * RETRY_TIME);
    let outcome = trio.last_administered();
    let has_no_effect = matches!(outcome, Some(Err(error)) if !error.may_have_happened());
    assert!(has_no_effect, "{outcome:?}");
    trio.resume_disks();
    trio.decide(leader, 2);
    let members = trio.replica(leader).engine().membership();
    assert!(!members.contains(NodeId(4)));
}
