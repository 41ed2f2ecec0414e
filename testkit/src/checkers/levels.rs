//! Read levels: each read sees at least what its level guarantees. At any level, a read sees the
//! state after some prefix of the committed commands, never a partial command or a state that no
//! replica has had.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::Time;
use quorate_node::ReadLevel;

use super::{Checked, require};
use crate::cluster::{
    History, IN_SESSION, KEYS, Ledger, Operation, OperationKind as Kind, OperationResult as Outcome,
};

pub(super) const NAME: &str = "levels";

pub(super) fn check_at_end(history: &History, ledger: &Ledger) -> Checked {
    let order = CommandOrder::of(ledger);
    let acknowledged = AcknowledgedWrites::of(history);
    for (op, operation) in history.operations() {
        let (Kind::Read { level, floor }, Outcome::Read { seen, value }) =
            (operation.kind, &operation.result)
        else {
            continue;
        };
        let expected = order.value_after(operation.key, *seen);
        require(
            expected == *value,
            "every read sees a state that all replicas go through",
            || {
                format!(
                    "read {op} saw {value:?} after {seen} commands, of which the last is {expected:?}"
                )
            },
        )?;
        let (seen_min, property) = match level {
            ReadLevel::AtLeast(_) => (floor, "a read at level `AtLeast` sees the requested write"),
            ReadLevel::Stale { max_lag } => (
                acknowledged.seen_min(operation, max_lag),
                "a stale read keeps its staleness bound",
            ),
            _ => continue,
        };
        require(*seen >= seen_min, property, || {
            format!("read {op} saw {seen} commands, not {seen_min}: {operation:?}")
        })?;
    }
    Ok(())
}

/// For each key, its commands in log order. Each command is paired with the number of earlier
/// commands on all keys.
struct CommandOrder(BTreeMap<u64, Vec<(u64, u64)>>);

impl CommandOrder {
    fn of(ledger: &Ledger) -> Self {
        let mut by_position: Vec<_> = ledger
            .applied
            .iter()
            .map(|(command, at)| (*at, *command))
            .collect();
        by_position.sort_unstable();
        let mut keys: BTreeMap<u64, Vec<(u64, u64)>> = BTreeMap::new();
        for (before, (_, command)) in (0..).zip(by_position) {
            if command & IN_SESSION == 0 {
                keys.entry(command % KEYS)
                    .or_default()
                    .push((before, command));
            }
        }
        Self(keys)
    }

    /// Returns the value of `key` after the first `seen` commands.
    fn value_after(&self, key: u64, seen: u64) -> Option<u64> {
        let commands = self.0.get(&key)?;
        let upto = commands.partition_point(|(before, _)| *before < seen);
        commands[..upto].last().map(|(_, command)| *command)
    }
}

/// Pairs of a time and the number of commands that acknowledged writes had proved committed by
/// then, both ascending.
struct AcknowledgedWrites(Vec<(Time, u64)>);

impl AcknowledgedWrites {
    fn of(history: &History) -> Self {
        let writes = history
            .operations()
            .filter_map(|(_, operation)| match operation.result {
                Outcome::Wrote((_, _, before)) => Some((operation.answered?, before + 1)),
                _ => None,
            });
        let mut answered: Vec<_> = writes.collect();
        answered.sort_unstable();
        let mut highest = 0;
        for (_, known) in &mut answered {
            highest = highest.max(*known);
            *known = highest;
        }
        Self(answered)
    }

    /// Returns the minimum number of commands that `read` must see if it may lag by `max_lag`.
    fn seen_min(&self, read: &Operation, max_lag: Duration) -> u64 {
        let lag = u64::try_from(max_lag.as_nanos()).unwrap_or(u64::MAX);
        let Some(cutoff) = read.invoked.0.checked_sub(lag) else {
            return 0;
        };
        let upto = self.0.partition_point(|(time, _)| time.0 < cutoff);
        self.0[..upto].last().map_or(0, |(_, known)| *known)
    }
}
