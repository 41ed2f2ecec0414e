//! A disk that is full to its end.

use std::time::Duration;

use bytes::Bytes;
use quorate::{Engine, NodeId, Role, Room};

use crate::pair::Pair;

/// Its votes would have to wait behind them.
pub(crate) fn a_follower_without_disk_space_refuses_commands_and_keeps_following<E: Engine>() {
    let mut pair = Pair::<E>::elected();
    pair.write(1);
    let before = pair.follower.standing().last;
    pair.follower.set_room(Room::Spent);
    pair.leader.propose(pair.now, Bytes::from_static(b"meanwhile"), 2);
    pair.pass(Duration::from_secs(5));
    let standing = pair.follower.standing();
    assert_eq!((standing.role, standing.leader, standing.last), (Role::Follower, Some(NodeId(1)), before));
    assert_eq!(pair.leader.standing().last, before.next());
    pair.follower.set_room(Room::Scarce);
    pair.pass(Duration::from_secs(1));
    assert_eq!(pair.follower.standing().last, before.next());
}
