//! Seeded bugs for mutation testing: places where production code can be made faulty on purpose, to
//! prove that the tests notice.
//!
//! Each place is a line of its own, such as `if mutated("raft/ack-before-sync")`, which readers can
//! skip. Without the feature `mutations`, which no crate enables by default, [`mutated`] is the
//! constant `false` and the place compiles to nothing. With the feature, one bug at a time is
//! enabled at run time: for a thread by `mutate`, or for the process by the environment variable
//! `QUORATE_MUTATION`. `tests/mutations/catalogue.rs` lists all bugs.
//!
//! ```
//! use quorate_mutation::mutated;
//!
//! fn majority(voters: usize) -> usize {
//!     if mutated("example/half-is-a-majority") {
//!         return voters / 2;
//!     }
//!     voters / 2 + 1
//! }
//!
//! assert_eq!(majority(4), 3);
//! ```

// This crate is pure: `clippy.toml` lists what it must not use.
#![deny(
    clippy::disallowed_macros,
    clippy::disallowed_methods,
    clippy::disallowed_types
)]

/// Returns whether the named bug is enabled, which is never the case without the feature
/// `mutations`.
#[cfg(not(feature = "mutations"))]
#[inline(always)]
#[allow(clippy::inline_always)] // it must compile to nothing
pub const fn mutated(_: &str) -> bool {
    false
}

/// Returns whether the bug `name` is enabled.
#[cfg(feature = "mutations")]
pub fn mutated(name: &str) -> bool {
    switches::of_thread()
        .or_else(switches::of_process)
        .is_some_and(|on| on == name)
}

#[cfg(feature = "mutations")]
pub use switches::mutate;

#[cfg(feature = "mutations")]
mod switches {
    use std::cell::Cell;
    use std::sync::OnceLock;

    thread_local! {
        static ON: Cell<Option<&'static str>> = const { Cell::new(None) };
    }

    /// Enables the bug `name` for this thread. `None` clears the thread's setting.
    pub fn mutate(name: Option<&'static str>) {
        ON.set(name);
    }

    pub(super) fn of_thread() -> Option<&'static str> {
        ON.get()
    }

    #[allow(
        clippy::disallowed_methods,
        reason = "only builds with seeded bugs read the environment"
    )]
    pub(super) fn of_process() -> Option<&'static str> {
        static NAME: OnceLock<Option<String>> = OnceLock::new();
        NAME.get_or_init(|| std::env::var("QUORATE_MUTATION").ok())
            .as_deref()
    }
}

/// Defines the module `mutation` of an extension. Its switch `ON` exists only in the extension's
/// unit tests, so that no other crate needs a feature for the extension's bugs.
#[macro_export]
macro_rules! mutation_module {
    () => {
        mod mutation {
            #[cfg(not(test))]
            pub(crate) use $crate::mutated;

            #[cfg(test)]
            thread_local!(pub(crate) static ON: std::cell::Cell<Option<&'static str>> = Default::default());

            #[cfg(test)]
            pub(crate) fn mutated(name: &str) -> bool {
                ON.get() == Some(name)
            }
        }
    };
}
