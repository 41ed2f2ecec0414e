//! [`parse_timestamp`]: parses a time of RFC 3339, and the variants that people and `date` write.

use consensus_api::LogTime;

use crate::backup::Utc;

/// The reason why a text is not a timestamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TimestampError {
    /// The time has no zone, or the zone has an ambiguous name.
    NoZone,
    Malformed,
}

/// Parses a date, a time and a zone, in lower case. The seconds are optional. A fraction is rounded
/// up to milliseconds, so that the same log times precede it.
pub(super) fn parse_timestamp(text: &str) -> Result<LogTime, TimestampError> {
    let malformed = TimestampError::Malformed;
    let (date, rest) = text.split_once(['t', ' ']).ok_or(malformed)?;
    let rest = rest.trim_start();
    let zone = rest.trim_start_matches(|sign: char| sign.is_ascii_digit() || ":.,".contains(sign));
    let time = &rest[..rest.len() - zone.len()];
    let local = date_millis(date).ok_or(malformed)? + time_millis(time).ok_or(malformed)?;
    let utc = match zone.trim_start() {
        "z" | "utc" | "gmt" => Some(local),
        name if name.chars().all(char::is_alphabetic) => return Err(TimestampError::NoZone),
        offset => offset_millis(offset).and_then(|offset| local.checked_add_signed(-offset)),
    };
    utc.map(LogTime).ok_or(malformed)
}

/// Parses exactly two digits with a value below `end`.
fn two_digits(text: &str, end: u64) -> Option<u64> {
    let is_valid = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|number| is_valid && *number < end)
}

/// Returns the start of the day `YYYY-MM-DD`, in milliseconds since the Unix epoch.
fn date_millis(date: &str) -> Option<u64> {
    let (year, rest) = date.split_once('-')?;
    let (month, day) = rest.split_once('-')?;
    let month = two_digits(month, 13)?;
    // This is Howard Hinnant's `days_from_civil`, in which years begin in March.
    let year = u64::from(year.parse::<u16>().ok()?).checked_sub(u64::from(month <= 2))?;
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + two_digits(day, 32)?.checked_sub(1)?;
    let days = year * 365 + year / 4 - year / 100 + year / 400 + day_of_year;
    let millis = days.checked_sub(719_468)? * 86_400_000;
    // A day that the month lacks is formatted as another date.
    let exists = Utc(LogTime(millis)).to_string().starts_with(date);
    exists.then_some(millis)
}

/// Parses `HH:MM`, `HH:MM:SS` or `HH:MM:SS.FRACTION`.
fn time_millis(time: &str) -> Option<u64> {
    let (hour, rest) = time.split_once(':')?;
    let (minute, rest) = rest.split_once(':').unwrap_or((rest, "00"));
    let (second, fraction) = rest.split_once(['.', ',']).unwrap_or((rest, "0"));
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let millis: u64 = format!("{fraction:0<3.3}").parse().ok()?;
    let has_remainder = fraction.bytes().skip(3).any(|digit| digit != b'0');
    // Second 60 is a leap second.
    let seconds =
        two_digits(hour, 24)? * 3600 + two_digits(minute, 60)? * 60 + two_digits(second, 61)?;
    Some(seconds * 1000 + millis + u64::from(has_remainder))
}

/// Parses `+HH`, `+HHMM` or `+HH:MM`, or the same with `-`.
fn offset_millis(offset: &str) -> Option<i64> {
    let (hours, rest) = offset.strip_prefix(['+', '-'])?.split_at_checked(2)?;
    let minutes = match rest {
        "" => 0,
        _ => two_digits(rest.strip_prefix(':').unwrap_or(rest), 60)?,
    };
    let millis = i64::try_from((two_digits(hours, 24)? * 60 + minutes) * 60_000).ok()?;
    Some(if offset.starts_with('-') {
        -millis
    } else {
        millis
    })
}
