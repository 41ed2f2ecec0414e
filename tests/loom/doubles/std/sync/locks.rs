//! [`Mutex`], [`OnceLock`], and a [`Condvar`] with timeouts, which loom's condition variable lacks.

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, LockResult};
use std::time::Duration;

use crate::blocking::{SwitchPoint, Waiter};
use crate::sync::atomic::{AtomicBool, Ordering};
use crate::time::Instant;

#[derive(Default, Debug)]
pub struct Mutex<T>(loom::sync::Mutex<T>);

pub struct MutexGuard<'a, T> {
    mutex: &'a Mutex<T>,
    guard: loom::sync::MutexGuard<'a, T>,
}

impl<T> Mutex<T> {
    pub fn new(value: T) -> Self {
        Self(loom::sync::Mutex::new(value))
    }

    pub fn lock(&self) -> LockResult<MutexGuard<'_, T>> {
        Ok(self.guard())
    }

    fn guard(&self) -> MutexGuard<'_, T> {
        MutexGuard {
            mutex: self,
            guard: self.0.lock().expect("a panic ends the process"),
        }
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.guard
    }
}

/// A condition variable that wakes its waiters in FIFO order, and never spuriously.
#[derive(Default)]
pub struct Condvar {
    switch_point: SwitchPoint,
    waiters: std::sync::Mutex<VecDeque<Arc<Waiter>>>,
}

pub struct WaitTimeoutResult(bool);

impl WaitTimeoutResult {
    pub fn timed_out(&self) -> bool {
        self.0
    }
}

type TimedWait<'a, T> = (MutexGuard<'a, T>, WaitTimeoutResult);

impl Condvar {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn wait<'a, T>(&self, guard: MutexGuard<'a, T>) -> LockResult<MutexGuard<'a, T>> {
        Ok(self.block(guard, None).0)
    }

    pub fn wait_timeout<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        timeout: Duration,
    ) -> LockResult<TimedWait<'a, T>> {
        Ok(self.block(guard, Some(timeout)))
    }

    pub fn wait_timeout_while<'a, T>(
        &self,
        mut guard: MutexGuard<'a, T>,
        timeout: Duration,
        mut condition: impl FnMut(&mut T) -> bool,
    ) -> LockResult<TimedWait<'a, T>> {
        let started = Instant::now();
        while condition(&mut guard) {
            if started.elapsed() >= timeout {
                return Ok((guard, WaitTimeoutResult(true)));
            }
            guard = self.block(guard, Some(timeout - started.elapsed())).0;
        }
        Ok((guard, WaitTimeoutResult(false)))
    }

    pub fn notify_one(&self) {
        self.switch_point.pass();
        while self.next_waiter().is_some_and(|waiter| !waiter.wake()) {}
    }

    pub fn notify_all(&self) {
        self.switch_point.pass();
        std::iter::from_fn(|| self.next_waiter()).for_each(|waiter| _ = waiter.wake());
    }

    fn next_waiter(&self) -> Option<Arc<Waiter>> {
        self.waiters.lock().unwrap().pop_front()
    }

    /// Unlocks the mutex and blocks, without a thread switch in between.
    fn block<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        timeout: Option<Duration>,
    ) -> TimedWait<'a, T> {
        self.switch_point.pass();
        let mutex = guard.mutex;
        let waiter = Waiter::new(timeout, false);
        self.waiters.lock().unwrap().push_back(waiter.clone());
        drop(guard);
        let has_timed_out = waiter.block();
        (mutex.guard(), WaitTimeoutResult(has_timed_out))
    }
}

pub struct OnceLock<T> {
    is_set: AtomicBool,
    value: std::sync::OnceLock<T>,
}

impl<T> Default for OnceLock<T> {
    fn default() -> Self {
        Self {
            is_set: AtomicBool::new(false),
            value: std::sync::OnceLock::new(),
        }
    }
}

impl<T> OnceLock<T> {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn get(&self) -> Option<&T> {
        self.is_set
            .load(Ordering::Acquire)
            .then(|| self.value.get())
            .flatten()
    }

    pub fn set(&self, value: T) -> Result<(), T> {
        self.is_set.swap(true, Ordering::AcqRel);
        self.value.set(value)
    }

    pub fn get_or_init(&self, init: impl FnOnce() -> T) -> &T {
        if self.get().is_none() {
            _ = self.set(init());
        }
        self.value.get().expect("the value is set")
    }
}
