//! [`holds_map`]: recognizes a stopped host of partitions by its group 0.

use std::sync::Arc;

use quorate_node::internal::{History, HistoryError, Until, entries_until};
use quorate_node::low_level::Applier;

use crate::map::machine::{LatestMap, MapMachine, VERSION};

/// Returns whether `history` is the log of a map with partitions. No file names the service, so the
/// log is applied to the map's state machine. Blocks.
pub fn holds_map(history: &mut dyn History) -> bool {
    let latest = Arc::new(LatestMap::default());
    let machine = MapMachine::new(Arc::default(), latest.clone(), VERSION);
    // The log of another service fails at its snapshot or at its first command.
    let _ = replay(history, machine);
    !latest.get().partitions.is_empty()
}

fn replay(history: &mut dyn History, machine: MapMachine) -> Result<(), HistoryError> {
    let base = history.base(Until::End)?;
    let mut applier = Applier::new(machine, base.membership().clone());
    base.restore_into(applier.erased_mut())?;
    for entries in entries_until(history, applier.applied(), Until::End) {
        applier.apply_all(&entries?)?;
    }
    Ok(())
}
