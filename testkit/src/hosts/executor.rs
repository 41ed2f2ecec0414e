//! [`Executor`]: the tokio runtime of one process. It runs only when the simulation polls it, and
//! then until all tasks are pending.

use std::cell::RefCell;
use std::future::poll_fn;
use std::panic;
use std::sync::Once;
use std::task::{Poll, Waker};

use futures::future::BoxFuture;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinHandle;

use crate::shared::Shared;

/// Number of clock reads in one poll at which a process counts as busy-waiting. Time does not
/// advance within a poll.
const CLOCK_READS_MAX: u64 = 5_000_000;

thread_local! {
    /// The message of this thread's first panic in the current poll.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// The state of the current poll of a process.
#[derive(Default)]
pub(super) struct PollState {
    is_over: bool,
    clock_reads: u64,
    /// Wakes the `block_on` in `Executor::run` when the poll is over.
    simulator: Option<Waker>,
}

impl PollState {
    fn end(&mut self) {
        self.is_over = true;
        if let Some(simulator) = self.simulator.take() {
            simulator.wake();
        }
    }

    pub(super) fn count_clock_read(&mut self) {
        self.clock_reads += 1;
        if self.clock_reads == CLOCK_READS_MAX {
            self.end();
        }
    }
}

/// The tokio runtime of a simulated process.
pub(super) struct Executor {
    runtime: Runtime,
    poll_state: Shared<PollState>,
}

impl Executor {
    pub(super) fn new(poll_state: Shared<PollState>) -> Self {
        install_panic_hook();
        let state_on_park = poll_state.clone();
        let runtime = Builder::new_current_thread()
            .on_thread_park(move || state_on_park.lock().end())
            .build();
        Self {
            runtime: runtime.expect("a runtime without drivers needs no system resources"),
            poll_state,
        }
    }

    pub(super) fn handle(&self) -> &Handle {
        self.runtime.handle()
    }

    /// Spawns a task. The task is boxed, because tokio compiles its code for tasks again for each
    /// type of future, and a test suite has hundreds of these types.
    pub(super) fn spawn(&self, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        self.runtime.spawn(task)
    }

    /// Returns whether a task was woken since the last poll. A wake-up from outside the runtime
    /// goes to the runtime's global queue.
    pub(super) fn has_work(&self) -> bool {
        self.runtime.metrics().global_queue_depth() > 0
    }

    /// Runs the tasks until all are pending. Returns an error if a task panicked or busy-waits.
    pub(super) fn run(&self) -> Result<(), String> {
        *self.poll_state.lock() = PollState::default();
        PANIC.set(None);
        self.runtime.block_on(poll_fn(|cx| {
            let mut poll_state = self.poll_state.lock();
            poll_state.simulator = Some(cx.waker().clone());
            if poll_state.is_over {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        }));
        if let Some(message) = PANIC.take() {
            return Err(message);
        }
        if self.poll_state.lock().clock_reads >= CLOCK_READS_MAX {
            return Err("is busy without end, while no time passes".to_owned());
        }
        Ok(())
    }
}

/// Installs a panic hook. The runtime and the node both catch the panics of their tasks, so only a
/// hook sees all panics.
fn install_panic_hook() {
    static HOOKED: Once = Once::new();
    HOOKED.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            // The thread-local may be destroyed already. No process is being polled in that case.
            let _ = PANIC.try_with(|first| {
                first.borrow_mut().get_or_insert_with(|| panic.to_string());
            });
            previous_hook(panic);
        }));
    });
}
