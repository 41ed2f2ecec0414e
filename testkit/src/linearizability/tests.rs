//! Tests of the checker: known histories, small histories compared with a brute-force search, and
//! large histories.

use super::*;
use crate::Random;

fn is_linearizable(calls: &[Call]) -> bool {
    check(calls).is_ok()
}

#[test]
fn sequential_history_fails_only_on_stale_read() {
    assert!(is_linearizable(&[]));
    let good = [
        Call::write(0, Some(1), 5),
        Call::read(2, 3, Some(5)),
        Call::write(4, Some(5), 6),
        Call::read(6, 7, Some(6)),
    ];
    assert!(is_linearizable(&good));
    let stale = [
        Call::write(0, Some(1), 5),
        Call::write(2, Some(3), 6),
        Call::read(4, 5, Some(5)),
    ];
    assert_eq!(
        check(&stale),
        Err(NotLinearizable::BothFirst {
            one: Some(5),
            other: Some(6)
        })
    );
}

#[test]
fn overlapping_calls_need_one_consistent_order() {
    let write = Call::write(0, Some(10), 1);
    assert!(is_linearizable(&[
        write,
        Call::read(1, 2, None),
        Call::read(3, 4, Some(1))
    ]));
    assert!(
        !is_linearizable(&[write, Call::read(1, 2, Some(1)), Call::read(3, 4, None)]),
        "a read saw the write, and a later read missed it"
    );
}

#[test]
fn reads_seeing_writes_in_different_orders_fail() {
    let writes = [Call::write(0, Some(100), 1), Call::write(0, Some(100), 2)];
    let reads = [
        Call::read(10, 11, Some(1)),
        Call::read(12, 13, Some(2)),
        Call::read(14, 15, Some(1)),
    ];
    assert!(!is_linearizable(&[&writes[..], &reads[..]].concat()));
    assert!(is_linearizable(&[&writes[..], &reads[..2]].concat()));
}

#[test]
fn write_without_response_applies_at_most_once_after_invocation() {
    let lost = Call::write(5, None, 9);
    assert!(is_linearizable(&[
        lost,
        Call::read(6, 7, None),
        Call::read(100, 101, Some(9))
    ]));
    assert!(is_linearizable(&[lost, Call::read(100, 101, None)]));
    assert!(
        !is_linearizable(&[Call::read(1, 2, Some(9)), lost]),
        "the value was read before the write was invoked"
    );
    let other = Call::write(20, Some(21), 3);
    let reads = [Call::read(10, 11, Some(9)), Call::read(30, 31, Some(9))];
    assert!(
        !is_linearizable(&[&[lost, other][..], &reads[..]].concat()),
        "the write would take effect twice"
    );
}

#[test]
fn unwritten_or_duplicate_value_fails() {
    let history = [Call::write(0, Some(1), 5), Call::read(2, 3, Some(6))];
    assert_eq!(
        check(&history),
        Err(NotLinearizable::FromNowhere { value: Some(6) })
    );
    let twice = [Call::write(0, Some(1), 5), Call::write(2, Some(3), 5)];
    assert_eq!(
        check(&twice),
        Err(NotLinearizable::WrittenTwice { value: 5 })
    );
}

/// Returns whether some order of the calls in `left` is consistent with real time and explains all
/// reads, by brute force.
fn brute_force(calls: &[Call], left: &mut Vec<usize>, value: Option<u64>) -> bool {
    if left.iter().all(|at| calls[*at].answered.is_none()) {
        return true;
    }
    let soonest = left
        .iter()
        .filter_map(|at| calls[*at].answered)
        .min()
        .unwrap_or(u64::MAX);
    for position in 0..left.len() {
        let call = calls[left[position]];
        let value = match call.action {
            _ if call.invoked > soonest => continue,
            Action::Write(value) => Some(value),
            Action::Read(saw) if saw == value => saw,
            Action::Read(_) => continue,
        };
        let at = left.remove(position);
        let found = brute_force(calls, left, value);
        left.insert(position, at);
        if found {
            return true;
        }
    }
    false
}

#[test]
fn small_histories_match_brute_force() {
    let mut random = Random::new(1);
    let mut good = 0;
    let mut bad = 0;
    for _ in 0..4000 {
        let count = random.between(2, 7);
        let calls: Vec<Call> = (0..count)
            .map(|value| {
                let from = random.below(12);
                let upto = from + random.below(6);
                match random.below(5) {
                    0 | 1 => Call::write(from, Some(upto), value),
                    2 => Call::write(from, None, value),
                    _ => Call::read(from, upto, (!random.one_in(4)).then(|| random.below(count))),
                }
            })
            .collect();
        let expected = brute_force(&calls, &mut (0..calls.len()).collect(), None);
        assert_eq!(is_linearizable(&calls), expected, "{calls:?}");
        if expected { good += 1 } else { bad += 1 }
    }
    assert!(
        good > 300 && bad > 300,
        "{good} good, {bad} bad: the test is vacuous"
    );
}

/// Returns a linearizable history of `count` calls by `clients` concurrent clients.
fn recorded(count: u64, clients: u64, random: &mut Random) -> Vec<Call> {
    let mut calls = Vec::new();
    let mut value = None;
    let mut free = vec![0; clients as usize];
    let mut now = 0;
    for op in 0..count {
        now += random.below(3);
        let client = random.below(clients) as usize;
        let from = now.max(free[client]);
        // The call takes effect at `now`, or when its client is free.
        now = from;
        let invoked = from.saturating_sub(random.below(4)).max(free[client]);
        let answered = from + random.below(8);
        free[client] = answered + 1;
        if random.one_in(2) {
            value = Some(op);
            let known = !random.one_in(20);
            calls.push(Call::write(invoked, known.then_some(answered), op));
        } else {
            calls.push(Call::read(invoked, answered, value));
        }
    }
    calls
}

#[test]
fn history_of_10_000_calls_is_checked() {
    let mut random = Random::new(2);
    for _ in 0..3 {
        let mut calls = recorded(10_000, 8, &mut random);
        assert_eq!(check(&calls), Ok(()));
        // Adds a stale read of the first written value.
        let first = calls
            .iter()
            .find(|call| matches!(call.action, Action::Write(_)))
            .copied();
        let last = calls.len() - 1;
        let Some(Call {
            action: Action::Write(old),
            ..
        }) = first
        else {
            panic!("the history has a write")
        };
        let end = calls[last].invoked + 1000;
        calls.push(Call::read(end, end + 1, Some(old)));
        assert!(!is_linearizable(&calls));
    }
}

#[test]
fn write_at_time_0_must_be_seen_by_later_read() {
    let write = Call::write(0, Some(10), 7);
    assert!(check(&[write, Call::read(5, 6, None)]).is_ok());
    assert!(check(&[write, Call::read(11, 12, None)]).is_err());
}
