//! Switches for this crate's seeded bugs. They exist only in unit tests; `tests/bugs.rs` lists the bugs.

#[cfg(not(test))]
pub(crate) use consensus_api::mutation::mutated;

#[cfg(test)]
thread_local! {
    /// The bug that is switched on for this thread.
    pub(crate) static SEEDED: std::cell::Cell<&'static str> = const { std::cell::Cell::new("") };
}

/// Returns true if the named bug is switched on.
#[cfg(test)]
pub(crate) fn mutated(name: &str) -> bool {
    SEEDED.get() == name
}
