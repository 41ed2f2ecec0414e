//! [`Readiness`]: by which of its sources a task was woken.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// The waker for one source. Only a source that has used it is polled again, because polling often costs more than what the source brings.
pub(crate) struct Readiness {
    flag: Arc<WakeFlag>,
    /// What the source gets.
    waker: Waker,
    /// True until a poll returns `Pending`; only then has the source our waker.
    may_have_more: bool,
}

/// What a source's waker points to.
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
    /// Wakes no task yet.
    fn default() -> Self {
        Self::of(Waker::noop())
    }
}

impl Readiness {
    fn of(task: &Waker) -> Self {
        let flag = Arc::new(WakeFlag { is_set: AtomicBool::new(false), task: task.clone() });
        Self { waker: flag.clone().into(), flag, may_have_more: true }
    }

    /// From now on it wakes this task. If that is another one than before, the source gets the new waker when it is polled next.
    pub(crate) fn wakes(&mut self, task: &Waker) {
        if !self.flag.task.will_wake(task) {
            *self = Self::of(task);
        }
    }

    /// The source has to be polled even if it has not woken the task.
    pub(crate) const fn expect(&mut self) {
        self.may_have_more = true;
    }

    /// Polls the source, if it may have anything. After a poll without a result the source wakes the task once it has one.
    #[inline]
    pub(crate) fn ask<T>(&mut self, source: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        if self.flag.is_set.load(Ordering::Relaxed) {
            // Before the poll, because the source may wake the task again meanwhile.
            self.may_have_more |= self.flag.is_set.swap(false, Ordering::Acquire);
        }
        if !self.may_have_more {
            return Poll::Pending;
        }
        let answer = source(&mut Context::from_waker(&self.waker));
        self.may_have_more = answer.is_ready();
        answer
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures::StreamExt;
    use futures::channel::mpsc::unbounded;

    use super::*;

    #[test]
    fn a_source_is_polled_until_it_has_nothing_and_again_once_it_wakes() {
        let (sender, mut source) = unbounded();
        let (mut readiness, mut asked) = (Readiness::of(Waker::noop()), 0);
        let mut ask = |readiness: &mut Readiness| {
            let answer = readiness.ask(|cx| {
                asked += 1;
                source.poll_next_unpin(cx)
            });
            (answer, asked)
        };
        sender.unbounded_send('a').unwrap();
        assert_eq!(ask(&mut readiness), (Poll::Ready(Some('a')), 1));
        assert_eq!(ask(&mut readiness), (Poll::Pending, 2));
        assert_eq!(ask(&mut readiness), (Poll::Pending, 2), "it has not woken the task");
        sender.unbounded_send('b').unwrap();
        assert_eq!(ask(&mut readiness), (Poll::Ready(Some('b')), 3));
        assert_eq!(ask(&mut readiness), (Poll::Pending, 4));
        readiness.expect();
        assert_eq!(ask(&mut readiness), (Poll::Pending, 5));
    }

    /// Knows whether it was woken.
    #[derive(Default)]
    struct WokenFlag(AtomicBool);

    impl Wake for WokenFlag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_source_that_wakes_while_it_is_polled_is_polled_again() {
        let (mut readiness, mut asked) = (Readiness::of(Waker::noop()), 0);
        for _ in 0..3 {
            let answer = readiness.ask(|cx| {
                asked += 1;
                // Something comes just after the source found nothing.
                cx.waker().wake_by_ref();
                Poll::<()>::Pending
            });
            assert_eq!(answer, Poll::Pending);
        }
        assert_eq!(asked, 3);
    }

    /// A task that another thread polls before the call that woke it has returned.
    struct PollsAtOnce {
        readiness: Mutex<Readiness>,
        found: AtomicBool,
    }

    impl Wake for PollsAtOnce {
        fn wake(self: Arc<Self>) {
            let answer = self.readiness.lock().unwrap().ask(|_| Poll::Ready(()));
            self.found.store(answer.is_ready(), Ordering::Relaxed);
        }
    }

    #[test]
    fn a_task_that_runs_as_soon_as_it_is_woken_polls_the_source() {
        let task = Arc::new(PollsAtOnce {
            readiness: Mutex::new(Readiness::default()),
            found: AtomicBool::new(false),
        });
        let mut source = None;
        {
            let mut readiness = task.readiness.lock().unwrap();
            readiness.wakes(&task.clone().into());
            assert_eq!(
                readiness.ask(|cx| {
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
    fn a_task_that_is_polled_from_elsewhere_is_woken_there() {
        let (sender, mut source) = unbounded::<()>();
        let (mut readiness, sleepers) = (Readiness::default(), [(); 2].map(|()| Arc::<WokenFlag>::default()));
        for sleeper in &sleepers {
            readiness.wakes(&sleeper.clone().into());
            assert_eq!(readiness.ask(|cx| source.poll_next_unpin(cx)), Poll::Pending);
        }
        sender.unbounded_send(()).unwrap();
        assert_eq!(sleepers.map(|sleeper| sleeper.0.load(Ordering::Relaxed)), [false, true]);
        assert_eq!(readiness.ask(|cx| source.poll_next_unpin(cx)), Poll::Ready(Some(())));
    }
}
