//! A lenient parser for the RFC 3339 timestamps of log lines, such as
//! `2026-03-01T12:00:00.123456Z`.
//!
//! `humantime` rejects UTC offsets, and `jiff` reads at most nine fractional digits. This parser
//! accepts both.

/// Parses a timestamp into microseconds since the Unix epoch. Returns `None` if `text` is invalid
/// or before 1970.
pub(crate) fn micros(text: &str) -> Option<u64> {
    let (date, rest) = text.split_once(['T', ' '])?;
    let ends = rest.find(['Z', 'z', '+', '-'])?;
    let (time, zone) = rest.split_at(ends);
    let [year, month, day] = numbers(date, '-')?;
    let (time, fraction) = time.split_once('.').unwrap_or((time, ""));
    let [hour, minute, second] = numbers(time, ':')?;
    let in_range = year <= 9999 && (1..=12).contains(&month) && (1..=31).contains(&day);
    if !in_range || hour > 23 || minute > 59 || second > 60 {
        return None;
    }
    let seconds =
        days(year, month, day) * 86_400 + hour * 3600 + minute * 60 + second - offset(zone)?;
    let digits: String = fraction.chars().chain("000000".chars()).take(6).collect();
    u64::try_from(seconds * 1_000_000 + digits.parse::<i64>().ok()?).ok()
}

fn numbers<const N: usize>(text: &str, between: char) -> Option<[i64; N]> {
    let digits = |part: &str| {
        part.bytes()
            .all(|byte| byte.is_ascii_digit())
            .then(|| part.parse().ok())?
    };
    let numbers: Vec<i64> = text.split(between).map(digits).collect::<Option<_>>()?;
    numbers.try_into().ok()
}

/// Parses `Z` or an offset such as `+01:30` into seconds ahead of UTC.
fn offset(zone: &str) -> Option<i64> {
    if zone.eq_ignore_ascii_case("z") {
        return Some(0);
    }
    let [hours, minutes] = numbers(&zone[1..], ':')?;
    if hours > 23 || minutes > 59 {
        return None;
    }
    let seconds = hours * 3600 + minutes * 60;
    Some(if zone.starts_with('-') {
        -seconds
    } else {
        seconds
    })
}

/// Returns the days since 1970-01-01 in the Gregorian calendar. Counts years from March, so that
/// the leap day is the last day of a year.
const fn days(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    year * 365 + year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400) + day_of_year
        - 719_468
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn micros_parses_valid_and_rejects_invalid_timestamps() {
        assert_eq!(micros("1970-01-01T00:00:00Z"), Some(0));
        assert_eq!(
            micros("2000-02-29T23:59:59.999999999Z"),
            Some(951_868_799_999_999)
        );
        assert_eq!(
            micros("2000-03-01T01:30:00.5+01:30"),
            Some(951_868_800_500_000)
        );
        assert_eq!(
            micros("1999-12-31T22:00:00-02:00"),
            Some(946_684_800_000_000)
        );
        for wrong in [
            "",
            "T",
            "2026-13-01T00:00:00Z",
            "2026-01-01T24:00:00Z",
            "1969-01-01T00:00:00Z",
            "2026-01-01T00:00:00",
            "2026-01-01T00:00:00.xZ",
            "99999999999999999999-01-01T00:00:00Z",
            "2026-01-01T00:00:00é",
            "2026-01-01T00:00:00+99999999999999:00",
        ] {
            assert_eq!(micros(wrong), None, "{wrong}");
        }
    }
}
