//! Distributions of random durations.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::Random;

/// The unit in which a duration is drawn. The same seed gives different durations in different
/// units.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Resolution {
    Micros,
    Nanos,
}

impl Resolution {
    /// Returns the duration of one unit.
    pub(crate) const fn unit(self) -> Duration {
        self.duration(1)
    }

    /// Draws a duration uniformly from `range`.
    pub(crate) fn uniform(self, random: &mut Random, range: &RangeInclusive<Duration>) -> Duration {
        self.duration(random.between(self.units(*range.start()), self.units(*range.end())))
    }

    /// Draws a duration uniformly from zero up to, but excluding, `end`.
    pub(crate) fn below(self, random: &mut Random, end: Duration) -> Duration {
        self.duration(random.below(self.units(end)))
    }

    const fn units(self, duration: Duration) -> u64 {
        match self {
            Self::Micros => duration.as_micros() as u64,
            Self::Nanos => duration.as_nanos() as u64,
        }
    }

    const fn duration(self, units: u64) -> Duration {
        match self {
            Self::Micros => Duration::from_micros(units),
            Self::Nanos => Duration::from_nanos(units),
        }
    }
}

/// Draws a duration of at most `max`, skewed towards short durations: many bugs need two events
/// close together.
pub(crate) fn skewed(random: &mut Random, max: Duration) -> Duration {
    let max = max / [1, 1, 4, 32][random.below(4) as usize];
    Resolution::Nanos.uniform(random, &(Duration::ZERO..=max))
}
