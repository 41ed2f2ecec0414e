//! Histories with seeded anomalies, which the checker must reject.

use super::Consistency::{Serializable, StrictlySerializable};
use super::checker::check;
use super::edn;
use crate::workloads::history::Operation;
use crate::workloads::store::{Action, Failure, Step};

/// Parses transactions such as `0-9 ok x+1 y=2,3`: the times, the outcome, an append to x, and a
/// read of y.
fn history(transactions: &[&str]) -> Vec<Operation> {
    let number = |text: &str| text.parse::<u64>().expect("a number");
    let step = |word: &&str| {
        let key = word[..1].to_owned();
        let values = &word[2..];
        let action = if word.contains('+') {
            Action::Append(number(values))
        } else {
            Action::Read
        };
        (
            Step { key, action },
            values.split_terminator(',').map(number).collect::<Vec<_>>(),
        )
    };
    let operation = |(process, text): (u64, &&str)| {
        let words: Vec<_> = text.split(' ').collect();
        let (invoked, completed) = words[0].split_once('-').expect("two times");
        let (steps, reads) = words[2..].iter().map(step).unzip();
        let outcome = if words[1] == "ok" {
            Ok(reads)
        } else {
            Err(Failure::new(words[1] == "info", ""))
        };
        Operation {
            process,
            invoked: number(invoked),
            completed: number(completed),
            steps,
            outcome,
        }
    };
    (0..).zip(transactions).map(operation).collect()
}

#[test]
fn valid_history_is_accepted() {
    let transactions = [
        "0-9 ok x+1 y+2",
        "1-2 ok x= y=",
        "3-4 info x+3",
        "3-4 info y+4",
        "3-4 fail x+5",
        "10-11 ok x=1 y+6",
        "12-13 ok x=1,3 y=2,6",
    ];
    assert_eq!(check(&history(&transactions), StrictlySerializable), Ok(()));
}

#[test]
fn seeded_anomalies_are_rejected() {
    for (anomaly, transactions, expected) in [
        (
            "lost append",
            &["0-1 ok x+1", "2-3 ok x+2", "4-5 ok x=2"][..],
            "misses 1",
        ),
        ("doubled append", &["0-1 ok x+1", "2-3 ok x=1,1"], "twice"),
        ("aborted read", &["0-1 fail x+1", "2-3 ok x=1"], "refused"),
        (
            "divergence",
            &["0-9 ok x+1", "0-9 ok x+2", "0-9 ok x=1", "0-9 ok x=2"],
            "diverge",
        ),
        (
            "stale read",
            &["0-1 ok x+1", "2-3 ok x=", "4-5 ok x=1"],
            "misses 1",
        ),
        (
            "read that goes back",
            &["0-9 ok x+1", "2-3 ok x=1", "4-5 ok x="],
            "misses 1",
        ),
        (
            "reordered appends",
            &["0-1 ok x+1", "2-3 ok x+2", "4-5 ok x=2,1"],
            "misses 1",
        ),
        (
            "half a transaction",
            &["0-1 info x+1 y+2", "2-3 ok x=1", "4-5 ok y="],
            "misses 2",
        ),
        (
            "write cycle",
            &["0-9 ok x+1 y+2", "0-9 ok x+3 y+4", "0-9 ok x=1,3 y=4,2"],
            "cycle",
        ),
        (
            "read skew",
            &["0-9 ok x+1 y+2", "0-9 ok x=1 y=", "10-11 ok y=2"],
            "cycle",
        ),
        (
            "write skew",
            &["0-9 ok x= y+1", "0-9 ok y= x+2", "10-11 ok x=2 y=1"],
            "cycle",
        ),
    ] {
        let result = check(&history(transactions), Serializable);
        assert!(
            result.as_ref().is_err_and(|text| text.contains(expected)),
            "{anomaly}: {result:?}"
        );
    }
}

#[test]
fn causal_reverse_is_serializable_but_not_strictly() {
    let history = history(&["1-2 ok x+1", "3-4 ok y+2", "0-9 ok x= y=2", "10-11 ok x=1"]);
    assert_eq!(check(&history, Serializable), Ok(()));
    assert!(check(&history, StrictlySerializable).is_err_and(|text| text.contains("cycle")));
}

#[test]
fn edn_has_invocations_and_completions_in_time_order() {
    let expected = [
        r#"{:index 0, :time 0, :process 0, :type :invoke, :f :txn, :value [[:r "x" nil] [:append "y" 3]]}"#,
        r#"{:index 1, :time 1, :process 1, :type :invoke, :f :txn, :value [[:append "x" 4]]}"#,
        r#"{:index 2, :time 2, :process 1, :type :info, :f :txn, :value [[:append "x" 4]]}"#,
        r#"{:index 3, :time 9, :process 0, :type :ok, :f :txn, :value [[:r "x" [1 2]] [:append "y" 3]]}"#,
    ];
    assert_eq!(
        edn(&history(&["0-9 ok x=1,2 y+3", "1-2 info x+4"]))
            .lines()
            .collect::<Vec<_>>(),
        expected
    );
}
