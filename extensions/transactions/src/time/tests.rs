//! Tests of the hybrid, bounded and interval clocks.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use quorate_consensus_api::{Clock, LogTime, Time, Timer, WallInterval};
use quorate_testkit::Random;

use super::{BoundedClock, ClockAhead, HybridClock, HybridTime, IntervalClock};

/// An arbitrary start time, in milliseconds since the Unix epoch.
const NOON: u64 = 1_800_000_000_000;
const YEAR: Duration = Duration::from_hours(365 * 24);
const AHEAD_MAX: Duration = Duration::from_secs(10);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A monotonic clock and a wall clock that the test sets.
#[derive(Clone)]
struct ManualClock(Arc<Mutex<(Time, LogTime)>>);

impl ManualClock {
    fn new() -> Self {
        Self(Arc::new(Mutex::new((Time::ZERO, LogTime(NOON)))))
    }

    fn set(&self, now: Duration, wall: u64) {
        *self.0.lock().unwrap() = (Time::ZERO + now, LogTime(wall));
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Time {
        self.0.lock().unwrap().0
    }

    fn wall(&self) -> LogTime {
        self.0.lock().unwrap().1
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(self.clone())
    }
}

impl Timer for ManualClock {
    fn poll_until(&mut self, _: &mut Context<'_>, deadline: Time) -> Poll<()> {
        if self.now() >= deadline {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

/// Lets five processes exchange timestamps in random order. Returns each tick with the true time.
fn gossip(seed: u64, wall: impl Fn(u64, &mut Random) -> LogTime) -> Vec<(HybridTime, u64)> {
    let mut random = Random::new(seed);
    let mut clocks = [HybridClock::default(); 5];
    let mut in_flight = Vec::new();
    let mut ticks = Vec::new();
    for step in 0..500 {
        let clock = &mut clocks[random.below(5) as usize];
        let now = NOON + step / 4;
        let wall = wall(now, &mut random);
        let mut cause = clock.last();
        if !in_flight.is_empty() && random.one_in(2) {
            let sent = in_flight.swap_remove(random.below(in_flight.len() as u64) as usize);
            clock.observe(sent, wall, AHEAD_MAX).unwrap();
            cause = cause.max(sent);
        }
        let time = clock.tick(wall);
        assert!(time > cause, "seed {seed}: {time} is caused by {cause}");
        in_flight.push(time);
        ticks.push((time, now));
    }
    ticks
}

#[test]
fn hybrid_clock_keeps_causal_order_and_stays_near_wall_clock() {
    for seed in 0..20 {
        let ticks = gossip(seed, |now, random| LogTime(now - 40 + random.below(81)));
        assert!(
            ticks
                .iter()
                .all(|(time, now)| time.wall().0.abs_diff(*now) <= 40),
            "seed {seed}"
        );
    }
}

#[test]
fn hybrid_clock_without_wall_clock_is_lamport_clock() {
    let ticks = gossip(1, |_, _| LogTime::ZERO);
    assert!(
        ticks
            .iter()
            .all(|(time, _)| time.wall() == LogTime::ZERO && time.counter() <= 500)
    );
    // The converse does not hold: of two causally unrelated events, the later event may have the
    // lower timestamp.
    assert!(ticks.windows(2).any(|pair| pair[1].0 < pair[0].0));
}

#[test]
fn hybrid_time_counter_overflow_carries() {
    let mut clock = HybridClock::default();
    let first = clock.tick(LogTime(NOON + 1));
    assert_eq!(
        (first.wall(), first.counter()),
        (LogTime(NOON + 1), 0),
        "no millisecond is lost"
    );
    let last = (0..u16::MAX)
        .map(|_| clock.tick(LogTime(NOON)))
        .last()
        .unwrap();
    assert_eq!((last.wall(), last.counter()), (LogTime(NOON + 1), u16::MAX));
    assert_eq!(clock.tick(LogTime(NOON)), HybridTime::at(LogTime(NOON + 2)));
    assert!(HybridTime::at(LogTime(u64::MAX)) > last && HybridTime::MAX.next() == HybridTime::MAX);
}

#[test]
fn observe_time_from_next_year_fails_without_effect() {
    let mut clock = HybridClock::default();
    let wall = LogTime(NOON);
    let next_year = LogTime(NOON + YEAR.as_millis() as u64);
    let time = clock.peek(next_year);
    assert_eq!(
        clock.observe(time, wall, AHEAD_MAX),
        Err(ClockAhead { time, by: YEAR })
    );
    assert_eq!(clock.tick(wall), HybridTime::at(wall));
    assert!(
        clock
            .observe(HybridTime::at(LogTime(NOON + 10_001)), wall, AHEAD_MAX)
            .is_err()
    );
    assert!(
        clock
            .observe(HybridTime::at(LogTime(NOON + 10_000)), wall, AHEAD_MAX)
            .is_ok()
    );
}

#[test]
fn bounded_clock_under_drift_contains_true_time() {
    let mut random = Random::new(1);
    for _ in 0..2000 {
        let manual = ManualClock::new();
        let error_us = random.below(5_000);
        let clock = BoundedClock::new(manual.clone(), 100_000, YEAR);
        let true_us = NOON * 1000 + random.below(1000);
        let rate_permille = [900, 1000, 1100][random.below(3) as usize];
        let wall_us = [true_us - error_us, true_us + error_us][random.below(2) as usize];
        manual.set(Duration::ZERO, wall_us / 1000);
        clock.report(Duration::from_micros(error_us));

        let passed_us = random.below(3_000_000);
        manual.set(
            Duration::from_nanos(passed_us * rate_permille),
            (wall_us + passed_us) / 1000,
        );
        let WallInterval { earliest, latest } = clock.wall_bound().unwrap();
        assert!((earliest..=latest).contains(&LogTime((true_us + passed_us) / 1000)));
        assert!(latest.millis_since(earliest) <= 2 * (error_us + passed_us / 8) / 1000 + 4);
    }
}

#[test]
fn bounded_clock_without_valid_report_has_no_bound() {
    let manual = ManualClock::new();
    assert_eq!(IntervalClock::new(Arc::new(manual.clone())).now(), None);
    let clock = BoundedClock::new(manual.clone(), 1000, ms(20));
    assert_eq!(clock.wall_bound(), None, "before the first report");
    clock.report(ms(5));
    manual.set(ms(10_000), NOON + 10_000);
    assert!(clock.wall_bound().is_some());
    manual.set(ms(10_000), NOON + 10_100);
    assert_eq!(clock.wall_bound(), None, "the wall clock was set");
    manual.set(ms(16_000), NOON + 16_000);
    assert_eq!(clock.wall_bound(), None, "the report is too old");
    clock.report(ms(5));
    assert!(clock.wall_bound().is_some());
    clock.retract();
    assert_eq!(clock.wall_bound(), None);
    clock.report(Duration::MAX);
    assert_eq!(clock.wall_bound(), None);
}

#[test]
fn wait_past_ends_only_once_lower_bound_passes_timestamp() {
    let manual = ManualClock::new();
    let bounded = BoundedClock::new(manual.clone(), 0, YEAR);
    let clock = IntervalClock::new(Arc::new(bounded.clone()));
    bounded.report(ms(6));
    let timestamp = HybridTime::at(clock.now().unwrap().latest).next();
    let mut wait = pin!(clock.wait_past(timestamp));
    for passed in 0..=14 {
        manual.set(ms(passed), NOON + passed);
        assert_eq!(wait.as_mut().now_or_never(), None, "after {passed} ms");
    }
    manual.set(ms(15), NOON + 15);
    assert_eq!(wait.now_or_never(), Some(()));

    bounded.retract();
    let mut wait = pin!(clock.wait_past(timestamp));
    assert_eq!(wait.as_mut().now_or_never(), None);
    manual.set(ms(1000), NOON + 1000);
    bounded.report(ms(6));
    assert_eq!(wait.now_or_never(), Some(()));
}
