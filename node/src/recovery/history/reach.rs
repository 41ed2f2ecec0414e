//! [`Reach`]: the state that a history has at a requested end, if the history proves that no write
//! before that end is missing.

use quorate_consensus_api::{ChangePosition, LogTime};

use crate::recovery::history::{Base, History, HistoryError, Until, entries_until};

/// The way to the state at an [`Until`].
pub(crate) struct Reach {
    /// The state at which the replay of entries begins.
    pub(crate) base: Base,
    /// The first position that does not take effect.
    pub(crate) end: ChangePosition,
    /// The log time of the state.
    pub(crate) time: LogTime,
}

impl Reach {
    /// Reads the entries of `history` between its base and `until`. Blocks.
    pub(crate) fn of(history: &mut dyn History, until: Until) -> Result<Self, HistoryError> {
        let info = history.info();
        if info.is_local && !matches!(until, Until::Position(_)) {
            let end = ChangePosition::after_entry(info.last);
            let cause =
                "the backup was taken without a majority, so it may lack acknowledged writes";
            return Err(HistoryError::Unreachable {
                cause: cause.to_owned(),
                ranges: vec![(end, end)],
                remedy: Some("use another backup".to_owned()),
            });
        }
        let base = history.base(until)?;
        let mut time = base.time();
        let mut kept = entries_until(&mut *history, base.index(), until);
        for piece in &mut kept {
            let times = piece?.into_iter().map(|entry| entry.time);
            time = times.fold(time, LogTime::max);
        }
        let end = kept.next_position();
        let reach = Self { base, end, time };
        if let Until::Time(requested) = until {
            reach.check_time(history, requested)?;
        }
        Ok(reach)
    }

    /// Checks that this is the state at the wall time `requested`.
    fn check_time(&self, history: &dyn History, requested: LogTime) -> Result<(), HistoryError> {
        let info = history.info();
        let show = Until::Time;
        let contains = |(from, to): &&(LogTime, LogTime)| (*from..=*to).contains(&requested);
        if let Some((from, to)) = info.clock_faults.iter().find(contains) {
            return Err(HistoryError::Unreachable {
                cause: format!(
                    "log time differed from the wall clocks between {} and {}, so {} does not identify a state",
                    show(*from),
                    show(*to),
                    show(requested)
                ),
                ranges: Vec::new(),
                remedy: Some("list the commands, and use a position".to_owned()),
            });
        }
        // An end is excluded, so the millisecond after the last entry names its state.
        let complete_until = info
            .complete_until
            .max(LogTime(self.time.0.saturating_add(1)));
        if self.end.index <= info.last || requested <= complete_until {
            return Ok(());
        }
        Err(HistoryError::Unreachable {
            cause: format!(
                "the source ends at {}, so it may lack writes before {}",
                show(complete_until),
                show(requested)
            ),
            ranges: vec![(self.end, self.end)],
            remedy: Some("check the time and its zone".to_owned()),
        })
    }
}
