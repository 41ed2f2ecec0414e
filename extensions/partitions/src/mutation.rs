//! Switches of the seeded bugs, as `consensus_api::mutation` has them. They exist in this crate's unit tests only, so that no other
//! crate has to be built with a feature for them. `tests/bugs.rs` beside this file lists the bugs.

#[cfg(not(test))]
pub(crate) use consensus_api::mutation::mutated;

#[cfg(test)]
thread_local! {
    /// The bug that is switched on for this thread.
    pub(crate) static ON: std::cell::Cell<Option<&'static str>> = const { std::cell::Cell::new(None) };
}

/// Whether the bug of this name is switched on.
#[cfg(test)]
pub(crate) fn mutated(name: &str) -> bool {
    ON.get() == Some(name)
}
