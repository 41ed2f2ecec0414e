//! [`Invariants`]: asserts and counts an engine's invariants.

/// A counter of the invariants asserted so far, for implementing
/// [`Engine::check`](crate::Engine::check).
#[derive(Default, Debug)]
pub struct Invariants(pub u64);

impl Invariants {
    /// Asserts an invariant and counts it.
    ///
    /// # Panics
    /// Panics with `message` if `condition` is false.
    #[track_caller]
    pub fn hold(&mut self, condition: bool, message: &str) {
        self.0 += 1;
        assert!(condition, "{message}");
    }
}
