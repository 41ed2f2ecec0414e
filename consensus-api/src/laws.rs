//! [`Invariants`]: an engine's invariants as asserts, counted.

/// Counts the laws that an [`Engine::check`](crate::Engine::check) has looked at.
#[derive(Default, Debug)]
pub struct Invariants(pub u64);

impl Invariants {
    /// Panics with this sentence unless the law holds.
    ///
    /// # Panics
    /// That is what it is for.
    #[track_caller]
    pub fn hold(&mut self, law: bool, sentence: &str) {
        self.0 += 1;
        assert!(law, "{sentence}");
    }
}
