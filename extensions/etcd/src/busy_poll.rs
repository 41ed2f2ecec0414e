//! [`BusyPoll`]: a member does not sleep while one client sends requests without a pause.
//!
//! A write wakes the member three times: for the call, for its own sync, and for a follower's answer. A linearizable read does twice.
//! An idle processor is slow to wake, most of all in a virtual machine. Concurrent requests share their wake-ups, and slow ones hardly
//! notice them, so the member polls for neither. The follower that completes each quorum polls, too.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{mem, thread};

use tokio::sync::Notify;
use tokio::sync::mpsc::{Sender, channel};
use tokio::task::yield_now;

/// A request is *quick* if it ends within this time of the last, and no other is under way. The member polls for as long after it.
const WINDOW: Duration = Duration::from_millis(2);
/// A quick request earns a credit, and a slow one costs one. The member polls from so many on, and keeps twice as many at most.
const CREDITS_MIN: u32 = 16;
/// A request that ends while another is under way costs so many.
const PENALTY: u32 = 4;
/// In a shorter turn the runtime has found nothing to do.
const IDLE_TURN: Duration = Duration::from_micros(10);
/// The member does not poll for so long once another thread has kept its processor: the system prefers a thread that sleeps.
const BACKOFF: Duration = Duration::from_millis(100);
/// That takes two long yields within so many. A single one may be a pause of the whole machine.
const YIELDS_APART_MIN: u32 = 64;

/// Watches the requests of a member that need a quorum.
pub(crate) struct BusyPoll {
    policy: Arc<Mutex<Policy>>,
    applied: Arc<Applied>,
    start: Sender<()>,
}

/// A request is under way until this is dropped.
pub(crate) struct UnderWay<'a>(&'a BusyPoll);

/// Counts the commands that a member applies. By these a follower sees that a client of the leader writes.
#[derive(Default, Debug)]
pub(crate) struct Applied {
    commands: AtomicUsize,
    news: Notify,
}

impl Applied {
    pub(crate) fn count(&self) {
        if self.commands.fetch_add(1, Ordering::AcqRel) == 0 {
            self.news.notify_one();
        }
    }

    /// How many there were since the last call.
    fn take(&self) -> usize {
        self.commands.swap(0, Ordering::AcqRel)
    }
}

/// Decides when to poll.
struct Policy {
    under_way: usize,
    last_end: Instant,
    credits: u32,
    /// Since the last long one.
    yields: u32,
    backoff_ends: Instant,
}

fn locked(policy: &Mutex<Policy>) -> MutexGuard<'_, Policy> {
    policy.lock().unwrap_or_else(PoisonError::into_inner)
}

impl BusyPoll {
    /// Also returns the task that polls, which ends with this value.
    pub(crate) fn new(applied: Arc<Applied>) -> (Self, impl Future<Output = ()>) {
        let (policy, (start, mut started)) = (Arc::new(Mutex::new(Policy::new(Instant::now()))), channel(1));
        let this = Self { policy: policy.clone(), applied: applied.clone(), start };
        let polling = async move {
            loop {
                tokio::select! {
                    started = started.recv() => if started.is_none() { return },
                    () = applied.news.notified() => {}
                }
                poll(&policy, &applied).await;
            }
        };
        (this, polling)
    }

    pub(crate) fn begin_request(&self) -> UnderWay<'_> {
        locked(&self.policy).under_way += 1;
        UnderWay(self)
    }
}

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        let (now, mut policy) = (Instant::now(), locked(&self.0.policy));
        // Its command must not count a second time.
        self.0.applied.take();
        policy.end_request(now);
        if policy.polls(now) {
            // If the channel is full, the task is about to look anyway.
            let _ = self.0.start.try_send(());
        }
    }
}

async fn poll(policy: &Mutex<Policy>, applied: &Applied) {
    let mut now = Instant::now();
    while locked(policy).applied(applied.take(), now).polls(now) {
        // The runtime looks at its sockets without waiting, and runs what is ready.
        yield_now().await;
        let turned = Instant::now();
        if turned - now < IDLE_TURN {
            // The thread of the log may be waiting for this processor.
            thread::yield_now();
        }
        now = Instant::now();
        locked(policy).yielded(turned, now);
    }
}

impl Policy {
    const fn new(now: Instant) -> Self {
        Self { under_way: 0, last_end: now, credits: 0, yields: u32::MAX, backoff_ends: now }
    }

    fn end_request(&mut self, now: Instant) {
        self.under_way -= 1;
        self.count(self.under_way, now);
    }

    /// Commands count like requests, unless the member's own are under way.
    fn applied(&mut self, commands: usize, now: Instant) -> &Self {
        if commands > 0 && self.under_way == 0 {
            self.count(commands - 1, now);
        }
        self
    }

    /// A request has ended, beside so many others.
    fn count(&mut self, others: usize, now: Instant) {
        self.credits = match others {
            0 if now < self.last_end + WINDOW => (self.credits + 1).min(2 * CREDITS_MIN),
            0 => self.credits.saturating_sub(1),
            _ => self.credits.saturating_sub(PENALTY),
        };
        self.last_end = now;
    }

    fn yielded(&mut self, from: Instant, until: Instant) {
        if until < from + WINDOW {
            self.yields = self.yields.saturating_add(1);
        } else if mem::take(&mut self.yields) < YIELDS_APART_MIN {
            self.backoff_ends = until + BACKOFF;
        }
    }

    fn polls(&self, now: Instant) -> bool {
        self.credits >= CREDITS_MIN && (self.backoff_ends..self.last_end + WINDOW).contains(&now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUICK: Duration = Duration::from_micros(500);

    /// So many clients ask together, so often. Returns whether the member then polls.
    fn request(policy: &mut Policy, clients: usize, rounds: u32, every: Duration) -> bool {
        for _ in 0..rounds {
            let now = policy.last_end + every;
            policy.under_way += clients;
            (0..clients).for_each(|_| policy.end_request(now));
        }
        policy.polls(policy.last_end)
    }

    #[test]
    fn a_member_polls_during_a_run_of_quick_requests_and_one_window_longer() {
        let mut policy = Policy::new(Instant::now());
        assert!(!request(&mut policy, 1, CREDITS_MIN - 1, QUICK));
        assert!(request(&mut policy, 1, 1, QUICK));
        assert!(policy.polls(policy.last_end + QUICK) && !policy.polls(policy.last_end + WINDOW));
    }

    #[test]
    fn a_few_slow_or_concurrent_requests_end_a_run_of_any_length() {
        for (clients, every) in [(1, WINDOW), (2, QUICK)] {
            let mut policy = Policy::new(Instant::now());
            request(&mut policy, 1, 1000, QUICK);
            assert!(request(&mut policy, clients, 1, every), "one does not");
            assert!(!request(&mut policy, clients, CREDITS_MIN, every));
        }
    }

    #[test]
    fn a_follower_polls_if_it_applies_one_command_at_a_time() {
        for (commands, under_way, polls) in [(1, 0, true), (0, 0, false), (2, 0, false), (1, 1, false)] {
            let mut policy = Policy { under_way, ..Policy::new(Instant::now()) };
            for _ in 0..CREDITS_MIN {
                policy.applied(commands, policy.last_end + QUICK);
            }
            assert_eq!(policy.polls(policy.last_end), polls, "{commands} commands, {under_way} under way");
        }
    }

    #[test]
    fn a_member_backs_off_when_another_thread_needs_its_processor() {
        let mut policy = Policy::new(Instant::now());
        let yields = |policy: &mut Policy, time| policy.yielded(policy.last_end, policy.last_end + time);
        yields(&mut policy, WINDOW);
        (0..YIELDS_APART_MIN).for_each(|_| yields(&mut policy, QUICK));
        yields(&mut policy, WINDOW);
        assert!(request(&mut policy, 1, 20, QUICK), "rare pauses are the machine's");
        yields(&mut policy, WINDOW);
        assert!(!request(&mut policy, 1, 200, QUICK));
        assert!(request(&mut policy, 1, 10, QUICK));
    }

    /// Paused time passes only while the runtime would sleep.
    #[tokio::test(start_paused = true)]
    async fn the_runtime_stays_awake_for_the_window_and_the_task_ends_with_the_member() {
        let (busy_poll, polling) = BusyPoll::new(Arc::default());
        let (polling, began) = (tokio::spawn(polling), Instant::now());
        locked(&busy_poll.policy).credits = 2 * CREDITS_MIN;
        drop(busy_poll.begin_request());
        tokio::time::sleep(WINDOW).await;
        assert!(began.elapsed() >= WINDOW);
        drop(busy_poll);
        polling.await.unwrap();
    }
}
