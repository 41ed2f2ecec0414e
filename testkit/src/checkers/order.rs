//! FIFO order: the writes of one incarnation of a node appear in the log in the order in which they
//! were proposed.

use std::collections::BTreeMap;

use super::{Checked, require};
use crate::cluster::{History, OperationResult as Outcome};

pub(super) const NAME: &str = "order";

pub(super) fn check_at_end(history: &History) -> Checked {
    let mut newest = BTreeMap::new();
    for (op, operation) in history.operations() {
        if let Outcome::Wrote((index, offset, _)) = operation.result {
            let before = newest.insert(operation.asked, (index, offset));
            require(
                before < Some((index, offset)),
                "first in, first out",
                || format!("command {op} is at {index}.{offset}, an earlier one at {before:?}"),
            )?;
        }
    }
    Ok(())
}
