//! [`BusyPoll`]: a member does not sleep while one client writes without a pause.
//!
//! Such a write wakes the member three times: for the call, for its own sync, and for a follower's answer. An idle processor is slow to
//! wake, most of all in a virtual machine. Concurrent writes share their wake-ups, and slow ones hardly notice them, so neither is polled for.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{mem, thread};

use tokio::sync::mpsc::{Sender, channel};
use tokio::task::yield_now;

/// A write is *quick* if it ends within this time of the last, and no other is under way. The member polls for as long after it.
const WINDOW: Duration = Duration::from_millis(2);
/// A quick write earns a credit, and a slow one costs one. The member polls from so many on, and keeps twice as many at most.
const CREDITS_MIN: u32 = 16;
/// A write that ends while another is under way costs so many.
const PENALTY: u32 = 4;
/// In a shorter turn the runtime has found nothing to do.
const IDLE_TURN: Duration = Duration::from_micros(10);
/// The member does not poll for so long once another thread has kept its processor: the system prefers a thread that sleeps.
const BACKOFF: Duration = Duration::from_millis(100);
/// That takes two long yields within so many. A single one may be a pause of the whole machine.
const YIELDS_APART_MIN: u32 = 64;

/// Watches the writes of a member's clients.
pub(crate) struct BusyPoll {
    policy: Arc<Mutex<Policy>>,
    start: Sender<()>,
}

/// A write is under way until this is dropped.
pub(crate) struct Write<'a>(&'a BusyPoll);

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
    pub(crate) fn new() -> (Self, impl Future<Output = ()>) {
        let (policy, (start, mut started)) = (Arc::new(Mutex::new(Policy::new(Instant::now()))), channel(1));
        let this = Self { policy: policy.clone(), start };
        let polling = async move {
            while started.recv().await.is_some() {
                poll(&policy).await;
            }
        };
        (this, polling)
    }

    pub(crate) fn begin_write(&self) -> Write<'_> {
        locked(&self.policy).under_way += 1;
        Write(self)
    }
}

impl Drop for Write<'_> {
    fn drop(&mut self) {
        let (now, mut policy) = (Instant::now(), locked(&self.0.policy));
        policy.end_write(now);
        if policy.polls(now) {
            // If the channel is full, the task is about to look anyway.
            let _ = self.0.start.try_send(());
        }
    }
}

async fn poll(policy: &Mutex<Policy>) {
    let mut now = Instant::now();
    while locked(policy).polls(now) {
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

    fn end_write(&mut self, now: Instant) {
        self.under_way -= 1;
        self.credits = match self.under_way {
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

    /// So many clients write together, so often. Returns whether the member then polls.
    fn write(policy: &mut Policy, clients: usize, rounds: u32, every: Duration) -> bool {
        for _ in 0..rounds {
            let now = policy.last_end + every;
            policy.under_way += clients;
            (0..clients).for_each(|_| policy.end_write(now));
        }
        policy.polls(policy.last_end)
    }

    #[test]
    fn a_member_polls_during_a_run_of_quick_writes_and_one_window_longer() {
        let mut policy = Policy::new(Instant::now());
        assert!(!write(&mut policy, 1, CREDITS_MIN - 1, QUICK));
        assert!(write(&mut policy, 1, 1, QUICK));
        assert!(policy.polls(policy.last_end + QUICK) && !policy.polls(policy.last_end + WINDOW));
    }

    #[test]
    fn a_few_slow_or_concurrent_writes_end_a_run_of_any_length() {
        for (clients, every) in [(1, WINDOW), (2, QUICK)] {
            let mut policy = Policy::new(Instant::now());
            write(&mut policy, 1, 1000, QUICK);
            assert!(write(&mut policy, clients, 1, every), "one does not");
            assert!(!write(&mut policy, clients, CREDITS_MIN, every));
        }
    }

    #[test]
    fn a_member_backs_off_when_another_thread_needs_its_processor() {
        let mut policy = Policy::new(Instant::now());
        let yields = |policy: &mut Policy, time| policy.yielded(policy.last_end, policy.last_end + time);
        yields(&mut policy, WINDOW);
        (0..YIELDS_APART_MIN).for_each(|_| yields(&mut policy, QUICK));
        yields(&mut policy, WINDOW);
        assert!(write(&mut policy, 1, 20, QUICK), "rare pauses are the machine's");
        yields(&mut policy, WINDOW);
        assert!(!write(&mut policy, 1, 200, QUICK));
        assert!(write(&mut policy, 1, 10, QUICK));
    }

    /// Paused time passes only while the runtime would sleep.
    #[tokio::test(start_paused = true)]
    async fn the_runtime_stays_awake_for_the_window_and_the_task_ends_with_the_member() {
        let (busy_poll, polling) = BusyPoll::new();
        let (polling, began) = (tokio::spawn(polling), Instant::now());
        locked(&busy_poll.policy).credits = 2 * CREDITS_MIN;
        drop(busy_poll.begin_write());
        tokio::time::sleep(WINDOW).await;
        assert!(began.elapsed() >= WINDOW);
        drop(busy_poll);
        polling.await.unwrap();
    }
}
