//! [`Shared`]: simulation state that tasks can access.

use std::sync::{Arc, Mutex, MutexGuard};

use quorate_lock::lock;

/// A value that the simulator shares with the tasks of its processes. All tasks run in one thread,
/// but they must be `Send`.
#[derive(Default, Debug)]
pub struct Shared<T>(Arc<Mutex<T>>);

impl<T> Shared<T> {
    /// Wraps `value`.
    pub fn new(value: T) -> Self {
        Self(Arc::new(Mutex::new(value)))
    }

    /// Locks the value, also after a panic.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        lock(&self.0)
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}
