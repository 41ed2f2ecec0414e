//! Tests of the deduplication table under any frame order, of its limits, and of the encoding of heads.

use std::collections::BTreeSet;

use consensus_api::Prng;

use super::dedup::{ANSWER_BYTES_MAX, Admission, CALLS_MAX, Ledger};
use super::*;

const CALLER: NodeId = NodeId(1);

const fn id(life: u64, number: u64) -> CallId {
    CallId { life: Life(life), number }
}

fn answer_to(from: NodeId, id: CallId) -> Frame {
    Frame { head: format!("{from} {id:?}").into(), body: Bytes::new() }
}

#[test]
fn no_call_is_new_twice_and_none_gets_the_answer_of_another() {
    for seed in 0..50 {
        let (mut dedup, mut dice) = (Ledger::default(), Prng(seed));
        let (mut taken, mut repeated) = (BTreeSet::new(), 0);
        for time in 0..400 {
            let (from, life, number) =
                (NodeId(dice.below(2)), (time + dice.below(40)) / 150, time / 10 + dice.below(8));
            let call = id(life, number);
            match dedup.admit(from, call, number.saturating_sub(dice.below(20))) {
                Admission::New => assert!(taken.insert((from, life, number)), "seed {seed}"),
                Admission::Answered(answer) => {
                    assert_eq!(answer, answer_to(from, call));
                    repeated += 1;
                }
                Admission::Ignored => {}
            }
            if let Some(&(from, life, number)) = taken.iter().nth(dice.below(taken.len() as u64) as usize) {
                dedup.answered(from, id(life, number), &answer_to(from, id(life, number)));
            }
        }
        assert!(taken.len() > 20 && repeated > 0, "seed {seed}: too little has happened");
    }
}

#[test]
fn what_is_beyond_the_limits_is_forgotten_and_then_ignored() {
    let mut dedup = Ledger::default();
    let large = Frame { head: Bytes::new(), body: vec![0; ANSWER_BYTES_MAX].into() };
    for number in 0..2 {
        assert_eq!(dedup.admit(CALLER, id(1, number), 0), Admission::New);
        dedup.answered(CALLER, id(1, number), &large);
    }
    assert!(matches!(dedup.admit(CALLER, id(1, 0), 0), Admission::Answered(_)));
    assert!(matches!(dedup.admit(CALLER, id(1, 1), 0), Admission::Ignored));
    assert!((2..=CALLS_MAX as u64).all(|number| dedup.admit(CALLER, id(1, number), 0) == Admission::New));
    assert!(matches!(dedup.admit(CALLER, id(1, 0), 0), Admission::Ignored));
    dedup.answered(CALLER, id(1, 2), &large);
    assert!(matches!(dedup.admit(CALLER, id(1, 2), 0), Admission::Answered(_)), "its room is free again");
}

#[test]
fn heads_keep_their_bytes_and_damaged_ones_never_panic() {
    let call =
        Head::Call { id: id(7, 300), floor: 9, kind: Kind::Command { group: GroupId(5), to: Life(4) } };
    let answer = Head::Answer {
        id: id(7, 1),
        life: Life(4),
        leader: Some(NodeId(2)),
        outcome: Err(Error::unknown("x")),
    };
    let mut dice = Prng(1);
    for (head, bytes) in [
        (call, &b"\x01\x00\x07\xac\x02\x09\x03\x05\x04"[..]),
        (answer, b"\x01\x01\x07\x01\x04\x01\x02\x01\x03\x01x"),
    ] {
        let frame = head.frame(Bytes::new());
        assert_eq!((&frame.head[..], Head::of(&frame)), (bytes, Some(head.clone())));
        let read =
            |bytes: &[u8]| Head::of(&Frame { head: Bytes::copy_from_slice(bytes), body: Bytes::new() });
        assert!((0..bytes.len()).all(|len| read(&bytes[..len]).is_none()));
        for _ in 0..1000 {
            let mut damaged = bytes.to_vec();
            damaged[dice.below(bytes.len() as u64) as usize] ^= 1 + dice.below(255) as u8;
            assert_ne!(read(&damaged).as_ref(), Some(&head));
        }
    }
}
