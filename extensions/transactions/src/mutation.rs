//! Switches of this crate's seeded bugs. They exist in its unit tests only; `tests/bugs.rs` beside this file lists the bugs.

#[cfg(not(test))]
pub(crate) use consensus_api::mutation::mutated;

#[cfg(test)]
thread_local! {
    /// The bug that is switched on for this thread.
    pub(crate) static SEEDED: std::cell::Cell<&'static str> = const { std::cell::Cell::new("") };
}

/// Whether the bug of this name is switched on.
#[cfg(test)]
pub(crate) fn mutated(name: &str) -> bool {
    SEEDED.get() == name
}
