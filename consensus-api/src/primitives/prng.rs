//! [`Prng`]: the seeded random number generator, which is an engine's only source of randomness.

use std::time::Duration;

use crate::NodeId;

/// A seeded pseudo-random number generator for election timeouts. Not suitable for secrets.
///
/// Equal seeds give equal numbers, so a run can be replayed exactly. The algorithm is SplitMix64
/// (Steele, Lea, Flood 2014, figure 15), and the field is its state.
///
/// ```
/// use quorate::NodeId;
/// use quorate::engine::Prng;
///
/// let mut prng = Prng::of(7, NodeId(1));
/// assert_eq!(prng.roll(), Prng::of(7, NodeId(1)).roll());
/// assert_ne!(prng.roll(), Prng::of(7, NodeId(2)).roll());
/// ```
#[derive(Clone, Debug, Default)]
pub struct Prng(pub u64);

impl Prng {
    /// Creates the generator of `node`. The node ID is mixed into the seed, so that nodes with
    /// equal seeds draw different timeouts.
    pub const fn of(seed: u64, node: NodeId) -> Self {
        Self(seed ^ scramble(node.0))
    }

    /// Returns the next random number.
    pub const fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        scramble(self.0)
    }

    /// Returns a random number below `end`, or 0 if `end` is 0.
    pub const fn below(&mut self, end: u64) -> u64 {
        if end == 0 { 0 } else { self.roll() % end }
    }

    /// Returns a random duration in `min ..= max`.
    pub fn between(&mut self, min: Duration, max: Duration) -> Duration {
        let spread = u64::try_from(max.saturating_sub(min).as_nanos()).unwrap_or(u64::MAX);
        min + Duration::from_nanos(self.below(spread.saturating_add(1)))
    }
}

const fn scramble(seed: u64) -> u64 {
    let mixed = (seed ^ (seed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}
