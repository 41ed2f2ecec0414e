//! [`Executor`]: the runtime of one process. It runs only when it is told to, and then until no task has anything to do.

use std::cell::RefCell;
use std::future::poll_fn;
use std::panic;
use std::sync::Once;
use std::task::{Poll, Waker};

use crate::shared::Shared;
use tokio::runtime::{Builder, Handle, Runtime};

/// A process that reads its clock so often in one turn waits for time to pass, which it does not within a turn.
const CLOCK_READS_MAX: u64 = 5_000_000;

thread_local! {
    /// The words of this thread's first panic since a turn began.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// The turn under way.
#[derive(Default)]
pub(super) struct Turn {
    is_over: bool,
    clock_reads: u64,
    simulator: Option<Waker>,
}

impl Turn {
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

pub(super) struct Executor {
    runtime: Runtime,
    turn: Shared<Turn>,
}

impl Executor {
    pub(super) fn new(turn: Shared<Turn>) -> Self {
        listen_for_panics();
        let parks = turn.clone();
        let runtime = Builder::new_current_thread().on_thread_park(move || parks.lock().end()).build();
        Self { runtime: runtime.expect("a runtime without drivers asks nothing of the system"), turn }
    }

    pub(super) fn handle(&self) -> &Handle {
        self.runtime.handle()
    }

    /// Whether a task was woken since the last turn. A wake-up from outside goes to the runtime's global queue.
    pub(super) fn has_work(&self) -> bool {
        self.runtime.metrics().global_queue_depth() > 0
    }

    /// Runs the tasks until all wait. The error says what the process did instead.
    pub(super) fn run(&self) -> Result<(), String> {
        *self.turn.lock() = Turn::default();
        PANIC.set(None);
        self.runtime.block_on(poll_fn(|cx| {
            let mut turn = self.turn.lock();
            turn.simulator = Some(cx.waker().clone());
            if turn.is_over { Poll::Ready(()) } else { Poll::Pending }
        }));
        if let Some(words) = PANIC.take() {
            return Err(words);
        }
        if self.turn.lock().clock_reads >= CLOCK_READS_MAX {
            return Err("is busy without end, while no time passes".to_owned());
        }
        Ok(())
    }
}

/// A runtime swallows the panics of its tasks, and so does a node. Only the hook sees all of them.
fn listen_for_panics() {
    static HOOKED: Once = Once::new();
    HOOKED.call_once(|| {
        let earlier = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            // The thread may be ending, and then no process has its turn.
            let _ = PANIC.try_with(|first| {
                first.borrow_mut().get_or_insert_with(|| panic.to_string());
            });
            earlier(panic);
        }));
    });
}
