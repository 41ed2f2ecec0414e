//! `std::thread` on loom's threads.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;
pub use std::thread::{Result, Scope, ScopedJoinHandle, available_parallelism, scope};
use std::time::Duration;

use crate::blocking::{Waiter, count_started_thread, count_stopped_thread};
use crate::sync::{Condvar, Mutex, mpsc};

/// Stack size of a thread, in the unit of loom's `stack_size`, which is the machine word.
const STACK_WORDS: usize = 32 << 10;

loom::thread_local! {
    static CURRENT: Thread = Thread(Arc::default());
    static OMITTED: RefCell<&'static [&'static str]> = RefCell::default();
}

/// Makes the current thread's later spawns of the threads `names` start nothing. Loom runs at most
/// five threads. The standard library has no such function.
pub fn omit(names: &'static [&'static str]) {
    OMITTED.with(|omitted| omitted.replace(names));
}

#[derive(Default)]
pub struct Builder {
    name: String,
}

impl Builder {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn name(self, name: String) -> Self {
        Self { name }
    }

    pub fn spawn<T: Send + 'static>(
        self,
        run: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<JoinHandle<T>> {
        let (sender, result) = mpsc::channel();
        if !OMITTED.with(|omitted| omitted.borrow().contains(&self.name.as_str())) {
            count_started_thread();
            loom::thread::Builder::new()
                .stack_size(STACK_WORDS)
                .spawn(move || {
                    _ = sender.send(run());
                    drop(sender);
                    count_stopped_thread();
                })?;
        }
        Ok(JoinHandle(result))
    }

    /// Fails, because loom has no scoped threads.
    pub fn spawn_scoped<'scope, T>(
        self,
        _: &'scope Scope<'scope, '_>,
        _: impl FnOnce() -> T + Send + 'scope,
    ) -> io::Result<ScopedJoinHandle<'scope, T>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

pub struct JoinHandle<T>(mpsc::Receiver<T>);

impl<T> JoinHandle<T> {
    pub fn join(self) -> Result<T> {
        self.0.recv().map_err(|error| Box::new(error) as _)
    }
}

pub fn spawn<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    Builder::new().spawn(run).expect("loom starts the thread")
}

/// Blocks the thread until the virtual clock has advanced by `duration`. Meanwhile the timeouts of
/// other threads expire.
pub fn sleep(duration: Duration) {
    Waiter::new(Some(duration), true).block();
}

/// A thread's token for [`park`], and the condition variable that signals the token.
#[derive(Clone)]
pub struct Thread(Arc<(Mutex<bool>, Condvar)>);

impl Thread {
    pub fn unpark(&self) {
        *self.0.0.lock().unwrap() = true;
        self.0.1.notify_one();
    }
}

pub fn current() -> Thread {
    CURRENT.with(Thread::clone)
}

pub fn park() {
    park_timeout(Duration::from_secs(u32::MAX.into()));
}

pub fn park_timeout(timeout: Duration) {
    // The real clock advances during any call, and callers rely on that to pass their deadline.
    let timeout = timeout.max(Duration::from_nanos(1));
    let (token, unparked) = &*current().0;
    *unparked
        .wait_timeout_while(token.lock().unwrap(), timeout, |token| !*token)
        .unwrap()
        .0 = false;
}

/// A value for each of loom's threads.
pub struct LocalKey<T: 'static>(pub &'static loom::thread::LocalKey<T>);

/// The error of [`LocalKey::try_with`] on a thread that is exiting.
#[derive(PartialEq, Eq, Debug)]
pub struct AccessError;

impl<T> LocalKey<T> {
    pub fn try_with<R>(&self, read: impl FnOnce(&T) -> R) -> std::result::Result<R, AccessError> {
        self.0.try_with(read).map_err(|_| AccessError)
    }
}

impl<T> LocalKey<RefCell<T>> {
    pub fn replace(&self, value: T) -> T {
        self.0.with(|cell| cell.replace(value))
    }
}
