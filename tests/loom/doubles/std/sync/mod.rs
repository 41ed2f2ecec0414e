//! `std::sync` on loom. Only the listed items of the real module are available, so code cannot use
//! a primitive that loom does not see.

pub mod atomic;
mod locks;
pub mod mpsc;

pub use std::sync::{Arc, LockResult, PoisonError, Weak};

pub use locks::{Condvar, Mutex, MutexGuard, OnceLock, WaitTimeoutResult};

// Only the texts of error messages use it, so loom need not model it.
pub use std::sync::LazyLock;
