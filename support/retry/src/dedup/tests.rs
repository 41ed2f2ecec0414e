//! Tests of the deduplication table: its limits, and the admission of requests in any order.

use std::collections::BTreeSet;

use quorate_consensus_api::{Incarnation, Membership, NodeId, Prng};

use super::recent_requests::{RecentRequests, RequestState};
use super::table::DedupTable;

/// A record of up to three requests and ten bytes of responses.
type SmallRecord = RecentRequests<u64, 3, 10>;

#[test]
fn many_incarnations_evict_least_recently_used() {
    let mut table = DedupTable::<u64, 3>::default();
    table.get_or_insert_with(NodeId(2), Incarnation(1), || 7);
    for incarnation in [1, 2, 3, 1, 4] {
        table.get_or_insert_with(NodeId(1), Incarnation(incarnation), || incarnation);
    }
    let records =
        [1, 2, 3, 4].map(|incarnation| table.get_mut(NodeId(1), Incarnation(incarnation)).copied());
    assert_eq!(records, [Some(1), None, Some(3), Some(4)]);
    assert_eq!(
        *table.get_or_insert_with(NodeId(2), Incarnation(1), || 0),
        7,
        "other nodes are unaffected"
    );
}

#[test]
fn many_nodes_evict_only_non_members() {
    let members = Membership::of_voters([NodeId(1), NodeId(2)]).unwrap();
    let mut table = DedupTable::<u64>::default();
    for node in 1..=5_000 {
        *table.get_or_default(NodeId(node), Incarnation(1), &members) = node;
    }
    let known = (1..=5_000).filter(|node| table.get_mut(NodeId(*node), Incarnation(1)).is_some());
    assert!(known.count() <= Membership::MEMBERS_MAX);
    assert_eq!(
        *table.get_or_default(NodeId(1), Incarnation(1), &members),
        1
    );
}

#[test]
fn duplicate_request_gets_cached_response() {
    let mut record = SmallRecord::default();
    assert_eq!(record.admit(2), RequestState::New);
    assert_eq!(record.admit(2), RequestState::InProgress);
    record.end(2, 20, 1);
    assert_eq!(record.admit(2), RequestState::Ended(20));
    record.end(0, 0, 1);
    assert_eq!(
        record.admit(0),
        RequestState::New,
        "requests may arrive out of order"
    );
}

#[test]
fn eviction_prefers_ended_request() {
    let mut record = SmallRecord::default();
    for number in 1..=3 {
        record.admit(number);
    }
    record.end(2, 20, 1);
    assert_eq!(record.admit(4), RequestState::New);
    assert_eq!(record.admit(2), RequestState::Forgotten);
    assert_eq!(record.admit(1), RequestState::InProgress);
    // The limit also holds if all requests are in progress.
    assert_eq!(record.admit(5), RequestState::New);
    assert_eq!(record.admit(1), RequestState::Forgotten);
    assert_eq!(record.admit(2), RequestState::Forgotten);
}

#[test]
fn response_beyond_byte_limit_is_not_cached() {
    let mut record = SmallRecord::default();
    for number in 1..=2 {
        record.admit(number);
        record.end(number, number, 6);
    }
    assert_eq!(record.admit(2), RequestState::Forgotten);
    record.end(1, 10, 10);
    assert_eq!(
        record.admit(1),
        RequestState::Ended(10),
        "a replaced response frees its bytes"
    );
    record.admit(3);
    record.admit(4);
    record.end(3, 30, 10);
    assert_eq!(
        record.admit(3),
        RequestState::Ended(30),
        "an evicted response frees its bytes"
    );
    record.forget_below(4);
    record.end(4, 40, 10);
    assert_eq!(
        record.admit(4),
        RequestState::Ended(40),
        "a forgotten response frees its bytes"
    );
}

#[test]
fn forgotten_numbers_are_never_admitted() {
    let mut record = SmallRecord::default();
    record.forget_below(0);
    assert_eq!(record.admit(0), RequestState::New);
    record.forget_below(5);
    record.forget_below(2);
    assert_eq!(record.admit(0), RequestState::Forgotten);
    assert_eq!(record.admit(4), RequestState::Forgotten);
    assert_eq!(record.admit(5), RequestState::New);
}

#[test]
fn requests_in_random_order_are_admitted_at_most_once() {
    for seed in 0..200 {
        let mut prng = Prng(seed);
        let mut record = SmallRecord::default();
        let mut admitted = BTreeSet::new();
        for step in 0..300 {
            let number = step / 5 + prng.below(8);
            match record.admit(number) {
                RequestState::New => {
                    assert!(admitted.insert(number), "seed {seed}: {number} again");
                }
                RequestState::Ended(response) => assert_eq!(response, number),
                RequestState::InProgress | RequestState::Forgotten => {}
            }
            match prng.below(4) {
                0 => record.forget_below(number.saturating_sub(prng.below(20))),
                1 => record.end(number, number, prng.below(8) as usize),
                _ => {}
            }
        }
        assert!(
            admitted.len() > 10,
            "seed {seed}: too few requests were admitted"
        );
    }
}
