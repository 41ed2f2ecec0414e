//! [`Prng`]: a seeded generator of random numbers, for engines, which have no randomness of their own.

use std::time::Duration;

use crate::NodeId;

/// Pseudo-random numbers from a seed. An engine draws its timeouts from them, so that candidates do not collide for ever. Equal seeds
/// give equal numbers, so a run can be repeated exactly. Good enough to spread timeouts, but not for secrets.
///
/// The field is the state. (SplitMix64; Steele, Lea, Flood 2014, figure 15.)
///
/// ```
/// use quorate_consensus_api::{Prng, NodeId};
///
/// let mut prng = Prng::of(7, NodeId(1));
/// assert_eq!(prng.roll(), Prng::of(7, NodeId(1)).roll());
/// assert_ne!(prng.roll(), Prng::of(7, NodeId(2)).roll());
/// ```
#[derive(Clone, Debug, Default)]
pub struct Prng(pub u64);

impl Prng {
    /// The generator of a node. The node's number is mixed in, so that nodes with equal seeds do not draw equal timeouts for ever.
    pub const fn of(seed: u64, node: NodeId) -> Self {
        Self(seed ^ scramble(node.0))
    }

    /// The next number.
    pub const fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        scramble(self.0)
    }

    /// A number below `end`; 0 when `end` is 0.
    pub const fn below(&mut self, end: u64) -> u64 {
        if end == 0 { 0 } else { self.roll() % end }
    }

    /// A duration between the two, both included.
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
