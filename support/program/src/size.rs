//! Parsers for sizes, such as `512Mi` or `1.5GB`, and for counts.

use crate::decimal::Decimal;

/// The prefixes of the units, in ascending order.
const PREFIXES: [char; 4] = ['k', 'm', 'g', 't'];

/// Parses a size in bytes, and rounds it down to a whole byte. Units ignore case.
///
/// As in Redis and Kubernetes, `k`, `M`, `G` and `T` are powers of 1000. `kb` is 1024 as in Redis,
/// and so are `Ki` and `KiB`.
pub fn bytes(text: &str) -> Result<u64, String> {
    let parse = || {
        let (number, unit) = Decimal::split(text.trim())?;
        let unit = unit_bytes(&unit.trim_start().to_ascii_lowercase())?;
        // A fraction without a unit is probably a size whose unit was forgotten.
        if unit == 1 && !number.is_whole() {
            return None;
        }
        u64::try_from(number.times(unit)?).ok()
    };
    parse().ok_or_else(|| "write a number of bytes, such as 1048576 or 1mb, or 512Mi".to_owned())
}

/// Parses a whole number, such as `10000`, `10_000`, `10k` or `1e4`.
pub fn count(text: &str) -> Result<u64, String> {
    let parse = || {
        let (number, unit) = Decimal::split(text.trim())?;
        let unit = match unit.trim_start() {
            "" if number.is_whole() => 1,
            "k" | "K" => 1000,
            "M" => 1_000_000,
            _ => return None,
        };
        u64::try_from(number.times(unit)?).ok()
    };
    parse().ok_or_else(|| "write a whole number, such as 1000 or 10k".to_owned())
}

/// Returns the number of bytes in a `unit`, which must be in lower case.
fn unit_bytes(unit: &str) -> Option<u128> {
    if matches!(unit, "" | "b") {
        return Some(1);
    }
    let (power, rest) = (1..)
        .zip(PREFIXES)
        .find_map(|(power, prefix)| Some((power, unit.strip_prefix(prefix)?)))?;
    match rest {
        "" => Some(1000_u128.pow(power)),
        "b" | "i" | "ib" => Some(1024_u128.pow(power)),
        _ => None,
    }
}
