//! [`Registers`]: reads and writes of single keys, which must be linearizable. The testkit and
//! `porcupine-rs` both check the history.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::time::Instant;

use anyhow::{Result, bail};
use quorate_testkit::linearizability::{self, Call};

use super::history::{ACTIVE_KEYS, History, Operation, in_time_order, summary};
use super::store::{Action, Step};
use super::{Client, Successes, Verdict, Workload};
use crate::cluster::{NemesisCluster, TIMEOUT};
use crate::systems::System;

/// The program that runs `porcupine-rs`.
pub(crate) const PORCUPINE: &str = "nemesis-porcupine";
const FILE: &str = "registers.edn";

pub(crate) struct Registers<'a>(History<'a>);

impl<'a> Registers<'a> {
    pub(crate) fn new(system: &'a dyn System) -> Self {
        Self(History::new(system, "register"))
    }
}

impl Workload for Registers<'_> {
    fn name(&self) -> &'static str {
        "registers"
    }

    fn clients(&self) -> u64 {
        4
    }

    fn run_client(&self, client: Client<'_>) -> Result<()> {
        self.0.run_client(client, |random| {
            let key = self
                .0
                .active_keys()
                .swap_remove(random.below(ACTIVE_KEYS) as usize);
            let action = if random.one_in(2) {
                Action::Read
            } else {
                Action::Write(self.0.next_value())
            };
            vec![Step { key, action }]
        })
    }

    fn successes(&self) -> &Successes {
        &self.0.successes
    }

    fn read_final_state(&self, cluster: &NemesisCluster) -> Result<()> {
        self.0.read_all_keys(cluster)
    }

    fn read_backup(&self, cluster: &NemesisCluster, time: &Range<Instant>) -> Result<()> {
        self.0
            .all_reads()
            .chunks(1)
            .try_for_each(|steps| self.0.read_backup(cluster, time, steps))
    }

    fn check(&self, cluster: &NemesisCluster) -> Result<Vec<Verdict>> {
        let operations = self.0.operations();
        fs::write(cluster.directory.join(FILE), edn(&operations))?;
        let output = cluster.output_of(&format!("{PORCUPINE} {FILE}"), TIMEOUT)?;
        let text = String::from_utf8_lossy(&output.stdout)
            .trim_end()
            .to_owned();
        let porcupine = match output.status.code() {
            Some(0) => Ok(text),
            Some(1) => Err(text),
            _ => bail!("{PORCUPINE} has no verdict: {output:?}"),
        };
        let own = check(&operations).map(|()| summary(&operations));
        let verdict = |(checker, result)| Verdict {
            checker,
            detects_stale_reads: true,
            result,
        };
        Ok([("registers", own), ("porcupine", porcupine)]
            .map(verdict)
            .into())
    }
}

/// Checks the history with the testkit.
fn check(operations: &[Operation]) -> Result<(), String> {
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for operation in operations
        .iter()
        .filter(|operation| operation.may_have_happened())
    {
        let Operation {
            invoked,
            completed,
            steps,
            outcome,
            ..
        } = operation;
        let call = match (steps[0].action, outcome) {
            (Action::Write(value), _) => {
                Call::write(*invoked, outcome.is_ok().then_some(*completed), value)
            }
            (_, Ok(read)) => Call::read(*invoked, *completed, read[0].first().copied()),
            (_, Err(_)) => continue,
        };
        keys.entry(&steps[0].key).or_default().push(call);
    }
    keys.iter().try_for_each(|(key, calls)| {
        linearizability::check(calls).map_err(|why| format!("{key}: {why}"))
    })
}

/// Returns the history in the format of Porcupine's key-value tests. That format has no failures: a
/// refused operation and a failed read are omitted, and a write with an unknown outcome has no
/// response.
fn edn(operations: &[Operation]) -> String {
    let mut lines = Vec::new();
    for operation in operations
        .iter()
        .filter(|operation| operation.may_have_happened())
    {
        let Operation {
            process,
            invoked,
            completed,
            steps,
            outcome,
        } = operation;
        let (function, argument, result) = match (steps[0].action, outcome) {
            (Action::Write(value), _) => ("put", format!("\"{value}\""), format!("\"{value}\"")),
            (_, Ok(read)) => {
                let value = read[0].first().map_or_default(u64::to_string);
                ("get", "nil".to_owned(), format!("\"{value}\""))
            }
            (_, Err(_)) => continue,
        };
        let key = &steps[0].key;
        let line = |kind, value| {
            format!(
                "{{:process {process}, :type :{kind}, :f :{function}, :key \"{key}\", :value {value}}}\n"
            )
        };
        lines.push((*invoked, line("invoke", argument)));
        lines.extend(outcome.is_ok().then(|| (*completed, line("ok", result))));
    }
    in_time_order(lines).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::store::Failure;

    /// Returns a write of 7 with this outcome, and a later read of `read`.
    fn write_and_read(outcome: Result<Vec<Vec<u64>>, Failure>, read: &[u64]) -> [Operation; 2] {
        let steps = |action| {
            vec![Step {
                key: "k".to_owned(),
                action,
            }]
        };
        let read = Ok(vec![read.to_vec()]);
        [
            Operation {
                process: 0,
                invoked: 0,
                completed: 1,
                steps: steps(Action::Write(7)),
                outcome,
            },
            Operation {
                process: 1,
                invoked: 2,
                completed: 3,
                steps: steps(Action::Read),
                outcome: read,
            },
        ]
    }

    #[test]
    fn read_after_write_must_match_its_outcome() {
        for (outcome, may_see, may_miss) in [
            (Ok(vec![Vec::new()]), true, false),
            (Err(Failure::unknown("timeout")), true, true),
            (Err(Failure::refused("no leader")), false, true),
        ] {
            assert_eq!(
                check(&write_and_read(outcome.clone(), &[7])).is_ok(),
                may_see
            );
            assert_eq!(check(&write_and_read(outcome, &[])).is_ok(), may_miss);
        }
    }

    #[test]
    fn edn_of_unknown_write_has_no_response() {
        let expected = [
            r#"{:process 0, :type :invoke, :f :put, :key "k", :value "7"}"#,
            r#"{:process 1, :type :invoke, :f :get, :key "k", :value nil}"#,
            r#"{:process 1, :type :ok, :f :get, :key "k", :value "7"}"#,
        ];
        let history = edn(&write_and_read(Err(Failure::unknown("timeout")), &[7]));
        assert_eq!(history.lines().collect::<Vec<_>>(), expected);
    }
}
