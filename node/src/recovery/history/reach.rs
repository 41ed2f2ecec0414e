//! [`Reach`]: the state that a history has at a requested end, if the history proves that no write
//! before that end is missing.

use quorate_consensus_api::{ChangePosition, LogTime};

use crate::recovery::history::{
    Base, History, HistoryError, HistoryInfo, Until, WallTimes, entries_until,
};

/// The way to the state at an [`Until`].
pub(crate) struct Reach {
    /// The state at which the replay of entries begins.
    pub(crate) base: Base,
    /// The first position that does not take effect.
    pub(crate) end: ChangePosition,
    /// The wall time of the state.
    pub(crate) time: LogTime,
    pub(crate) wall_times: WallTimes,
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
        let wall_times = WallTimes::of(history);
        let translated = wall_times.translate(until)?;
        let base = history.base(translated);
        let base = base.map_err(|error| with_translation(error, until, translated))?;
        let mut time = base.time();
        let mut kept = entries_until(&mut *history, base.index(), translated);
        for piece in &mut kept {
            let times = piece?.into_iter().map(|entry| entry.time);
            time = times.fold(time, LogTime::max);
        }
        let reach = Self {
            base,
            end: kept.next_position(),
            time: wall_times.wall_of(time),
            wall_times,
        };
        match until {
            Until::Time(wall) => {
                check_clock_faults(history.info(), wall)?;
                reach.check_complete(history.info(), wall)?;
            }
            Until::LogTime(time) => {
                reach.check_complete(history.info(), reach.wall_times.wall_of(time))?;
            }
            Until::End | Until::Position(_) => {}
        }
        Ok(reach)
    }

    /// Checks that no write before the wall time `requested` is missing.
    fn check_complete(&self, info: &HistoryInfo, requested: LogTime) -> Result<(), HistoryError> {
        let show = Until::Time;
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

/// Checks that the wall time `requested` is in no period whose wall times are unknown.
fn check_clock_faults(info: &HistoryInfo, requested: LogTime) -> Result<(), HistoryError> {
    let show = Until::Time;
    let contains = |(from, to): &&(LogTime, LogTime)| (*from..=*to).contains(&requested);
    let Some((from, to)) = info.clock_faults.iter().find(contains) else {
        return Ok(());
    };
    Err(HistoryError::Unreachable {
        cause: format!(
            "log time differed from the wall clocks between {} and {}, so {} does not identify a state",
            show(*from),
            show(*to),
            show(requested)
        ),
        ranges: Vec::new(),
        remedy: Some("list the commands, and use a position".to_owned()),
    })
}

/// Explains the times in `error`, which a history has returned for `translated`.
fn with_translation(mut error: HistoryError, until: Until, translated: Until) -> HistoryError {
    if let HistoryError::Unreachable { cause, .. } = &mut error
        && let (Until::Time(wall), Until::LogTime(time)) = (until, translated)
        && wall != time
    {
        *cause = format!("{until} is the log time {translated}, and {cause}");
    }
    error
}
