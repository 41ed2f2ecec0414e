//! Linearizability: the total order of operations is consistent with real time. It is checked
//! twice: by the log positions in the responses, and independently by the values that were written
//! to and read from each key ([`crate::linearizability`]).

use std::collections::BTreeMap;

use super::{Checked, require, violated};
use crate::cluster::{History, Operation, OperationKind as Kind, OperationResult as Outcome};
use crate::linearizability::{Call, check};

pub(super) const NAME: &str = "linearizability";

pub(super) fn check_at_end(history: &History) -> Checked {
    check_by_position(history)?;
    check_by_value(history)
}

/// Returns the rank of an operation in the total order. Writes get odd ranks, and reads get the
/// even ranks between them.
fn rank(operation: &Operation) -> Option<u64> {
    match operation.result {
        Outcome::Wrote((_, _, writes_before)) => Some(2 * writes_before + 1),
        Outcome::Read { seen, .. } if operation.kind.is_linearizable_read() => Some(2 * seen),
        _ => None,
    }
}

/// Checks that an operation that completed before another operation began precedes it in the total
/// order.
fn check_by_position(history: &History) -> Checked {
    let mut invocations: Vec<_> = history
        .operations()
        .filter_map(|(op, it)| Some((it.invoked, rank(it)?, op)))
        .collect();
    let mut responses: Vec<_> = history
        .operations()
        .filter_map(|(op, it)| Some((it.answered?, rank(it)?, op)))
        .collect();
    invocations.sort_unstable();
    responses.sort_unstable();
    let mut responses = responses.into_iter().peekable();
    // The highest rank of an operation that has been answered, and that operation.
    let mut highest_answered = (0, 0);
    for (invoked, rank, op) in invocations {
        while let Some((_, before, earlier)) = responses.next_if(|(time, _, _)| *time < invoked) {
            highest_answered = highest_answered.max((before, earlier));
        }
        let (before, earlier) = highest_answered;
        require(rank >= before, "linearizable", || {
            format!("operation {op} is at {rank}, though {earlier} at {before} was answered before")
        })?;
    }
    Ok(())
}

/// Checks that each key behaves like a linearizable register.
fn check_by_value(history: &History) -> Checked {
    let mut keys: BTreeMap<u64, Vec<Call>> = BTreeMap::new();
    for (op, operation) in history.operations() {
        let from = operation.invoked.0;
        let upto = operation.answered.map(|time| time.0);
        let call = match operation.result {
            Outcome::Wrote(_) => Call::write(from, upto, op),
            // The write may take effect at any later time, or never.
            Outcome::Unknown | Outcome::Open if operation.kind == Kind::Write => {
                Call::write(from, None, op)
            }
            Outcome::Read { value, .. } if operation.kind.is_linearizable_read() => {
                Call::read(from, upto.unwrap_or(u64::MAX), value)
            }
            _ => continue,
        };
        keys.entry(operation.key).or_default().push(call);
    }
    for (key, calls) in keys {
        if let Err(reason) = check(&calls) {
            return violated(
                "each key is a linearizable register",
                format!("key {key}: {reason}"),
            );
        }
    }
    Ok(())
}
