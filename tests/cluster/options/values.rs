//! The option values to test: the bounds of each range, and random values.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use quorate_testkit::Random;

/// A callback that picks an option's value from its name and range. `None` keeps the default.
pub(crate) type Choose<'a> = &'a mut dyn FnMut(&'static str, RangeInclusive<u128>) -> Option<u128>;

/// The cap on heartbeat intervals and election timeouts. With an election timeout of a year, no
/// client would be served for a year.
const WAIT_MAX: Duration = Duration::from_secs(600);

pub(crate) const ENDS: [&str; 3] = ["minimum", "minimum plus 1", "maximum"];

/// Returns the minimum, the minimum plus 1 (0 often means "never"), and the maximum. [`WAIT_MAX`]
/// caps the timing options.
pub(crate) fn ends(option: &str, range: &RangeInclusive<u128>) -> [u128; 3] {
    let is_wait = ["heartbeat", "election_timeout_min", "election_timeout_max"].contains(&option);
    let maximum = if is_wait {
        WAIT_MAX.as_nanos().min(*range.end())
    } else {
        *range.end()
    };
    [*range.start(), range.start() + 1, maximum]
}

pub(crate) fn drawn(random: &mut Random, option: &str, range: &RangeInclusive<u128>) -> u128 {
    let [minimum, _, maximum] = ends(option, range);
    match random.below(4) {
        0 => minimum,
        1 => maximum,
        // Each order of magnitude is equally likely.
        _ => {
            let bits = (maximum - minimum).bit_width();
            let upto = 1_u128
                .checked_shl(random.below(u64::from(bits) + 1) as u32)
                .unwrap_or(u128::MAX);
            minimum + u128::from(random.below(u64::MAX)) % upto.min(maximum - minimum).max(1)
        }
    }
}

/// Returns the names of the ranged options that `list_options` passes to its callback.
pub(crate) fn names(list_options: &mut dyn FnMut(Choose<'_>)) -> BTreeSet<&'static str> {
    let mut names = BTreeSet::new();
    list_options(&mut |option, _| {
        names.insert(option);
        None
    });
    names
}

const SEEDS: u64 = 25;

/// Returns [`SEEDS`] seeds, and more until `QUORATE_SECONDS` have passed.
pub(crate) fn seeds() -> impl Iterator<Item = u64> {
    let seconds = std::env::var("QUORATE_SECONDS")
        .ok()
        .and_then(|seconds| seconds.parse().ok());
    let begun = Instant::now();
    let time = Duration::from_secs(seconds.unwrap_or(0));
    (0..).take_while(move |seed| *seed < SEEDS || begun.elapsed() < time)
}

pub(crate) fn assert_none(problems: &[String]) {
    assert!(
        problems.is_empty(),
        "{} problems:\n{}",
        problems.len(),
        problems.join("\n")
    );
}
