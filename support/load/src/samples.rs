//! [`rounds`] repeats and alternates measurements, and [`Samples`] summarises their results.

use std::fmt;

use serde::Serialize;

/// Returns each of `cases` once in each of `count` rounds, with the number of the round.
///
/// Alternation spreads a slow phase of the machine over all cases. Each round begins with another
/// case, so that no case always runs first.
pub fn rounds<T: Clone>(
    count: usize,
    cases: impl IntoIterator<Item = T>,
) -> impl Iterator<Item = (usize, T)> {
    let cases: Vec<T> = cases.into_iter().collect();
    (0..count).flat_map(move |round| {
        let mut order = cases.clone();
        order.rotate_left(round % cases.len().max(1));
        order.into_iter().map(move |case| (round, case))
    })
}

/// The values of one figure, one for each round. `Display` prints the median and the range with
/// three significant digits, as in `1,230 (987–1,300)`.
///
/// A round without a result has a value that is not finite. The median and the range omit such a
/// value, and `Display` states how many rounds have a result.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Samples(Vec<f64>);

impl Samples {
    /// Adds the value of the next round.
    pub fn push(&mut self, value: f64) {
        self.0.push(value);
    }

    /// Returns the median, or `None` if no round has a result.
    pub fn median(&self) -> Option<f64> {
        let sorted = self.sorted();
        let lower = sorted.get(sorted.len().checked_sub(1)? / 2)?;
        Some(lower.midpoint(*sorted.get(sorted.len() / 2)?))
    }

    /// Returns the lowest and the highest value, or `None` if no round has a result.
    pub fn range(&self) -> Option<(f64, f64)> {
        let sorted = self.sorted();
        Some((*sorted.first()?, *sorted.last()?))
    }

    /// Divides each value by the value of `base` in the same round. The speed of a machine drifts,
    /// so these ratios vary less than the values.
    #[must_use]
    pub fn relative_to(&self, base: &Self) -> Self {
        let pairs = self.0.iter().zip(&base.0);
        pairs.map(|(value, base)| value / base).collect()
    }

    /// Returns the finite values in rising order.
    fn sorted(&self) -> Vec<f64> {
        let mut sorted = self.0.clone();
        sorted.retain(|value| value.is_finite());
        sorted.sort_by(f64::total_cmp);
        sorted
    }
}

impl FromIterator<f64> for Samples {
    fn from_iter<I: IntoIterator<Item = f64>>(values: I) -> Self {
        Self(values.into_iter().collect())
    }
}

impl fmt::Display for Samples {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Some(median), Some((low, high))) = (self.median(), self.range()) else {
            return f.write_str("no result");
        };
        let [median, low, high] = [median, low, high].map(significant);
        f.write_str(&median)?;
        if low != high {
            write!(f, " ({low}–{high})")?;
        }
        let results = self.sorted().len();
        if results < self.0.len() {
            write!(f, " in {results} of {} rounds", self.0.len())?;
        }
        Ok(())
    }
}

/// Formats `value` with at most three significant digits, and with commas between thousands.
pub(crate) fn significant(value: f64) -> String {
    let rounded: f64 = format!("{:.2e}", value.abs()).parse().unwrap_or(value);
    let mut text = rounded.to_string();
    let whole_digits = text.find('.').unwrap_or(text.len());
    for position in (1..whole_digits).rev().skip(2).step_by(3) {
        text.insert(position, ',');
    }
    if value < 0.0 {
        text.insert(0, '-');
    }
    text
}
