//! Waiting for a condition by polling, with a timeout that names the condition.

use std::fmt::Debug;
use std::thread;
use std::time::{Duration, Instant};

/// The result of one poll: a `bool`, an `Option` or a `Result`.
pub trait Attempt {
    /// The value of a successful poll.
    type Value;

    /// Returns the value, or a description of the failure for the message of the timeout.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Attempt for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        if self {
            Ok(())
        } else {
            Err("false".to_owned())
        }
    }
}

impl<T> Attempt for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(|| "None".to_owned())
    }
}

impl<T, E: Debug> Attempt for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|error| format!("{error:?}"))
    }
}

/// The timing of a wait. Most tests call [`eventually`] or [`eventually_blocking`] instead.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    /// The time after which the wait panics.
    pub timeout: Duration,
    /// The pause between two polls.
    pub interval: Duration,
}

impl Wait {
    /// A timeout that suffices while other processes use all CPUs.
    pub const DEFAULT: Self = Self {
        timeout: Duration::from_secs(120),
        interval: Duration::from_millis(10),
    };

    /// Polls `attempt` until it succeeds, and returns its value. Follows tokio's clock, which may
    /// be paused.
    pub async fn until<A: Attempt>(
        self,
        what: &str,
        mut attempt: impl AsyncFnMut() -> A,
    ) -> A::Value {
        let start = tokio::time::Instant::now();
        loop {
            let attempted = tokio::time::timeout(self.timeout, attempt()).await;
            match attempted.map_or_else(|_| Err("no result".to_owned()), A::into_result) {
                Ok(value) => return value,
                Err(failure) => self.check_timeout(start.elapsed(), what, &failure),
            }
            tokio::time::sleep(self.interval).await;
        }
    }

    /// Polls `attempt` on this thread until it succeeds, and returns its value.
    pub fn until_blocking<A: Attempt>(
        self,
        what: &str,
        mut attempt: impl FnMut() -> A,
    ) -> A::Value {
        let start = Instant::now();
        loop {
            match attempt().into_result() {
                Ok(value) => return value,
                Err(failure) => self.check_timeout(start.elapsed(), what, &failure),
            }
            thread::sleep(self.interval);
        }
    }

    fn check_timeout(self, elapsed: Duration, what: &str, failure: &str) {
        let timeout = self.timeout;
        assert!(
            elapsed < timeout,
            "timed out after {timeout:?} waiting for: {what}\nlast result: {failure}"
        );
    }
}

/// Polls `attempt` until it succeeds, and returns its value. Panics with `what` after
/// [`Wait::DEFAULT`].
pub async fn eventually<A: Attempt>(what: &str, attempt: impl AsyncFnMut() -> A) -> A::Value {
    Wait::DEFAULT.until(what, attempt).await
}

/// Like [`eventually`], for a test without an async runtime.
pub fn eventually_blocking<A: Attempt>(what: &str, attempt: impl FnMut() -> A) -> A::Value {
    Wait::DEFAULT.until_blocking(what, attempt)
}
