//! Parsers for durations, such as `500ms`, `1.5s`, `1h30m` or `1d`.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

use crate::decimal::Decimal;

const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// Parses a duration. A number without a unit means milliseconds.
pub fn milliseconds(text: &str) -> Result<Duration, String> {
    parse(text, Duration::from_millis(1))
        .ok_or_else(|| "write a number of milliseconds, or a time such as 500ms or 1.5s".to_owned())
}

/// Parses a duration. A number without a unit means seconds.
pub fn seconds(text: &str) -> Result<Duration, String> {
    parse(text, Duration::from_secs(1))
        .ok_or_else(|| "write a number of seconds, or a time such as 1.5s or 1h30m".to_owned())
}

/// Parses a duration. A number without a unit means hours.
pub fn hours(text: &str) -> Result<Duration, String> {
    parse(text, Duration::from_secs(3600))
        .ok_or_else(|| "write a time, such as 30m or 1d, or a number of hours".to_owned())
}

/// Parses numbers with their units, or a single number of `default_unit`.
fn parse(text: &str, default_unit: Duration) -> Option<Duration> {
    let text = text.trim().to_ascii_lowercase();
    if let (number, "") = Decimal::split(&text)? {
        let nanos = number.times(default_unit.as_nanos())?;
        let seconds = u64::try_from(nanos / NANOS_PER_SECOND).ok()?;
        return Some(Duration::new(seconds, (nanos % NANOS_PER_SECOND) as u32));
    }
    // jiff reads `1,000ms` as one millisecond.
    if text.contains(',') {
        return None;
    }
    let span: Span = text.parse().ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    duration.try_into().ok()
}
