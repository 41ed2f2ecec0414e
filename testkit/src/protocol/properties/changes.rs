//! Shared tests of membership changes.

use std::time::Duration;

use quorate_consensus_api::{Engine, Index, Membership, NodeId, Outcome, Refusal, StoreId};

use super::{Members, Subject};
use crate::protocol::{timing, voters};

/// Returns clusters of the voters `1..=count`, with node 1 as the leader, one for each of the
/// subject's options.
fn led<S: Subject>(count: u64) -> impl Iterator<Item = Members<S>> {
    S::options_for_changes().into_iter().map(move |options| {
        let mut cluster = Members::<S>::with_options(voters(1..=count), options, 1);
        cluster.elect(1);
        cluster
    })
}

/// Checks that the leader resets a member's match index when the membership records another disk
/// for that member.
pub fn member_with_new_disk_has_its_progress_reset<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    cluster.propose(1);
    let on_disk = |store| {
        cluster
            .initial_members
            .clone()
            .with_store(NodeId(3), StoreId(store))
            .expect("a member")
    };
    let first = on_disk(7);
    let second = on_disk(8);
    let change = cluster.change_to(1, first);
    cluster.run(Duration::from_secs(1));
    assert!(cluster.is_completed(1, change) && cluster.progress(1, 3).matched > Index::ZERO);
    let change = cluster.change_to(1, second);
    cluster.run_without(Duration::from_millis(500), &[3]);
    assert!(cluster.is_completed(1, change));
    assert_eq!(cluster.progress(1, 3).matched, Index::ZERO);
}

/// Checks that a new voter that cannot catch up delays no commit, and that the change is undone on
/// all members (Raft thesis, section 4.2.1).
pub fn new_member_never_catching_up_is_not_promoted<S: Subject>() {
    let long = Duration::from_secs(3);
    for mut cluster in led::<S>(1).chain(led::<S>(3)) {
        let old = cluster.ids();
        let new_member = old.len() as u64 + 1;
        let requested: Vec<u64> = (1..=new_member).collect();
        cluster.join(new_member);
        let change = cluster.change(1, &requested, &[]);
        cluster.propose(1);
        cluster.run_without(long, &[new_member]);
        assert_eq!(
            cluster.commit(1),
            cluster.last(1),
            "the other members commit"
        );
        let membership = cluster.engine(1).membership();
        assert_eq!(
            (cluster.voters(1), membership.learners()),
            (old.clone(), &[NodeId(new_member)][..])
        );
        cluster.run_without(
            (6 * timing().election_timeout_max).saturating_sub(long),
            &[new_member],
        );
        let refusal = Refusal::NotCaughtUp(NodeId(new_member));
        assert_eq!(
            cluster.outcomes(1, change)[1..],
            [Outcome::Refused(refusal)]
        );
        assert_eq!(
            cluster.engine(1).membership(),
            &cluster.initial_members,
            "the new member is no longer a learner"
        );
        cluster.run_without(2 * timing().heartbeat, &[new_member]);
        let is_undone = |id: &u64| {
            cluster
                .engine(*id)
                .membership()
                .has_same_members(&cluster.initial_members)
        };
        assert!(
            old.iter().all(is_undone),
            "the followers also remove the new member"
        );
        let again = cluster.change(1, &requested, &[]);
        cluster.run(long);
        assert!(cluster.is_completed(1, again));
    }
}

/// Checks that the removal of the leader completes only after another member has started an
/// election. An operator may then shut the removed leader down immediately, and no member waits for
/// a timeout (Raft thesis, section 4.2.2).
pub fn leader_removal_completes_after_successor_campaigns<S: Subject>() {
    // With holes, the new voters report their durable chosen prefix in heartbeat responses, so time
    // must pass.
    let between_rounds = Duration::from_millis(if S::Engine::CAPABILITIES.holes { 5 } else { 0 });
    for mut cluster in led::<S>(3) {
        cluster.write(1);
        let removal = cluster.change(1, &[2, 3], &[]);
        cluster.turn_until_completed(1, removal, between_rounds);
        cluster.crash(1);
        cluster.settle_without(&[1]);
        assert!(
            matches!(cluster.leader(), Some(2 | 3)),
            "a successor is elected without a timeout"
        );
    }
}

/// Checks that each invalid membership change is refused with its own reason.
pub fn invalid_change_is_refused_with_reason<S: Subject>() {
    let refusal = |cluster: &mut Members<S>, id, membership| {
        let change = cluster.change_to(id, membership);
        cluster.refusal(id, change)
    };
    for mut cluster in led::<S>(3) {
        cluster.join(4);
        let learners = Membership::new([], [], [NodeId(1)]).expect("one member");
        let joint = Membership::new([NodeId(1)], [NodeId(2)], []).expect("two members");
        assert!(refusal(&mut cluster, 2, voters([1])).contains("does not lead"));
        assert!(refusal(&mut cluster, 1, learners).contains("without voters"));
        assert!(refusal(&mut cluster, 1, joint).contains("without outgoing voters"));
        let same = cluster.change_to(1, voters(1..=3));
        assert!(
            cluster.is_completed(1, same),
            "a change to the current membership completes at once"
        );
        let change = cluster.change_to(1, voters(1..=4));
        assert!(
            refusal(&mut cluster, 1, voters([1, 2]))
                .contains("another membership change is in progress")
        );
        cluster.run(Duration::from_secs(3));
        assert!(cluster.is_completed(1, change));
    }
}
