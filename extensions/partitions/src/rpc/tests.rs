//! Tests of the deduplication table under any frame order, of its limits, and of the encoding of
//! heads.

mod paths;

use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus_api::Prng;
use quorate_retry::RequestState;

use super::dedup::{CALLS_MAX, RESPONSE_BYTES_MAX, ReceivedCommands};
use super::*;

const CALLER: NodeId = NodeId(1);

const fn id(incarnation: u64, number: u64) -> CallId {
    CallId {
        incarnation: Incarnation(incarnation),
        number,
    }
}

fn response_to(from: NodeId, id: CallId) -> Frame {
    Frame {
        head: format!("{from} {id:?}").into(),
        body: Bytes::new(),
    }
}

/// Sends frames of overlapping incarnations in any order. Returns the number of calls that were
/// admitted twice.
fn run_dedup(seed: u64) -> usize {
    let mut dedup = ReceivedCommands::new(Incarnation::random(seed));
    let mut prng = Prng(seed);
    let mut tokens = BTreeMap::new();
    let mut admitted = BTreeSet::new();
    let mut repeated = 0;
    let mut doubled = 0;
    for time in 0..400 {
        let from = NodeId(prng.below(2));
        let number = time / 10 + prng.below(8);
        let incarnation = if prng.below(30) == 0 {
            prng.below(4)
        } else {
            (time + prng.below(40)) / 150
        };
        let call = id(incarnation, number);
        let token = dedup.token(from, Incarnation(incarnation));
        // Every frame of a command names the token that its caller knew when it sent the first
        // frame.
        if *tokens.entry((from, call)).or_insert(token) != token {
            continue;
        }
        match dedup.admit(from, call, number.saturating_sub(prng.below(20))) {
            RequestState::New => doubled += usize::from(!admitted.insert((from, call))),
            RequestState::Ended(response) => {
                assert_eq!(response, response_to(from, call));
                repeated += 1;
            }
            RequestState::InProgress | RequestState::Forgotten => {}
        }
        if let Some(&(from, call)) = admitted
            .iter()
            .nth(prng.below(admitted.len() as u64) as usize)
        {
            dedup.cache_response(from, call, &response_to(from, call));
        }
    }
    assert!(
        admitted.len() > 20 && repeated > 0,
        "seed {seed}: too few calls were admitted or repeated"
    );
    doubled
}

#[test]
fn dedup_random_frames_admits_each_call_once() {
    assert_eq!((0..50).map(run_dedup).sum::<usize>(), 0);
    crate::mutation::ON.set(Some("rpc/token-reused"));
    assert!((0..50).any(|seed| run_dedup(seed) > 0));
}

#[test]
fn dedup_over_limit_evicts_and_ignores() {
    let mut dedup = ReceivedCommands::new(Incarnation::random(0));
    dedup.token(CALLER, Incarnation(1));
    let large = Frame {
        head: Bytes::new(),
        body: vec![0; RESPONSE_BYTES_MAX].into(),
    };
    for number in 0..2 {
        assert_eq!(dedup.admit(CALLER, id(1, number), 0), RequestState::New);
        dedup.cache_response(CALLER, id(1, number), &large);
    }
    assert!(matches!(
        dedup.admit(CALLER, id(1, 0), 0),
        RequestState::Ended(_)
    ));
    assert!(matches!(
        dedup.admit(CALLER, id(1, 1), 0),
        RequestState::Forgotten
    ));
    assert!(
        (2..=CALLS_MAX as u64)
            .all(|number| dedup.admit(CALLER, id(1, number), 0) == RequestState::New)
    );
    assert!(matches!(
        dedup.admit(CALLER, id(1, 0), 0),
        RequestState::Forgotten
    ));
    dedup.cache_response(CALLER, id(1, 2), &large);
    assert!(
        matches!(dedup.admit(CALLER, id(1, 2), 0), RequestState::Ended(_)),
        "eviction has freed the cache"
    );
}

#[test]
fn dedup_over_limit_keeps_command_in_progress() {
    let mut dedup = ReceivedCommands::new(Incarnation::random(0));
    dedup.token(CALLER, Incarnation(1));
    dedup.admit(CALLER, id(1, 0), 0);
    let response = response_to(CALLER, id(1, 0));
    for number in 1..=CALLS_MAX as u64 {
        dedup.admit(CALLER, id(1, number), 0);
        dedup.cache_response(CALLER, id(1, number), &response);
    }
    assert_eq!(dedup.admit(CALLER, id(1, 0), 0), RequestState::InProgress);
    assert_eq!(dedup.admit(CALLER, id(1, 1), 0), RequestState::Forgotten);
}

#[test]
fn head_encoding_is_stable_and_damage_never_panics() {
    let call = Head::Call {
        id: id(7, 300),
        floor: 9,
        kind: Kind::Command {
            group: GroupId(5),
            to: Incarnation(4),
        },
    };
    let response = Head::Response {
        id: id(7, 1),
        incarnation: Incarnation(4),
        leader: Some(NodeId(2)),
        outcome: Err(Error::unknown("x")),
    };
    let mut prng = Prng(1);
    for (head, bytes) in [
        (call, &b"\x01\x00\x07\xac\x02\x09\x03\x05\x04"[..]),
        (response, b"\x01\x01\x07\x01\x04\x01\x02\x01\x03\x01x"),
    ] {
        let frame = head.frame(Bytes::new());
        assert_eq!(
            (&frame.head[..], Head::of(&frame)),
            (bytes, Some(head.clone()))
        );
        let read = |bytes: &[u8]| {
            Head::of(&Frame {
                head: Bytes::copy_from_slice(bytes),
                body: Bytes::new(),
            })
        };
        assert!((0..bytes.len()).all(|len| read(&bytes[..len]).is_none()));
        for _ in 0..1000 {
            let mut damaged = bytes.to_vec();
            damaged[prng.below(bytes.len() as u64) as usize] ^= 1 + prng.below(255) as u8;
            assert_ne!(read(&damaged).as_ref(), Some(&head));
        }
    }
}
