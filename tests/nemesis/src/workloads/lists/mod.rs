//! [`Lists`]: transactions that read lists and append to lists, which is the list-append workload
//! of Elle (Kingsbury and Alvaro 2020).

mod checker;
#[cfg(test)]
mod tests;

use std::fs;
use std::ops::Range;
use std::time::Instant;

use anyhow::Result;

pub(crate) use self::checker::Consistency;
use super::history::{History, Operation, in_time_order, summary};
use super::store::{Action, Step};
use super::{Client, Successes, Verdict, Workload};
use crate::cluster::NemesisCluster;
use crate::systems::System;

/// Maximum number of keys in a transaction.
const STEPS_MAX: u64 = 3;

pub(crate) struct Lists<'a> {
    history: History<'a>,
    consistency: Consistency,
}

impl<'a> Lists<'a> {
    pub(crate) fn new(system: &'a dyn System) -> Self {
        Self {
            history: History::new(system, "list"),
            consistency: system.consistency(),
        }
    }
}

impl Workload for Lists<'_> {
    fn name(&self) -> &'static str {
        "lists"
    }

    fn clients(&self) -> u64 {
        4
    }

    fn run_client(&self, client: Client<'_>) -> Result<()> {
        self.history.run_client(client, |random| {
            let mut keys = self.history.active_keys();
            let count = random.between(1, STEPS_MAX);
            let step = |_| {
                let key = keys.swap_remove(random.below(keys.len() as u64) as usize);
                let is_read = random.below(5) < 3;
                Step {
                    key,
                    action: if is_read {
                        Action::Read
                    } else {
                        Action::Append(self.history.next_value())
                    },
                }
            };
            (0..count).map(step).collect()
        })
    }

    fn successes(&self) -> &Successes {
        &self.history.successes
    }

    fn read_final_state(&self, cluster: &NemesisCluster) -> Result<()> {
        self.history.read_all_keys(cluster)
    }

    fn read_backup(&self, cluster: &NemesisCluster, time: &Range<Instant>) -> Result<()> {
        self.history
            .read_backup(cluster, time, &self.history.all_reads())
    }

    fn check(&self, cluster: &NemesisCluster) -> Result<Vec<Verdict>> {
        let operations = self.history.operations();
        fs::write(cluster.directory.join("lists.edn"), edn(&operations))?;
        let result = checker::check(&operations, self.consistency).map(|()| summary(&operations));
        Ok(vec![Verdict {
            checker: "lists",
            detects_stale_reads: true,
            result,
        }])
    }
}

/// Returns the steps of a transaction in Elle's notation, with the lists that were read if `reads`
/// has them.
fn describe(steps: &[Step], reads: Option<&Vec<Vec<u64>>>) -> String {
    let describe = |(index, Step { key, action }): (usize, &Step)| match (action, reads) {
        (Action::Append(value) | Action::Write(value), _) => format!("[:append \"{key}\" {value}]"),
        (Action::Read, Some(reads)) => {
            format!("[:r \"{key}\" {:?}]", reads[index]).replace(',', "")
        }
        (Action::Read, None) => format!("[:r \"{key}\" nil]"),
    };
    format!(
        "[{}]",
        steps
            .iter()
            .enumerate()
            .map(describe)
            .collect::<Vec<_>>()
            .join(" ")
    )
}

/// Returns the history in Jepsen's format.
fn edn(operations: &[Operation]) -> String {
    let mut lines = Vec::new();
    for operation in operations {
        let Operation {
            process,
            invoked,
            completed,
            steps,
            outcome,
        } = operation;
        let mut add = |time: u64, kind, reads| {
            let value = describe(steps, reads);
            lines.push((
                time,
                format!(":time {time}, :process {process}, :type :{kind}, :f :txn, :value {value}"),
            ));
        };
        add(*invoked, "invoke", None);
        match outcome {
            Ok(reads) => add(*completed, "ok", Some(reads)),
            Err(_) => add(
                *completed,
                if operation.may_have_happened() {
                    "info"
                } else {
                    "fail"
                },
                None,
            ),
        }
    }
    let lines = in_time_order(lines)
        .enumerate()
        .map(|(index, line)| format!("{{:index {index}, {line}}}"));
    lines.collect::<Vec<_>>().join("\n") + "\n"
}
