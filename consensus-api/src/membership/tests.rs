//! Tests of [`Membership`]: quorums, member details and the encoding.

use super::*;

fn ids(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

#[test]
fn joint_quorum_needs_both_majorities() {
    let joint = Membership::new(ids(&[4, 5, 6]), ids(&[1, 2, 3]), []).unwrap();
    assert!(!joint.quorum_holds(|node| node.0 >= 4));
    assert!(!joint.quorum_holds(|node| node.0 <= 3));
    assert!(joint.quorum_holds(|node| [1, 2, 5, 6].contains(&node.0)));
    let reached = |node: NodeId| node.0 * 10;
    assert_eq!(joint.quorum_reached(&mut Vec::new(), reached), Some(20));
}

#[test]
fn learner_counts_in_no_quorum() {
    let membership = Membership::new(ids(&[1, 2, 3]), [], ids(&[4, 5, 3])).unwrap();
    assert_eq!(membership.learners(), ids(&[4, 5]));
    assert!(!membership.quorum_holds(|node| node.0 >= 3));
    assert!(membership.contains(NodeId(4)) && !membership.is_voter(NodeId(4)));
}

#[test]
fn encoding_round_trips_and_truncation_fails() {
    let membership = Membership::new(ids(&[1, 2, 1 << 40]), ids(&[7]), ids(&[9, 7])).unwrap();
    let membership = membership.with_address(NodeId(9), "host:1").unwrap();
    let membership = membership.with_store(NodeId(1), StoreId(1 << 100)).unwrap();
    let later = membership
        .clone()
        .with_effect_from(ids(&[3, 4]), Index(9))
        .unwrap();
    let returning = membership.clone().with_return_of(NodeId(2)).unwrap();
    let both = returning
        .clone()
        .with_effect_from(ids(&[3, 4]), Index(9))
        .unwrap();
    for membership in [membership, later, returning, both] {
        let bytes = membership.encode();
        assert_eq!(Membership::decode(&bytes), Ok(membership));
        for cut in 0..bytes.len() {
            assert!(Membership::decode(&bytes[..cut]).is_err());
        }
    }
    assert!(Membership::decode(&u32::MAX.to_le_bytes()).is_err());
}

#[test]
fn member_info_is_copied_only_for_remaining_members() {
    let one = NodeId(1);
    let two = NodeId(2);
    let three = NodeId(3);
    let old = Membership::of_voters([one, two]).unwrap();
    let old = old
        .with_address(one, "a")
        .unwrap()
        .with_store(two, StoreId(7))
        .unwrap();
    let new = Membership::of_voters([two, three])
        .unwrap()
        .with_address(three, "c")
        .unwrap();
    let new = new.with_member_info_of(&old);
    assert_eq!(
        (new.address(one), new.address(three), new.store(two)),
        (None, Some("c"), Some(StoreId(7)))
    );
    let unknown = new.clone().with_store(two, StoreId::default()).unwrap();
    assert_eq!(unknown.store(two), None);
    assert!(
        new.clone().with_address(one, "a").is_err(),
        "node 1 is not a member"
    );
    assert!(new.with_address(two, &"x".repeat(256)).is_err());
}

#[test]
fn moving_member_has_new_and_former_address() {
    let two = NodeId(2);
    let members = Membership::of_voters([NodeId(1), two])
        .unwrap()
        .with_address(two, "a")
        .unwrap();
    assert_eq!(
        (members.address(two), members.moves_from(two)),
        (Some("a"), None)
    );
    for former in ["a", ""] {
        let moving = members.clone().with_move(two, "b", former).unwrap();
        assert_eq!(
            (moving.address(two), moving.moves_from(two)),
            (Some("b"), Some(former))
        );
        assert_eq!(Membership::decode(&moving.encode()).as_ref(), Ok(&moving));
        let moved = moving.with_address(two, "b").unwrap();
        assert_eq!(
            (moved.address(two), moved.moves_from(two)),
            (Some("b"), None)
        );
    }
}

#[test]
fn membership_beyond_members_max_is_rejected() {
    let most = Membership::MEMBERS_MAX as u64;
    assert!(Membership::of_voters((1..=most).map(NodeId)).is_ok());
    assert!(Membership::of_voters((0..=most).map(NodeId)).is_err());
}

/// Outgoing voters decide the entries before the change takes effect. Until then they remain
/// members with recorded stores.
#[test]
fn outgoing_voter_is_member_until_change_takes_effect() {
    let old = Membership::of_voters(ids(&[1, 2])).unwrap();
    let old = old
        .with_store(NodeId(1), StoreId(7))
        .unwrap()
        .with_store(NodeId(2), StoreId(8))
        .unwrap();
    let new = Membership::of_voters(ids(&[2, 3]))
        .unwrap()
        .with_effect_from(ids(&[1, 2]), Index(9))
        .unwrap();
    let new = new.with_member_info_of(&old);
    assert!(new.is_joint() && new.contains(NodeId(1)) && new.effective_from() == Some(Index(9)));
    assert_eq!(new.store(NodeId(1)), Some(StoreId(7)));
    let completed = new.without_outgoing();
    assert!(
        !completed.is_joint()
            && !completed.contains(NodeId(1))
            && completed.effective_from().is_none()
    );
    assert_eq!(
        (completed.store(NodeId(1)), completed.store(NodeId(2))),
        (None, Some(StoreId(8)))
    );
}

#[test]
fn demoted_voter_is_marked_returning_until_promoted() {
    let two = NodeId(2);
    let before = Membership::new(ids(&[1, 2, 3]), [], ids(&[4]))
        .unwrap()
        .with_address(two, "b")
        .unwrap();
    let demoted = before.clone().with_return_of(two).unwrap();
    assert_eq!(
        (demoted.voters(), demoted.learners()),
        (&ids(&[1, 3])[..], &ids(&[2, 4])[..])
    );
    assert!(demoted.returns(two) && !demoted.returns(NodeId(4)));
    let between = Membership::new(ids(&[1, 3]), ids(&[1, 2, 3]), ids(&[2, 4])).unwrap();
    assert!(
        between.with_member_info_of(&demoted).returns(two),
        "the flag is kept during the change"
    );
    let promoted = before.with_member_info_of(&demoted);
    assert!(!promoted.returns(two) && promoted.address(two) == Some("b"));
}
