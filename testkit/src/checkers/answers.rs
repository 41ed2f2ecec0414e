//! Responses are truthful: no acknowledged write is lost, no rejected write is applied, and no write is applied twice.

use super::{Checked, require};
use crate::cluster::{History, Ledger, OperationResult as Outcome};

pub(super) const NAME: &str = "answers";

/// Checks the whole history against the final state. All nodes have that state at the end of a run.
pub(super) fn ended(history: &History, ledger: &Ledger) -> Checked {
    require(ledger.doubled.is_empty(), "no command is applied twice", || format!("{:?}", ledger.doubled))?;
    for (op, operation) in history.operations() {
        match (&operation.result, ledger.applied.get(&op)) {
            (Outcome::Wrote(answer), at) => {
                require(at == Some(&(answer.0, answer.1)), "nothing acknowledged is lost", || {
                    format!("command {op} was answered {answer:?}, and is at {at:?}")
                })?;
            }
            (Outcome::Failed, at) => require(at.is_none(), "what was refused did not happen", || {
                format!("command {op} of {operation:?} is at {at:?}")
            })?,
            _ => {}
        }
    }
    Ok(())
}
