//! The parsers of `quorate-program`, with the types and ranges of kv's flags.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_program::{duration, size};

/// Parses a size in bytes, such as 64k, 1mb or 512Mi.
pub(crate) fn bytes(text: &str) -> Result<usize, String> {
    usize::try_from(size::bytes(text)?).map_err(|_| format!("write at most {} bytes", usize::MAX))
}

/// Parses a duration such as 2000, 500ms or 1.5s into milliseconds within `range`. Rounds up.
pub(crate) fn milliseconds(text: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let (least, most) = range.into_inner();
    whole_units(
        duration::milliseconds(text),
        Duration::from_millis(1),
        least..=most,
    )
    .ok_or_else(|| {
        format!("write it in milliseconds, {least} to {most}, or with a unit, such as 1.5s")
    })
}

/// Parses a duration such as 30, 30s or 1h30m into seconds within `range`. Rounds up.
pub(crate) fn seconds(text: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let (least, most) = range.into_inner();
    whole_units(
        duration::seconds(text),
        Duration::from_secs(1),
        least..=most,
    )
    .ok_or_else(|| format!("write it in seconds, {least} to {most}, or with a unit, such as 1h30m"))
}

/// Rounds `time` up to a number of `unit`s. Returns `None` if the exact time is outside of `range`.
fn whole_units(
    time: Result<Duration, String>,
    unit: Duration,
    range: RangeInclusive<u64>,
) -> Option<u64> {
    let nanos = time.ok()?.as_nanos();
    let unit = unit.as_nanos();
    let units = u64::try_from(nanos.div_ceil(unit)).ok()?;
    (range.contains(&units) && nanos >= u128::from(*range.start()) * unit).then_some(units)
}

/// Parses the name of a cluster or a zone.
#[allow(clippy::unnecessary_wraps, reason = "the signature of a value parser")]
pub(crate) fn name(text: &str) -> Result<String, String> {
    Ok(quorate_program::name::parse(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_with_redis_units_parse() {
        let inputs = ["1048576", "1_000", "64k", "64kb", "1MB", "1 MiB", "2g"];
        let expected_values = [
            1 << 20,
            1000,
            64_000,
            64 << 10,
            1 << 20,
            1 << 20,
            2_000_000_000,
        ];
        assert_eq!(inputs.map(bytes), expected_values.map(Ok));
        for wrong in [
            "",
            "MB",
            "1.5",
            "-1",
            "1xb",
            "99999999999999999999",
            "99999999999g",
        ] {
            assert!(
                bytes(wrong).is_err_and(|message| message.contains("such as 1048576 or 1mb")),
                "{wrong}"
            );
        }
    }

    #[test]
    fn milliseconds_with_optional_unit_parse_within_range() {
        let within = |text| milliseconds(text, 400..=600_000);
        assert_eq!(
            ["2000", "500ms", "2s", " 2 S ", "1min", "1.5s"].map(within),
            [2000, 500, 2000, 2000, 60_000, 1500].map(Ok)
        );
        for wrong in ["", "2", "2h", "399.5", "11min", "18446744073709551615min"] {
            assert!(
                within(wrong).is_err_and(|message| message.contains("400 to 600000")),
                "{wrong}"
            );
        }
    }

    #[test]
    fn seconds_with_optional_unit_parse_within_range() {
        let within = |text| seconds(text, 1..=86_400);
        assert_eq!(
            ["30", "30s", "5 min", "1d", "1.5s"].map(within),
            [30, 30, 300, 86_400, 2].map(Ok)
        );
        for wrong in ["", "0", "25h", "500ms", "-1", "18446744073709551615h"] {
            assert!(
                within(wrong).is_err_and(|message| message.contains("1 to 86400")),
                "{wrong}"
            );
        }
    }
}
