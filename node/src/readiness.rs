//! [`Readiness`]: tracks which event source has woken a task.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// The waker of one event source. The source is polled again only after it has used the waker,
/// because polling an idle source is often more expensive than handling an event.
pub(crate) struct Readiness {
    flag: Arc<WakeFlag>,
    /// The waker that the source is polled with.
    waker: Waker,
    /// True until a poll returns `Pending`. Only then has the source stored the waker.
    may_have_more: bool,
}

/// The target of a source's waker: it sets a flag, and wakes the task.
struct WakeFlag {
    is_set: AtomicBool,
    task: Waker,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_set.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

impl Default for Readiness {
    /// Returns a readiness that wakes no task yet.
    fn default() -> Self {
        Self::of(Waker::noop())
    }
}

impl Readiness {
    fn of(task: &Waker) -> Self {
        let flag = Arc::new(WakeFlag {
            is_set: AtomicBool::new(false),
            task: task.clone(),
        });
        Self {
            waker: flag.clone().into(),
            flag,
            may_have_more: true,
        }
    }

    /// Makes the source wake `task`. If the task has changed, the next poll registers the new
    /// waker.
    pub(crate) fn set_waker(&mut self, task: &Waker) {
        if !self.flag.task.will_wake(task) {
            *self = Self::of(task);
        }
    }

    /// Forces the next poll, even without a wake-up.
    pub(crate) const fn force_poll(&mut self) {
        self.may_have_more = true;
    }

    /// Polls the source, if it may be ready. After `Pending`, the source wakes the task when it has
    /// an event.
    #[inline]
    pub(crate) fn poll<T>(&mut self, source: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        if self.flag.is_set.load(Ordering::Relaxed) {
            // Clear the flag before the poll, because the source may wake the task again meanwhile.
            self.may_have_more |= self.flag.is_set.swap(false, Ordering::Acquire);
        }
        if !self.may_have_more {
            return Poll::Pending;
        }
        let result = source(&mut Context::from_waker(&self.waker));
        self.may_have_more = result.is_ready();
        result
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures::StreamExt;
    use futures::channel::mpsc::unbounded;

    use super::*;

    #[test]
    fn source_after_pending_is_polled_only_when_woken() {
        let (sender, mut source) = unbounded();
        let mut readiness = Readiness::of(Waker::noop());
        let mut polls = 0;
        let mut poll_source = |readiness: &mut Readiness| {
            let result = readiness.poll(|cx| {
                polls += 1;
                source.poll_next_unpin(cx)
            });
            (result, polls)
        };
        sender.unbounded_send('a').unwrap();
        assert_eq!(poll_source(&mut readiness), (Poll::Ready(Some('a')), 1));
        assert_eq!(poll_source(&mut readiness), (Poll::Pending, 2));
        assert_eq!(
            poll_source(&mut readiness),
            (Poll::Pending, 2),
            "the source has not woken the task"
        );
        sender.unbounded_send('b').unwrap();
        assert_eq!(poll_source(&mut readiness), (Poll::Ready(Some('b')), 3));
        assert_eq!(poll_source(&mut readiness), (Poll::Pending, 4));
        readiness.force_poll();
        assert_eq!(poll_source(&mut readiness), (Poll::Pending, 5));
    }

    /// A waker that records whether it was woken.
    #[derive(Default)]
    struct WokenFlag(AtomicBool);

    impl Wake for WokenFlag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[test]
    fn source_waking_during_poll_is_polled_again() {
        let mut readiness = Readiness::of(Waker::noop());
        let mut polls = 0;
        for _ in 0..3 {
            let result = readiness.poll(|cx| {
                polls += 1;
                // An event arrives just after the source found nothing.
                cx.waker().wake_by_ref();
                Poll::<()>::Pending
            });
            assert_eq!(result, Poll::Pending);
        }
        assert_eq!(polls, 3);
    }

    /// A task that another thread polls before the waking call has returned.
    struct PollsAtOnce {
        readiness: Mutex<Readiness>,
        found: AtomicBool,
    }

    impl Wake for PollsAtOnce {
        fn wake(self: Arc<Self>) {
            let result = self.readiness.lock().unwrap().poll(|_| Poll::Ready(()));
            self.found.store(result.is_ready(), Ordering::Relaxed);
        }
    }

    #[test]
    fn task_polled_during_wake_polls_source() {
        let task = Arc::new(PollsAtOnce {
            readiness: Mutex::new(Readiness::default()),
            found: AtomicBool::new(false),
        });
        let mut source = None;
        {
            let mut readiness = task.readiness.lock().unwrap();
            readiness.set_waker(&task.clone().into());
            assert_eq!(
                readiness.poll(|cx| {
                    source = Some(cx.waker().clone());
                    Poll::<()>::Pending
                }),
                Poll::Pending
            );
        }
        source.unwrap().wake();
        assert!(task.found.load(Ordering::Relaxed));
    }

    #[test]
    fn source_after_task_change_wakes_new_task() {
        let (sender, mut source) = unbounded::<()>();
        let mut readiness = Readiness::default();
        let tasks = [(); 2].map(|()| Arc::<WokenFlag>::default());
        for task in &tasks {
            readiness.set_waker(&task.clone().into());
            assert_eq!(
                readiness.poll(|cx| source.poll_next_unpin(cx)),
                Poll::Pending
            );
        }
        sender.unbounded_send(()).unwrap();
        assert_eq!(
            tasks.map(|task| task.0.load(Ordering::Relaxed)),
            [false, true]
        );
        assert_eq!(
            readiness.poll(|cx| source.poll_next_unpin(cx)),
            Poll::Ready(Some(()))
        );
    }
}
