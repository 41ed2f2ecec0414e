//! Parsers for durations, such as `500ms`, `1.5s`, `1h30m` or `1d`.

use std::time::Duration;

use consensus_api::internal::parse_duration;

/// Parses a duration. A number without a unit means milliseconds.
pub fn milliseconds(text: &str) -> Result<Duration, String> {
    parse_duration(text, Duration::from_millis(1))
        .ok_or_else(|| "write a number of milliseconds, or a time such as 500ms or 1.5s".to_owned())
}

/// Parses a duration. A number without a unit means seconds.
pub fn seconds(text: &str) -> Result<Duration, String> {
    parse_duration(text, Duration::from_secs(1))
        .ok_or_else(|| "write a number of seconds, or a time such as 1.5s or 1h30m".to_owned())
}

/// Parses a duration. A number without a unit means hours.
pub fn hours(text: &str) -> Result<Duration, String> {
    parse_duration(text, Duration::from_secs(3600))
        .ok_or_else(|| "write a time, such as 30m or 1d, or a number of hours".to_owned())
}
