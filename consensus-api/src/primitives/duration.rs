//! [`parse_duration`]: parses durations such as `500ms`, `1.5s`, `1h30m` or `1d`.

use std::time::Duration;

use crate::primitives::decimal::Decimal;

const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// The names of each unit, and its length.
const UNITS: [(&[&str], Duration); 8] = [
    (&["ns"], Duration::from_nanos(1)),
    // The micro sign, and the Greek letter.
    (&["us", "\u{b5}s", "\u{3bc}s"], Duration::from_micros(1)),
    (&["ms"], Duration::from_millis(1)),
    (&["s", "sec", "second", "seconds"], Duration::from_secs(1)),
    (&["m", "min", "minute", "minutes"], Duration::from_secs(60)),
    (&["h", "hour", "hours"], Duration::from_secs(3600)),
    (&["d", "day", "days"], Duration::from_secs(24 * 3600)),
    (&["w", "week", "weeks"], Duration::from_secs(7 * 24 * 3600)),
];

/// Parses a sequence of numbers with units, or a single number of `default_unit`.
pub fn parse_duration(text: &str, default_unit: Duration) -> Option<Duration> {
    let mut rest = text.trim();
    let mut nanos = 0_u128;
    if let (number, "") = Decimal::split(rest)? {
        nanos = number.times(default_unit.as_nanos())?;
        rest = "";
    }
    while !rest.is_empty() {
        let (number, tail) = Decimal::split(rest)?;
        let tail = tail.trim_start();
        let (name, tail) = tail.split_at(
            tail.find(|sign: char| !sign.is_alphabetic())
                .unwrap_or(tail.len()),
        );
        let (_, unit) = UNITS
            .iter()
            .find(|(names, _)| names.iter().any(|it| it.eq_ignore_ascii_case(name)))?;
        nanos = nanos.checked_add(number.times(unit.as_nanos())?)?;
        rest = tail.trim_start();
    }
    Some(Duration::new(
        u64::try_from(nanos / NANOS_PER_SECOND).ok()?,
        (nanos % NANOS_PER_SECOND) as u32,
    ))
}
