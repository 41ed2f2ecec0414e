//! Locking that ignores poisoning.
//!
//! A panic is reported where it is caught, and a lock that it has poisoned must not spread it to
//! other threads. So the state behind a lock must stay usable after a panic: complete each update
//! before any code runs that may panic.
//!
//! The locks of `parking_lot` have no poisoning, but public types that contain them would no longer
//! be `UnwindSafe`.
//!
//! ```
//! use std::sync::Mutex;
//!
//! let count = Mutex::new(0);
//! *quorate_lock::lock(&count) += 1;
//! assert_eq!(*quorate_lock::lock(&count), 1);
//! ```

// This crate is pure: `clippy.toml` lists what it must not use.
#![deny(
    clippy::disallowed_macros,
    clippy::disallowed_methods,
    clippy::disallowed_types
)]

use std::sync::{LockResult, Mutex, MutexGuard, PoisonError};

/// Locks a mutex, even if a thread has panicked while it held the lock.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    ignore_poison(mutex.lock())
}

/// Returns the result of an operation on a lock, such as `RwLock::read` or `Condvar::wait`, even if
/// a thread has panicked while it held the lock.
pub fn ignore_poison<T>(result: LockResult<T>) -> T {
    result.unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use super::*;

    #[test]
    fn poisoned_mutex_can_be_locked() {
        let mutex = Mutex::new(0);
        let update = || {
            let mut value = lock(&mutex);
            *value = 7;
            panic!("a bug");
        };
        catch_unwind(update).unwrap_err();
        assert!(mutex.is_poisoned());
        assert_eq!(*lock(&mutex), 7);
    }
}
