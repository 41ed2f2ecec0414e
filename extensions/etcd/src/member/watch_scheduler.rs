//! [`WatchScheduler`]: wakes watch streams in small batches, so that they do not starve other
//! requests.
//!
//! A single write may concern thousands of streams. If all were woken at once, every request would
//! wait until each stream had sent a small message. The scheduler therefore yields after each
//! batch. Requests run in between, and later streams send more events per message.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};

use futures::task::AtomicWaker;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::yield_now;

/// Number of watchers after which a batch ends. Sending their messages takes about 1 ms.
const WATCHERS_PER_BATCH: usize = 32;

/// The queue of streams with new events. Each stream is queued at most once.
pub(crate) struct WatchScheduler(UnboundedSender<Arc<QueuedStream>>);

/// A waker for a stream that goes through the scheduler's queue.
pub(crate) struct ScheduledWaker {
    stream: Arc<QueuedStream>,
    /// `stream` as a [`Waker`], to be passed to event sources.
    waker: Waker,
}

/// The state of a stream that its waker and the scheduler share.
struct QueuedStream {
    task: AtomicWaker,
    is_queued: AtomicBool,
    /// The number of the stream's watchers at its last poll.
    watchers: AtomicUsize,
    queue: UnboundedSender<Arc<Self>>,
}

impl WatchScheduler {
    /// Returns the scheduler and the task that wakes the queued streams. The task ends once the
    /// scheduler and all streams are dropped.
    pub(crate) fn new() -> (Self, impl Future<Output = ()>) {
        let (queue, mut queued) = unbounded_channel::<Arc<QueuedStream>>();
        let wake_in_batches = async move {
            while let Some(first) = queued.recv().await {
                let mut woken = first.wake_task();
                while woken < WATCHERS_PER_BATCH
                    && let Ok(next) = queued.try_recv()
                {
                    woken += next.wake_task();
                }
                yield_now().await;
            }
        };
        (Self(queue), wake_in_batches)
    }

    /// Registers a stream and returns its waker.
    pub(crate) fn register(&self) -> ScheduledWaker {
        let (task, is_queued, watchers) = Default::default();
        let stream = Arc::new(QueuedStream {
            task,
            is_queued,
            watchers,
            queue: self.0.clone(),
        });
        ScheduledWaker {
            waker: stream.clone().into(),
            stream,
        }
    }
}

impl ScheduledWaker {
    /// Returns a context whose waker queues the stream. The scheduler later wakes `task`, and
    /// counts `watchers` against the batch.
    pub(crate) fn context(&self, task: &Context<'_>, watchers: usize) -> Context<'_> {
        self.stream.watchers.store(watchers, Ordering::Relaxed);
        self.stream.task.register(task.waker());
        Context::from_waker(&self.waker)
    }
}

impl QueuedStream {
    /// Wakes the stream's task, and returns the number of watchers to count against the batch.
    fn wake_task(&self) -> usize {
        self.is_queued.store(false, Ordering::SeqCst);
        self.task.wake();
        self.watchers.load(Ordering::Relaxed).max(1)
    }
}

impl Wake for QueuedStream {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::SeqCst) {
            // Fails only if the runtime is shutting down.
            let _ = self.queue.send(self.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    /// A waker that counts its wake-ups.
    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn queued_streams_are_woken_in_order_in_batches() {
        const STREAMS_PER_BATCH: usize = WATCHERS_PER_BATCH / 4;
        let (scheduler, wake_in_batches) = WatchScheduler::new();
        let mut wake_in_batches = pin!(wake_in_batches);
        let streams: Vec<_> = (0..=STREAMS_PER_BATCH)
            .map(|_| (scheduler.register(), Arc::<Task>::default()))
            .collect();
        let event_for = |(waker, task): &(ScheduledWaker, Arc<Task>)| {
            waker
                .context(&Context::from_waker(&task.clone().into()), 4)
                .waker()
                .wake_by_ref();
        };
        let mut next_batch = || {
            assert!(
                wake_in_batches
                    .as_mut()
                    .poll(&mut Context::from_waker(Waker::noop()))
                    .is_pending()
            );
            [0, STREAMS_PER_BATCH - 1, STREAMS_PER_BATCH]
                .map(|at| streams[at].1.0.load(Ordering::Relaxed))
        };
        streams
            .iter()
            .flat_map(|stream| [stream; 2])
            .for_each(event_for);
        assert_eq!(next_batch(), [1, 1, 0]);
        assert_eq!(next_batch(), [1, 1, 1]);
        event_for(&streams[0]);
        assert_eq!(next_batch(), [2, 1, 1]);
    }
}
