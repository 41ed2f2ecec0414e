//! [`Random`]: the only source of randomness. A seed gives a tree of independent streams, so an
//! extra draw in one stream affects no other stream.

use quorate_consensus_api::Prng;

/// A stream of pseudo-random numbers.
#[derive(Clone, Debug)]
pub struct Random(Prng);

impl Random {
    /// Returns the root stream of `seed`.
    pub const fn new(seed: u64) -> Self {
        Self(Prng(seed))
    }

    /// Derives an independent stream from the current state, `name` and `number`. Does not advance
    /// this stream.
    #[must_use]
    pub fn stream(&self, name: &str, number: u64) -> Self {
        let mut state = self.0.0 ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        for byte in name.bytes() {
            state = Prng(state ^ u64::from(byte)).roll();
        }
        Self(Prng(state))
    }

    /// Returns the next number.
    #[allow(clippy::should_implement_trait)] // the stream is infinite, so an `Option` would be noise
    pub fn next(&mut self) -> u64 {
        self.0.roll()
    }

    /// Returns a number below `end`, or 0 if `end` is 0.
    pub fn below(&mut self, end: u64) -> u64 {
        self.0.below(end)
    }

    /// Returns a number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low).saturating_add(1))
    }

    /// Returns a number below `end` that is halved between 0 and `halvings_max` times, so that each
    /// of these orders of magnitude is about equally likely.
    pub(crate) fn of_any_magnitude(&mut self, end: u64, halvings_max: u64) -> u64 {
        self.below(end) >> self.below(halvings_max + 1)
    }

    /// Returns true with probability 1/`odds`. Returns false without a draw if `odds` is 0.
    pub fn one_in(&mut self, odds: u64) -> bool {
        odds != 0 && self.below(odds) == 0
    }

    /// Returns one of `values`. A value that is listed several times is more likely.
    pub(crate) fn choose<T: Copy, const N: usize>(&mut self, values: [T; N]) -> T {
        values[self.below(N as u64) as usize]
    }

    /// Returns a random element, or `None` if the slice is empty.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> Option<&'a T> {
        from.get(self.below(from.len() as u64) as usize)
    }
}
