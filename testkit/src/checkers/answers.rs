//! Responses are truthful: no acknowledged write is lost, no rejected write is applied, and no
//! write is applied twice.

use super::{Checked, require};
use crate::cluster::{History, Ledger, OperationResult as Outcome};

pub(super) const NAME: &str = "answers";

/// Checks the whole history against the final state. All nodes have that state at the end of a run.
pub(super) fn check_at_end(history: &History, ledger: &Ledger) -> Checked {
    require(
        ledger.doubled.is_empty(),
        "no command is applied twice",
        || format!("{:?}", ledger.doubled),
    )?;
    for (op, operation) in history.operations() {
        match (&operation.result, ledger.applied.get(&op)) {
            (Outcome::Wrote(response), position) => {
                require(
                    position == Some(&(response.0, response.1)),
                    "no acknowledged write is lost",
                    || format!("command {op} was answered {response:?}, and is at {position:?}"),
                )?;
            }
            (Outcome::Failed, position) => {
                require(
                    position.is_none(),
                    "a rejected write is never applied",
                    || format!("command {op} of {operation:?} is at {position:?}"),
                )?;
            }
            _ => {}
        }
    }
    Ok(())
}
