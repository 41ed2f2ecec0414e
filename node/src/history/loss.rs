//! [`Loss`]: the part of a history that a restore leaves out.

use std::fmt;

use consensus_api::ChangePosition;

use crate::history::{History, HistoryError, Until, entries_until};

/// The part of a [`History`] that a restore leaves out. Its `Display` output is meant for
/// operators.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Loss {
    /// The first position that is left out. As an [`Until`], it gives the same state.
    pub from: ChangePosition,
}

impl Loss {
    /// Reads `history`, and returns what a restore up to `until` leaves out. Blocks.
    ///
    /// # Errors
    /// [`HistoryError`] if the history does not reach `until`.
    pub fn of(history: &mut dyn History, until: Until) -> Result<Self, HistoryError> {
        let base = history.base(until)?.index();
        let mut kept = entries_until(history, base, until);
        kept.try_for_each(|piece| piece.map(drop))?;
        Ok(Self {
            from: kept.next_position(),
        })
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Everything from position {} on is lost.", self.from)
    }
}
