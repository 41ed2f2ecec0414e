//! [`Shrinker`]: a greedy search for a simpler plan that fails in the same way.

/// Maximum number of bisection steps in one call of [`Shrinker::minimize`].
const BISECTIONS_MAX: u32 = 12;

/// The simplest failing plan so far, with its failure and the remaining budget of runs.
pub(crate) struct Shrinker<P, V, F> {
    pub(crate) plan: P,
    pub(crate) failure: V,
    pub(crate) runs: u64,
    runs_max: u64,
    /// Runs a plan. Returns its failure if the failure is of the original kind.
    reproduce: F,
}

impl<P, V, F: FnMut(&P) -> Option<V>> Shrinker<P, V, F> {
    pub(crate) const fn new(plan: P, failure: V, runs_max: u64, reproduce: F) -> Self {
        Self {
            plan,
            failure,
            runs: 0,
            runs_max,
            reproduce,
        }
    }

    /// Runs `candidate`, and keeps it if it reproduces the failure. Returns whether it was kept.
    pub(crate) fn attempt(&mut self, candidate: P) -> bool {
        if self.runs >= self.runs_max {
            return false;
        }
        self.runs += 1;
        let Some(failure) = (self.reproduce)(&candidate) else {
            return false;
        };
        self.plan = candidate;
        self.failure = failure;
        true
    }

    /// Reduces a number in the plan, such as its length, by bisection. `get` reads the number, and
    /// `with_value` returns a plan with another.
    pub(crate) fn minimize(&mut self, get: impl Fn(&P) -> u64, with_value: impl Fn(&P, u64) -> P) {
        let mut low = 0;
        for _ in 0..BISECTIONS_MAX {
            let high = get(&self.plan);
            if low + 1 >= high {
                return;
            }
            let middle = low + (high - low) / 2;
            if !self.attempt(with_value(&self.plan, middle)) {
                low = middle;
            }
        }
    }

    /// Sets as many bits as possible in the plan's mask of skipped faults: halves of the mask
    /// first, then ever smaller blocks. `get` reads the mask, and `with_value` returns a plan with
    /// another mask.
    pub(crate) fn skip_faults(
        &mut self,
        get: impl Fn(&P) -> u64,
        with_value: impl Fn(&P, u64) -> P,
    ) {
        for width in [32, 16, 8, 4, 2, 1] {
            for first in (0..u64::BITS).step_by(width) {
                let skip = get(&self.plan);
                let block = ((1 << width) - 1) << first;
                if skip & block != block {
                    self.attempt(with_value(&self.plan, skip | block));
                }
            }
        }
    }
}
