//! [`lock`]: locks a mutex and ignores poisoning.

use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    // A panic cannot leave the state half-changed, so poisoning is ignored.
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
