//! [`Broken`]: the result of a check that has failed.

use std::fmt;

/// A violation of a trait's guarantee.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Broken {
    /// The trait, and the number and name of the guarantee.
    pub promise: &'static str,
    /// A description of the observed behaviour.
    pub what: String,
}

impl Broken {
    pub(crate) fn new(promise: &'static str, what: impl Into<String>) -> Self {
        Self {
            promise,
            what: what.into(),
        }
    }
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.promise, self.what)
    }
}

impl std::error::Error for Broken {}

/// Returns a violation of `promise` unless `holds`.
pub fn require(
    holds: bool,
    promise: &'static str,
    what: impl FnOnce() -> String,
) -> Result<(), Broken> {
    if holds {
        Ok(())
    } else {
        Err(Broken::new(promise, what()))
    }
}

/// Panics with a one-line message if `result` is a violation.
pub fn panic_on_violation(result: Result<(), Broken>) {
    if let Err(broken) = result {
        panic!("{broken}");
    }
}
