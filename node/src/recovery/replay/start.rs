//! [`ReplayStart`]: chooses the state at which a replay begins, and restores it.

use std::fmt;

use quorate_consensus_api::{ChangePosition, Failure, Index, StateMachine};
use quorate_replica::Applier;
use quorate_replica::internal::AnyApplier;

use crate::recovery::backup::signature::ServiceSignature;
use crate::recovery::history::{Base, History, HistoryError, Until, WallTimes};
use crate::recovery::replay::cursor::Cursor;
use crate::recovery::replay::{ErrorOf, Replay};
use crate::worker::block_on::block_on;

/// A history with the base of a replay, before the state machine is known.
pub struct ReplayStart {
    history: Box<dyn History>,
    base: Base,
    from: Option<Until>,
    until: Until,
    wall_times: WallTimes,
}

impl ReplayStart {
    /// Finds the newest base before `from`. Without `from`, finds the oldest base from which the
    /// history continues without a gap towards `until`. Blocks.
    ///
    /// # Errors
    /// [`HistoryError`] if the history has no such base.
    pub fn find(
        mut history: Box<dyn History>,
        from: Option<Until>,
        until: Until,
    ) -> Result<Self, HistoryError> {
        let wall_times = WallTimes::of(&mut *history);
        let from = from.map(|from| wall_times.translate(from)).transpose()?;
        let until = wall_times.translate(until)?;
        let base = match from {
            Some(from) => history.base(from)?,
            None => oldest_base(&mut *history, until)?,
        };
        Ok(Self {
            history,
            base,
            from,
            until,
            wall_times,
        })
    }

    /// Like [`find`](Self::find), but begins as early as it can if `since` is a time before the
    /// oldest base, or a time that the clocks have skipped or repeated. Blocks.
    ///
    /// # Errors
    /// As for [`find`](Self::find).
    pub fn find_since(
        mut history: Box<dyn History>,
        since: Until,
        until: Until,
    ) -> Result<Self, HistoryError> {
        let wall_times = WallTimes::of(&mut *history);
        let start = wall_times.translate_start(since);
        let until = wall_times.translate(until)?;
        let (base, from) = match history.base(start) {
            Err(error @ HistoryError::Unreachable { .. }) if matches!(start, Until::LogTime(_)) => {
                let base = oldest_base(&mut *history, until)?;
                if start.includes(base.index(), base.time()) {
                    return Err(error);
                }
                let first = Until::Time(wall_times.wall_of(base.time()));
                tracing::warn!("the replay begins at {first}; the source has no state of {since}");
                (base, None)
            }
            base => (base?, Some(start)),
        };
        Ok(Self {
            history,
            base,
            from,
            until,
            wall_times,
        })
    }

    /// Returns whether the state machine must be opened on a copy of the member's database.
    pub const fn needs_database(&self) -> bool {
        self.base.needs_database()
    }

    /// Returns the history and the base, for a caller that only reads the entries.
    pub fn into_parts(self) -> (Box<dyn History>, Base) {
        (self.history, self.base)
    }

    /// Restores the base into `machine`, and skips to the start. Blocks.
    ///
    /// # Errors
    /// [`ReplayError`](super::ReplayError) if the base is of another service, or if the state at
    /// the start cannot be reached.
    pub fn replay<S: StateMachine>(self, machine: S) -> Result<Replay<S>, ErrorOf<S>> {
        self.base.check_service(&ServiceSignature::of::<S>())?;
        let from = self.from;
        let mut applier = Applier::open(machine, self.base.membership().clone())?;
        let info = self.history.info().clone();
        let mut replay = Replay {
            wall_times: self.wall_times.clone(),
            cursor: self.restore(applier.erased_mut())?,
            applier,
            info,
            failed: None,
        };
        let first = replay.position();
        if let Some(from) = from {
            replay.skip_until(from)?;
        }
        match from {
            Some(Until::Position(from)) if replay.position() < from => {
                Err(ErrorOf::<S>::History(HistoryError::Unreachable {
                    cause: format!("the replay ends before the position {from}"),
                    ranges: vec![(first, replay.position())],
                    remedy: None,
                }))
            }
            _ => Ok(replay),
        }
    }

    /// Restores the base, and returns the cursor after it.
    fn restore(self, applier: &mut AnyApplier) -> Result<Cursor, HistoryError> {
        let held = applier.persisted_index().unwrap_or(Index::ZERO);
        if held > Index::ZERO && !self.needs_database() {
            let problem = format!(
                "the state machine has a state of its own already, up to entry {held}; replay into an empty directory"
            );
            return Err(Failure(problem).into());
        }
        tracing::info!("restoring the state after entry {}", self.base.index());
        self.base.restore_into(applier)?;
        let applied = applier.applied();
        let first = ChangePosition::after_entry(applied);
        let last = ChangePosition::after_entry(self.history.info().last).max(first);
        // A database may be ahead of the base, and `until` may precede `from`.
        for point in self.from.into_iter().chain([self.until]) {
            if !point.includes(applied, applier.log_time()) {
                return Err(HistoryError::Unreachable {
                    cause: format!("the replay begins at {first}, which is after {point}"),
                    ranges: vec![(first, last)],
                    remedy: None,
                });
            }
        }
        Ok(Cursor::new(self.history, applied, self.until))
    }
}

/// Returns the first base of the newest range of `history` that begins before `until`.
fn oldest_base(history: &mut dyn History, until: Until) -> Result<Base, HistoryError> {
    let ranges = match history.base(ChangePosition::START.into()) {
        Err(HistoryError::Unreachable { ranges, .. }) => ranges,
        base => return base,
    };
    for (position, (first, _)) in ranges.iter().enumerate().rev() {
        let base = history.base((*first).into())?;
        if until.includes(base.index(), base.time()) {
            for (first, last) in ranges.iter().take(position) {
                tracing::warn!(
                    "the commands from {first} to {last} precede a gap, and are left out; replay them until {last}"
                );
            }
            return Ok(base);
        }
    }
    history.base(until)
}

/// Blocks the thread until a history is open, also within a task that has used up its budget.
pub fn wait_for_history<F: Future>(opening: F) -> F::Output {
    block_on(tokio::task::unconstrained(opening))
}

impl fmt::Debug for ReplayStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReplayStart").field(&self.base).finish()
    }
}
