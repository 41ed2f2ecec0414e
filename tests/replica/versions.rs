//! The refusal of members before 0.1.3, on a transport without a handshake of its own.

use std::time::Duration;

use bytes::Bytes;
use quorate::engine::Engine;
use quorate::transport::Frame;

use crate::replica::trio::{HANDSHAKE, STORE_QUERY, Trio};

const SECOND: Duration = Duration::from_secs(1);

/// Delivers a message without a body from node `from` to node `to`.
fn deliver<E: Engine>(trio: &mut Trio<E>, from: u64, to: u64, kind: u8, fields: &[u8]) {
    let store = trio.disk(from).id.0.to_le_bytes();
    let head = [&[kind][..], &store, fields].concat().into();
    let body = Bytes::new();
    trio.arrive(from, to, Frame { head, body });
}

pub(crate) fn member_before_0_1_3_is_refused_until_it_is_upgraded<E: Engine>() {
    let (mut trio, leader) = Trio::<E>::with_leader();
    trio.advance(SECOND);
    let old = leader % 3 + 1;
    trio.connect(&[leader, old]);
    // No later version of the member arrives meanwhile.
    trio.with_copies(HANDSHAKE, 0, |trio| {
        let version_of_0_1_2 = [&b"version of node:"[..], &[2, 1], &[0; 15]].concat();
        deliver(trio, old, leader, HANDSHAKE, &version_of_0_1_2);
        trio.propose(leader, 2);
        trio.advance(SECOND / 2);
    });
    assert_eq!(
        trio.applied(leader),
        [1],
        "the refused member is in no quorum"
    );
    let advice = format!(
        "node {old} runs a version of quorate before 0.1.3, and is refused; upgrade all members to 0.1.3 first"
    );
    assert_eq!(trio.replica(leader).warnings(), [advice]);
    trio.advance_until(|trio| trio.applied(leader) == [1, 2]);
}

/// Release 0.1.3 sends this query too.
pub(crate) fn removal_check_without_hello_is_not_refused<E: Engine>() {
    let (mut trio, leader) = Trio::<E>::with_leader();
    deliver(&mut trio, leader % 3 + 1, leader, STORE_QUERY, &[]);
    assert_eq!(trio.replica(leader).warnings(), [""; 0]);
}
