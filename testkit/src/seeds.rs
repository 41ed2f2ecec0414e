//! [`requested_seeds`]: the seeds that a developer selects for the randomized tests.

use std::ops::Range;

/// Returns the seeds in the environment variable `QUORATE_SEEDS`, or `None` if it is not set.
///
/// The value is a range, such as `1000..2000` or `7..8`. A single number `n` means `0..n`.
///
/// # Panics
/// If the value has another form.
pub fn requested_seeds() -> Option<Range<u64>> {
    let value = std::env::var("QUORATE_SEEDS").ok()?;
    let (first, end) = value.split_once("..").unwrap_or(("0", &value));
    match (first.parse(), end.parse()) {
        (Ok(first), Ok(end)) => Some(first..end),
        _ => panic!(
            "invalid QUORATE_SEEDS {value:?}: use a range such as 7..8, or a number of seeds"
        ),
    }
}
