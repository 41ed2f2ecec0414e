//! [`Awaited`]: a state machine that stops virtual time while its snapshot threads run.
//!
//! A node takes, writes and restores snapshots on real threads, which then wake it. If the system
//! suspends such a thread in the middle of the wake-up, the node is marked as woken but not yet
//! queued, and no timer can wake it. The runtime looks idle, virtual seconds pass, and the other
//! members elect a leader.

use std::cell::OnceCell;
use std::convert::Infallible;
use std::io::{self, Read, Write};
use std::sync::mpsc::{Sender, channel};
use std::thread::{self, ThreadId};
use std::time::Duration;

use quorate::machine::{Failure, Snapshot};
use quorate::{ApplyContext, Node, StateMachine};
use quorate_tests::sum::Sum;
use tokio::runtime::Handle;
use tokio::time::sleep;

/// A [`Sum`] or its snapshot. When another thread uses the value, virtual time stops until that
/// thread exits.
pub(crate) struct Awaited<T = Sum> {
    inner: T,
    runtime: Handle,
    runtime_thread: ThreadId,
}

impl Awaited {
    /// Creates the state machine. Must be called on the thread of a current-thread runtime.
    pub(crate) fn new() -> Self {
        Self {
            inner: Sum::default(),
            runtime: Handle::current(),
            runtime_thread: thread::current().id(),
        }
    }
}

impl<T> Awaited<T> {
    fn stop_time(&self) {
        thread_local!(static ALIVE: OnceCell<Sender<()>> = const { OnceCell::new() });
        let begin = || {
            let (alive, ended) = channel();
            // Tokio does not advance paused time while a blocking task runs.
            self.runtime.spawn_blocking(move || ended.recv());
            alive
        };
        if thread::current().id() != self.runtime_thread {
            ALIVE.with(|alive| {
                alive.get_or_init(begin);
            });
        }
    }
}

impl<T: Snapshot> Snapshot for Awaited<T> {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        self.stop_time();
        self.inner.write_to(out)
    }
}

impl StateMachine for Awaited {
    type Command = u64;
    type Response = u64;
    type Snapshot = Awaited<<Sum as StateMachine>::Snapshot>;

    fn apply(&mut self, at: ApplyContext, add: u64) -> u64 {
        self.inner.apply(at, add)
    }

    fn digest(&self) -> Option<u64> {
        self.inner.digest()
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.stop_time();
        let runtime = self.runtime.clone();
        let runtime_thread = self.runtime_thread;
        Awaited {
            inner: self.inner.snapshot(),
            runtime,
            runtime_thread,
        }
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        self.stop_time();
        self.inner.restore(from)
    }

    fn proofread(version: u32, from: &mut dyn Read) -> Result<(), Failure> {
        Sum::proofread(version, from)
    }
}

/// Checks after each `interval` whether `node` has applied its committed entries. Until then,
/// virtual time is no faster than real time.
///
/// [`Awaited`] stops the time only once a thread runs. A request could reach its deadline before
/// the system has started that thread.
pub(crate) async fn await_apply_threads(node: &Node<Awaited>, interval: Duration) -> Infallible {
    const STEP: Duration = Duration::from_millis(1);
    loop {
        sleep(interval).await;
        let commit = node.status().commit;
        while node.status().applied < commit {
            thread::sleep(STEP);
            sleep(STEP).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn virtual_time_waits_for_snapshot_threads() {
    let state = Awaited::new();
    let snapshot = Awaited::new().snapshot();
    let take: Box<dyn FnOnce() + Send> = Box::new(move || drop(state.snapshot()));
    for work in [
        take,
        Box::new(move || snapshot.write_to(&mut io::sink()).unwrap()),
    ] {
        let (begins, begun) = channel();
        let (wake, woken) = tokio::sync::oneshot::channel();
        thread::spawn(move || {
            work();
            begins.send(()).unwrap();
            thread::sleep(Duration::from_millis(50));
            wake.send(()).unwrap();
        });
        begun.recv().unwrap();
        assert!(
            tokio::time::timeout(quorate_tests::virtual_clock::NEVER, woken)
                .await
                .is_ok()
        );
    }
}
