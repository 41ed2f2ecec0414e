//! [`PortTask`]: the task that runs the accept loop of a port.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, Weak};
use std::task::Poll;

use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_lock::lock;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// The task that runs the [`AcceptLoop`](crate::internal::AcceptLoop) of a port.
///
/// Dropping this value drops the loop, so the port's address can be bound again at once. An aborted
/// task would keep its listener until the runtime runs that task again.
#[derive(Debug)]
pub struct PortTask {
    /// The future that owns the loop. The reference is weak, so that the port also closes with its
    /// runtime.
    accepting: Weak<Mutex<Option<BoxFuture<'static, ()>>>>,
    task: JoinHandle<()>,
}

impl PortTask {
    /// Spawns `accepting`, which owns the listener of the port.
    pub fn spawn(runtime: &Handle, accepting: impl Future<Output = ()> + Send + 'static) -> Self {
        let shared = Arc::new(Mutex::new(Some(accepting.boxed())));
        let accepting = Arc::downgrade(&shared);
        let task = runtime.spawn(poll_fn(move |cx| match &mut *lock(&shared) {
            Some(accepting) => accepting.poll_unpin(cx),
            None => Poll::Ready(()),
        }));
        Self { accepting, task }
    }

    /// Closes the port, and waits until its task has ended.
    pub async fn close(mut self) {
        self.abort();
        let _ = (&mut self.task).await;
    }

    /// Drops the loop on this thread. Waits for at most the poll that is in progress.
    fn abort(&self) {
        // Upgrade first, because the aborted task could otherwise drop the loop on its own thread.
        let shared = self.accepting.upgrade();
        self.task.abort();
        let accepting = shared.and_then(|shared| lock(&shared).take());
        drop(accepting);
    }
}

impl Drop for PortTask {
    fn drop(&mut self) {
        self.abort();
    }
}
