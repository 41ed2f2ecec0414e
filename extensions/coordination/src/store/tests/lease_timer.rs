//! Tests of [`LeaseTimer`], on a single log with virtual time.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_testkit::Random;

use super::*;
use crate::{LeaseTimer, Ticker};

const LEASE: LeaseId = LeaseId(7);
const POLL_MS: u64 = 100;

/// A leader that polls a `Ticker` and a `LeaseTimer`. Its commands are applied after `latency_ms`.
#[derive(Default)]
struct Leader {
    log: Log,
    ticker: Ticker,
    timer: LeaseTimer,
    now_ms: u64,
    latency_ms: u64,
    /// The commands of the ticker and of the timer that are in flight, with the times at which they
    /// are applied.
    in_flight: [Option<(u64, Command)>; 2],
}

impl Leader {
    fn with_lease(ttl_seconds: u64) -> Self {
        let mut leader = Self::default();
        leader.log.apply(Command::MEASURE).unwrap();
        leader
            .log
            .apply(Command::Grant {
                lease: Some(LEASE),
                ttl_seconds,
            })
            .unwrap();
        leader
    }

    fn step(&mut self) {
        self.now_ms += POLL_MS;
        let now = Duration::from_millis(self.now_ms);
        let applied_at = self.now_ms + self.latency_ms;
        for (task, in_flight) in self.in_flight.iter_mut().enumerate() {
            if let Some((_, command)) = in_flight.take_if(|(at, _)| *at <= self.now_ms) {
                self.log.apply(command).unwrap();
            }
            if in_flight.is_none() {
                let command = match task {
                    0 => self.ticker.look(self.log.store.lease_clock(), now, true),
                    _ => self.timer.poll(&self.log.store, now, true),
                };
                *in_flight = command.map(|command| (applied_at, command));
            }
        }
    }

    fn run_until(&mut self, end_ms: u64) {
        while self.now_ms < end_ms {
            self.step();
        }
    }

    /// Returns the time at which the last lease has ended.
    fn run_until_expiry(&mut self) -> u64 {
        while self.log.store.leases().next().is_some() {
            self.step();
        }
        self.now_ms
    }
}

#[test]
fn lease_with_slow_commands_ends_within_a_second_of_ttl() {
    for (ttl_seconds, latency_ms) in [(2, 0), (5, 400), (60, 0), (60, 600), (3600, 400)] {
        let mut leader = Leader {
            latency_ms,
            ..Leader::with_lease(ttl_seconds)
        };
        let late_ms = leader.run_until_expiry().checked_sub(ttl_seconds * 1000);
        assert!(
            late_ms.is_some_and(|late_ms| late_ms <= 1000),
            "TTL {ttl_seconds}: {late_ms:?}"
        );
    }
}

#[test]
fn lease_counts_election_but_not_long_outage() {
    for (from_ms, stall_ms, expected) in [
        (10_000, 3_000, 60_000..61_000),
        (58_000, 3_000, 63_000..64_500),
        (10_000, 600_000, 660_000..662_000),
    ] {
        let mut leader = Leader::with_lease(60);
        leader.run_until(from_ms);
        leader.now_ms += stall_ms;
        let ended_ms = leader.run_until_expiry();
        assert!(
            expected.contains(&ended_ms),
            "a stall of {stall_ms} ms from {from_ms}: {ended_ms}"
        );
    }
}

#[test]
fn lease_after_restart_of_timer_keeps_its_age() {
    let mut leader = Leader::with_lease(600);
    let start = leader.log.store.clone();
    let mut replaying = LeaseTimer::default();
    leader.run_until(300_000);
    replaying.poll(&start, Duration::from_millis(leader.now_ms), true);
    leader.timer = replaying;
    let ended_ms = leader.run_until_expiry();
    assert!((600_000..602_000).contains(&ended_ms), "{ended_ms}");
}

#[test]
fn lease_after_snapshot_install_is_not_taken_for_earlier_renewal() {
    let mut leader = Leader::with_lease(10);
    leader.run_until(9_000);
    let mut ahead = Log {
        store: leader.log.store.clone(),
        ..Log::default()
    };
    let mut bytes = Vec::new();
    ahead.apply(Command::Renew(vec![LEASE])).unwrap();
    ahead.store.snapshot().write_to(&mut bytes).unwrap();
    leader.log.store.restore(&mut &bytes[..]).unwrap();
    let ended_ms = leader.run_until_expiry();
    assert!((19_000..20_000).contains(&ended_ms), "{ended_ms}");
}

#[test]
fn lease_with_random_renewals_and_delays_never_ends_early() {
    for seed in 0..100 {
        let mut rng = Random::new(seed);
        let mut leader = Leader::with_lease(2);
        let mut promised = BTreeMap::from([(LEASE, 2_000)]);
        for _ in 0..1_000 {
            leader.latency_ms = if rng.one_in(10) {
                rng.below(4_000)
            } else {
                rng.below(300)
            };
            leader.step();
            let lease = LeaseId(rng.between(5, 7).cast_signed());
            let command = match rng.below(40) {
                0 | 1 => Command::Grant {
                    lease: Some(lease),
                    ttl_seconds: rng.between(2, 8),
                },
                2..=5 => Command::Renew(vec![lease]),
                6 => Command::Revoke(lease),
                _ => Command::Tick,
            };
            let ttl_seconds = match leader.log.apply(command.clone()) {
                Ok(Done::Granted { ttl_seconds, .. }) => ttl_seconds,
                Ok(Done::Renewed { ttls_seconds, .. }) => ttls_seconds[0],
                _ => 0,
            };
            if ttl_seconds > 0 {
                promised.insert(lease, leader.now_ms + ttl_seconds * 1000);
            } else if command == Command::Revoke(lease) {
                promised.remove(&lease);
            }
            for (lease, until_ms) in &promised {
                let exists = leader.log.store.lease(*lease).is_some();
                assert!(
                    exists || leader.now_ms >= *until_ms,
                    "seed {seed}: lease {lease} ended early"
                );
            }
        }
    }
}
