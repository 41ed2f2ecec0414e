//! Switches for seeded bugs, like those of `consensus_api::mutation`. They exist only in this crate's unit tests, so that no other crate
//! has to be built with a feature for them. `tests/bugs.rs` lists the bugs.

#[cfg(not(test))]
pub(crate) use consensus_api::mutation::mutated;

#[cfg(test)]
thread_local! {
    /// The bug that is switched on for this thread.
    pub(crate) static ON: std::cell::Cell<Option<&'static str>> = const { std::cell::Cell::new(None) };
}

/// Returns true if the named bug is switched on.
#[cfg(test)]
pub(crate) fn mutated(name: &str) -> bool {
    ON.get() == Some(name)
}
