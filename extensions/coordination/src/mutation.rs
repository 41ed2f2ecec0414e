//! Switches for the store's seeded bugs, like those of `consensus_api::mutation`. The switches exist only in this crate's unit tests, so
//! that no other crate needs a feature for them. `src/tests/bugs.rs` lists the bugs.

#[cfg(not(test))]
pub(crate) use consensus_api::mutation::mutated;

#[cfg(test)]
thread_local! {
    /// The seeded bug that is enabled on this thread.
    pub(crate) static ON: std::cell::Cell<Option<&'static str>> = const { std::cell::Cell::new(None) };
}

/// Returns true if the seeded bug `name` is enabled.
#[cfg(test)]
pub(crate) fn mutated(name: &str) -> bool {
    ON.get() == Some(name)
}
