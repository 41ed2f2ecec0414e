//! The models. Besides its assertions, each model checks that no thread stays blocked: loom reports
//! that as a deadlock.

/// Defines `MODELS`, from the functions and their [`Model::preemptions_max`].
macro_rules! models {
    ($($function:ident: $preemptions_max:tt $(fails with $failure:literal)?,)*) => {
        pub(super) const MODELS: &[crate::runner::Model] = &[$(crate::runner::Model {
            name: stringify!($function),
            run: $function,
            preemptions_max: $preemptions_max,
            failure: [$(Some($failure),)? None][0],
        }),*];
    };
}

mod budget;
mod controls;
mod file_log;
mod host;
mod pool;
mod scheduler;
mod transport;
mod wakers;
mod watches;

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use crate::runner::Model;

pub(crate) const ALL: [&[Model]; 9] = [
    controls::MODELS,
    wakers::MODELS,
    pool::MODELS,
    budget::MODELS,
    scheduler::MODELS,
    host::MODELS,
    file_log::MODELS,
    transport::MODELS,
    watches::MODELS,
];

/// Blocks until all other threads are blocked or have ended.
fn wait_until_idle() {
    thread::sleep(Duration::ZERO);
}

/// A section that only one thread at a time may enter. It synchronises no memory.
#[derive(Default)]
struct Exclusive(AtomicUsize);

impl Exclusive {
    /// Enters and leaves the section, with a possible thread switch in between.
    fn pass(&self) {
        assert_eq!(self.0.fetch_add(1, Relaxed), 0, "the limit is exceeded");
        self.0.fetch_sub(1, Relaxed);
    }
}
