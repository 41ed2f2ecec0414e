//! [`WatchScheduler`]: streams with new events take turns with the member's other work.
//!
//! One change may concern thousands of streams. If all were woken at once, every request would wait until each had sent a message with a
//! few events. So a few are woken in each turn of the runtime. Requests go on in between, and streams at the back send more events at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};

use futures::task::AtomicWaker;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::yield_now;

/// A turn ends once the streams of so many watchers are woken. Their messages take about a millisecond.
const WATCHERS_PER_TURN: usize = 32;

/// The queue of streams with new events. Each is in it once at most.
pub(crate) struct WatchScheduler(UnboundedSender<Arc<QueuedStream>>);

/// Wakes one stream when it is its turn.
pub(crate) struct ScheduledWaker {
    stream: Arc<QueuedStream>,
    /// The same, as a source of events takes it.
    waker: Waker,
}

struct QueuedStream {
    task: AtomicWaker,
    is_queued: AtomicBool,
    watchers: AtomicUsize,
    queue: UnboundedSender<Arc<Self>>,
}

impl WatchScheduler {
    /// The queue, and the task that wakes its streams. That ends with the queue and its last stream.
    pub(crate) fn new() -> (Self, impl Future<Output = ()>) {
        let (queue, mut queued) = unbounded_channel::<Arc<QueuedStream>>();
        let wake_in_turns = async move {
            while let Some(first) = queued.recv().await {
                let mut woken = first.take_turn();
                while woken < WATCHERS_PER_TURN
                    && let Ok(next) = queued.try_recv()
                {
                    woken += next.take_turn();
                }
                yield_now().await;
            }
        };
        (Self(queue), wake_in_turns)
    }

    /// For one more stream.
    pub(crate) fn join(&self) -> ScheduledWaker {
        let (task, is_queued, watchers) = Default::default();
        let stream = Arc::new(QueuedStream { task, is_queued, watchers, queue: self.0.clone() });
        ScheduledWaker { waker: stream.clone().into(), stream }
    }
}

impl ScheduledWaker {
    /// A context that wakes this task when it is the turn of its stream, which has so many watchers.
    pub(crate) fn context(&self, task: &Context<'_>, watchers: usize) -> Context<'_> {
        self.stream.watchers.store(watchers, Ordering::Relaxed);
        self.stream.task.register(task.waker());
        Context::from_waker(&self.waker)
    }
}

impl QueuedStream {
    /// Wakes the stream, and returns for how many watchers it counts.
    fn take_turn(&self) -> usize {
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
            // The queue's task is gone only with its runtime.
            let _ = self.queue.send(self.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    /// Counts how often it is woken.
    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn streams_are_woken_a_few_at_a_time_in_their_order_and_again_for_later_events() {
        const STREAMS_PER_TURN: usize = WATCHERS_PER_TURN / 4;
        let (scheduler, wake_in_turns) = WatchScheduler::new();
        let mut wake_in_turns = pin!(wake_in_turns);
        let streams: Vec<_> =
            (0..=STREAMS_PER_TURN).map(|_| (scheduler.join(), Arc::<Task>::default())).collect();
        let event_for = |(turn, task): &(ScheduledWaker, Arc<Task>)| {
            turn.context(&Context::from_waker(&task.clone().into()), 4).waker().wake_by_ref();
        };
        let mut next_turn = || {
            assert!(wake_in_turns.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            [0, STREAMS_PER_TURN - 1, STREAMS_PER_TURN].map(|at| streams[at].1.0.load(Ordering::Relaxed))
        };
        streams.iter().flat_map(|stream| [stream; 2]).for_each(event_for);
        assert_eq!(next_turn(), [1, 1, 0]);
        assert_eq!(next_turn(), [1, 1, 1]);
        event_for(&streams[0]);
        assert_eq!(next_turn(), [2, 1, 1]);
    }
}
