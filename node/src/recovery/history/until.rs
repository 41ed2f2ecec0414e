//! [`Until`]: the point at which a replay or a restore ends.

use std::fmt;
use std::str::FromStr;

use jiff::fmt::temporal::Pieces;
use jiff::{Span, SpanRelativeTo, Timestamp};
use quorate_consensus_api::{ChangePosition, Clock, Index, LogTime};
use thiserror::Error;

use crate::recovery::backup::Utc;
use crate::system_clock::SystemClock;

/// The point at which a replay or a restore ends. The point itself is always excluded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Until {
    /// Includes the whole history.
    #[default]
    End,
    /// Stops before the command at this position. `17.2` includes the entries up to 16, and the
    /// commands 0 and 1 of entry 17. `17.0` includes nothing of entry 17, whatever its kind. An
    /// offset beyond the last command includes the whole entry.
    Position(ChangePosition),
    /// Stops before the first entry that was proposed at this wall time or later, by the members'
    /// clocks. All commands of an entry have the same time. A time that the clocks have skipped or
    /// repeated is refused.
    Time(LogTime),
    /// Stops before the first entry whose log time is this time or later. Log time differs from the
    /// wall time only after a step of the clocks.
    LogTime(LogTime),
}

impl Until {
    /// Returns whether this end includes all of the entry `index`, or all of the state after that
    /// entry. `time` is its log time, which this method also takes as its wall time.
    pub fn includes(self, index: Index, time: LogTime) -> bool {
        match self {
            Self::End => true,
            Self::Position(position) => index < position.index,
            Self::Time(end) | Self::LogTime(end) => time < end,
        }
    }
}

impl From<ChangePosition> for Until {
    fn from(position: ChangePosition) -> Self {
        Self::Position(position)
    }
}

impl From<LogTime> for Until {
    fn from(time: LogTime) -> Self {
        Self::Time(time)
    }
}

impl fmt::Display for Until {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::End => f.write_str("end"),
            Self::Position(position) => position.fmt(f),
            Self::Time(time) | Self::LogTime(time) => write!(f, "{:.3}", Utc(*time)),
        }
    }
}

/// The error for text that is not an [`Until`].
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("invalid position or time {text:?}: {remedy}")]
pub struct ParseUntilError {
    text: String,
    remedy: &'static str,
}

/// Parses `end`, a position (`17.2`, `17`), a time with its zone (`2027-01-02T08:58:44Z`), or an age
/// by this machine's clock (`5m ago`).
impl FromStr for Until {
    type Err = ParseUntilError;

    fn from_str(text: &str) -> Result<Self, ParseUntilError> {
        parse(text, SystemClock::new().wall()).map_err(|remedy| ParseUntilError {
            text: text.to_owned(),
            remedy,
        })
    }
}

const FORMS: &str = "use a position such as 17.2, a time such as 2027-01-02T08:58:44Z, or an age such as \"5m ago\"";
const ADD_ZONE: &str = "add the time zone: Z for UTC, or an offset such as +01:00";

/// Parses `text` at the time `now`. The error is the remedy.
fn parse(text: &str, now: LogTime) -> Result<Until, &'static str> {
    let text = text.trim().to_ascii_lowercase();
    if text == "end" {
        return Ok(Until::End);
    }
    if let Ok(index) = text.parse() {
        let index = Index(index);
        return Ok(Until::Position(ChangePosition { index, offset: 0 }));
    }
    if let Ok(position) = text.parse() {
        return Ok(Until::Position(position));
    }
    if let Some(age) = text.strip_suffix("ago") {
        let age = parse_age_millis(age.trim_end()).ok_or(FORMS)?;
        return Ok(Until::Time(LogTime(now.0.saturating_sub(age))));
    }
    if let Some(time) = parse_time(&text) {
        return Ok(Until::Time(time));
    }
    let local = text.trim_end_matches(char::is_alphabetic).trim_end();
    let is_local = Pieces::parse(local).is_ok_and(|pieces| pieces.offset().is_none());
    let lacks_zone = !text.ends_with('z') && local.contains(':') && is_local;
    Err(if lacks_zone { ADD_ZONE } else { FORMS })
}

/// Parses a duration such as `1h30m`.
fn parse_age_millis(text: &str) -> Option<u64> {
    // jiff reads `1,000s` as one second.
    if text.contains(',') {
        return None;
    }
    let span: Span = text.parse().ok()?;
    let age = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    u64::try_from(age.as_millis()).ok()
}

/// Parses a date, a time and a zone, in lower case. A fraction is rounded up to milliseconds, so
/// that the same log times precede it.
fn parse_time(text: &str) -> Option<LogTime> {
    // jiff reads a leap second as the second before it.
    if text.contains(":60") {
        return None;
    }
    // `date` and people write the zone as a separate word.
    let zones = [
        ("utc", "z"),
        ("gmt", "z"),
        (" z", "z"),
        (" +", "+"),
        (" -", "-"),
    ];
    let joined = zones
        .iter()
        .fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
    // jiff accepts offsets up to 25:59, which RFC 3339 does not.
    let offset = Pieces::parse(&joined).ok()?.to_numeric_offset()?;
    if offset.seconds().abs() >= 24 * 3600 {
        return None;
    }
    let time: Timestamp = joined.parse().ok()?;
    let nanos = u128::try_from(time.as_nanosecond()).ok()?;
    u64::try_from(nanos.div_ceil(1_000_000)).ok().map(LogTime)
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Prng;

    use super::*;

    /// 2027-01-02T08:58:44Z.
    const NOW: LogTime = LogTime(1_798_880_324_000);

    #[test]
    fn until_in_usual_forms_parses_exactly() {
        let position = |index, offset| {
            let index = Index(index);
            Until::Position(ChangePosition { index, offset })
        };
        let time = |millis| Until::Time(LogTime(NOW.0.saturating_add_signed(millis)));
        for (text, until) in [
            ("17.2", position(17, 2)),
            (" 17\r", position(17, 0)),
            ("END", Until::End),
            ("2027-01-02T08:58:44Z", time(0)),
            ("2027-01-02 08:58:44 UTC", time(0)),
            ("2027-01-02 09:58:44.25+01:00", time(250)),
            ("2027-01-02T03:28:44,000000001-0530", time(1)),
            ("2027-01-02 10:58 +02", time(-44_000)),
            ("2027-01-02 09:58:44.5 +01:00", time(500)),
            ("5m ago", time(-300_000)),
            ("5M ago", time(-300_000)),
            ("1d ago", time(-86_400_000)),
            ("1 hour 30 MIN ago", time(-5_400_000)),
        ] {
            assert_eq!(parse(text, NOW), Ok(until), "{text}");
        }
    }

    #[test]
    fn until_invalid_text_names_remedy() {
        for text in [
            "2027-01-02 08:58:44",
            "2027-01-02T08:58",
            "2027-01-02 08:58:44 CET",
        ] {
            assert_eq!(parse(text, NOW), Err(ADD_ZONE), "{text}");
        }
        for text in [
            "",
            "17.",
            "-1",
            "5 ago",
            "5m",
            "-5m ago",
            "1,000s ago",
            "1 month ago",
            "2016-12-31T23:59:60Z",
            "08:58",
            "2027-01-02",
            "2027-02-29T00:00Z",
            "2027-01-02T24:00Z",
            "2027-01-02T08:58+25:00",
            "2027-01-02T08:58-24:00",
            "2027-01-02T08:58+26:00",
            "1969-12-31T23:59Z",
        ] {
            assert_eq!(parse(text, NOW), Err(FORMS), "{text}");
        }
    }

    #[test]
    fn until_random_time_in_any_zone_round_trips_and_damage_never_panics() {
        const DAY_MILLIS: u64 = 86_400_000;
        for seed in 0..2000 {
            let mut random = Prng(seed);
            let time = DAY_MILLIS + random.below(200_000 * DAY_MILLIS);
            let until = Until::Time(LogTime(time));
            assert_eq!(parse(&until.to_string(), NOW), Ok(until), "seed {seed}");
            let minutes = random.below(24 * 60);
            let (sign, local) = if seed % 2 == 0 {
                ('+', time + minutes * 60_000)
            } else {
                ('-', time - minutes * 60_000)
            };
            let zone = format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60);
            let mut text = Until::Time(LogTime(local)).to_string().replace('Z', &zone);
            assert_eq!(parse(&text, NOW), Ok(until), "seed {seed}");
            let at = random.below(text.len() as u64) as usize;
            let signs = ["", "9", "99999999999999999999", "-", ":", " ", "\u{e9}"];
            text.replace_range(at..=at, signs[random.below(7) as usize]);
            let _ = parse(&text, NOW);
        }
    }
}
