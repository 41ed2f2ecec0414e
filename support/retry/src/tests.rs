//! Tests of the retry policy: delays, targets, deadlines, errors, and the exactly-once rule.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_consensus_api::{Error, Index, Prng, SessionId, Time};

use super::backoff::Backoff;
use super::failures::{Failures, RetrySafety};
use super::policy::Retry;
use crate::FailureKind;

const BACKOFF: Backoff = Backoff::new(millis(10), millis(50));
const UNKNOWN: Error = Error::outcome_unknown("the connection broke");
const NO_LEADER: Error = Error::NoLeader {
    waited: Duration::ZERO,
    removed: None,
};
const REMOVED: Error = Error::NoLeader {
    waited: Duration::ZERO,
    removed: Some(Index(7)),
};

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn unreachable() -> Error {
    Error::unreachable("a:1", "connection refused")
}

fn refused() -> Error {
    Error::Refused {
        reason: "no permission".to_owned(),
    }
}

/// Returns an error of each kind that allows a retry, the least informative first.
fn temporary_errors() -> [Error; 7] {
    [
        unreachable(),
        UNKNOWN,
        Error::Stopped {
            cause: "the disk failed".into(),
        },
        REMOVED,
        Error::handshake_failed("a:1", "wrong secret"),
        NO_LEADER,
        Error::Lagging {
            waited: Duration::ZERO,
        },
    ]
}

fn record(failures: &mut Failures<Error>, error: &Error) -> Result<(), Error> {
    failures.record(FailureKind::of(error), error.clone())
}

fn record_at(retry: &mut Retry<Error>, error: Error, now: Time) -> Result<Duration, Error> {
    retry.record(FailureKind::of(&error), error, now)
}

/// Returns the delay after each of `errors`, in milliseconds.
fn delays<const N: usize>(retry: &mut Retry<Error>, errors: [Error; N]) -> [u128; N] {
    errors.map(|error| record_at(retry, error, Time::ZERO).unwrap().as_millis())
}

#[test]
fn backoff_doubles_up_to_limit() {
    let backoff = Backoff::new(3_u32, 20);
    let mut previous = 0;
    for (retries, expected) in (0..).zip([3, 6, 12, 20, 20]) {
        previous = backoff.after(previous);
        assert_eq!(previous, expected);
        assert_eq!(backoff.delay(retries), expected);
    }
    assert_eq!(Backoff::constant(7_u32).delay(5), 7);
}

#[test]
fn backoff_with_extreme_values_does_not_overflow() {
    assert_eq!(
        Backoff::new(millis(1), Duration::MAX).delay(u32::MAX),
        Duration::MAX
    );
    assert_eq!(Backoff::new(1, u32::MAX).delay(u32::MAX), u32::MAX);
    assert_eq!(Backoff::new(0, u32::MAX).delay(u32::MAX), 0);
}

#[test]
fn first_delay_above_limit_is_used_once() {
    let backoff = Backoff::new(30_u32, 20);
    assert_eq!(
        [0, 1, 2].map(|retries| backoff.delay(retries)),
        [30, 20, 20]
    );
}

#[test]
fn more_informative_error_wins_in_any_order() {
    let errors = temporary_errors();
    for (position, better) in errors.iter().enumerate() {
        for worse in &errors[..position] {
            for order in [[better, worse], [worse, better]] {
                let mut failures = Failures::new(RetrySafety::ReadOnly);
                for error in order {
                    record(&mut failures, error).unwrap();
                }
                assert_eq!(failures.error().as_ref(), Some(better));
            }
        }
    }
}

#[test]
fn latest_of_equally_informative_errors_wins() {
    let mut failures = Failures::new(RetrySafety::ReadOnly);
    assert_eq!(failures.error(), None);
    for error in [NO_LEADER, Error::StorageFull, Error::Busy { bytes_max: 1 }] {
        record(&mut failures, &error).unwrap();
        assert_eq!(failures.error(), Some(error));
    }
}

#[test]
fn permanent_error_ends_request() {
    let expired = Error::SessionExpired {
        session: SessionId::default(),
    };
    for error in [
        refused(),
        Error::TooLarge {
            bytes: 2,
            bytes_max: 1,
        },
        expired,
    ] {
        let mut failures = Failures::new(RetrySafety::Idempotent);
        record(&mut failures, &NO_LEADER).unwrap();
        assert_eq!(record(&mut failures, &error), Err(error));
    }
}

#[test]
fn at_most_once_request_ends_at_unknown_outcome() {
    let mut failures = Failures::new(RetrySafety::AtMostOnce);
    record(&mut failures, &NO_LEADER).unwrap();
    assert_eq!(record(&mut failures, &UNKNOWN), Err(UNKNOWN));
    assert!(failures.may_have_happened());
}

#[test]
fn unknown_outcome_is_never_forgotten() {
    let mut failures = Failures::new(RetrySafety::Idempotent);
    record(&mut failures, &UNKNOWN).unwrap();
    for error in temporary_errors() {
        record(&mut failures, &error).unwrap();
        assert!(
            failures.error().unwrap().may_have_happened(),
            "after {error}"
        );
    }
    assert!(failures.final_error(NO_LEADER).may_have_happened());
    assert!(
        record(&mut failures, &refused())
            .unwrap_err()
            .may_have_happened()
    );
}

#[test]
fn read_without_response_has_not_happened() {
    let mut failures = Failures::new(RetrySafety::ReadOnly);
    record(&mut failures, &UNKNOWN).unwrap();
    assert!(!failures.may_have_happened());
    assert_eq!(record(&mut failures, &refused()), Err(refused()));
}

#[test]
fn single_target_backs_off_after_every_failure() {
    let mut retry = Retry::new(RetrySafety::ReadOnly, Time::MAX, BACKOFF);
    assert_eq!(
        delays(&mut retry, temporary_errors()),
        [10, 20, 40, 50, 50, 50, 50]
    );
}

#[test]
fn immediate_first_retry_postpones_backoff() {
    let mut retry = Retry::new(RetrySafety::ReadOnly, Time::MAX, BACKOFF).first_retry_immediate();
    assert_eq!(delays(&mut retry, [NO_LEADER; 3]), [0, 10, 20]);
}

#[test]
fn round_robin_backs_off_once_all_targets_were_down() {
    let mut retry = Retry::new(RetrySafety::ReadOnly, Time::MAX, BACKOFF).round_robin(2, 3);
    assert_eq!(retry.target(), 2);
    assert_eq!(
        delays(&mut retry, [unreachable(), REMOVED, unreachable()]),
        [0, 0, 10]
    );
    // A running target causes a backoff, and the count of the targets that are down starts again.
    assert_eq!(delays(&mut retry, [unreachable(), NO_LEADER]), [0, 20]);
    assert_eq!(delays(&mut retry, [REMOVED; 3]), [0, 0, 40]);
    assert_eq!(retry.target(), 10);
}

#[test]
fn deadline_shortens_last_delay_and_ends_request() {
    let deadline = Time::ZERO + millis(100);
    let mut retry = Retry::new(RetrySafety::Idempotent, deadline, BACKOFF);
    assert_eq!(
        record_at(&mut retry, NO_LEADER, deadline - millis(3)),
        Ok(millis(3))
    );
    assert_eq!(retry.check_deadline(deadline - millis(1)), Ok(()));
    assert_eq!(retry.check_deadline(deadline), Err(NO_LEADER));
    assert_eq!(
        record_at(&mut retry, unreachable(), deadline),
        Err(NO_LEADER)
    );
}

/// A cluster that receives a single command, and fails at random.
struct FaultyCluster {
    prng: Prng,
    /// Whether the cluster recognizes a sequence number that it has applied.
    deduplicates: bool,
    applied_numbers: BTreeSet<u64>,
    applied_count: usize,
}

impl FaultyCluster {
    fn send(&mut self, sequence: u64) -> Result<(), Error> {
        match self.prng.below(12) {
            0 => {
                self.apply(sequence);
                Ok(())
            }
            1 => {
                self.apply(sequence);
                Err(UNKNOWN)
            }
            2 => Err(refused()),
            3 | 4 => Err(Error::SessionExpired {
                session: SessionId::default(),
            }),
            _ => Err(temporary_errors()[self.prng.below(7) as usize].clone()),
        }
    }

    fn apply(&mut self, sequence: u64) {
        if self.applied_numbers.insert(sequence) || !self.deduplicates {
            self.applied_count += 1;
        }
    }
}

/// Sends the command as the policy allows. The command needs a new number after a session expires.
fn execute(cluster: &mut FaultyCluster, safety: RetrySafety) -> Result<(), Error> {
    let deadline = Time::ZERO + millis(cluster.prng.below(400));
    let mut retry = Retry::new(safety, deadline, BACKOFF).round_robin(0, 3);
    let mut now = Time::ZERO;
    let mut sequence = 1;
    while let Err(error) = cluster.send(sequence) {
        now = now + millis(cluster.prng.below(20));
        if matches!(error, Error::SessionExpired { .. }) && !retry.failures.may_have_happened() {
            sequence += 1;
            continue;
        }
        now = now + record_at(&mut retry, error, now)?;
        assert!(now <= deadline, "a delay ends after the deadline");
    }
    Ok(())
}

#[test]
fn command_under_random_failures_is_applied_at_most_once() {
    for safety in [RetrySafety::Idempotent, RetrySafety::AtMostOnce] {
        let mut outcomes = BTreeSet::new();
        for seed in 0..5_000 {
            let mut cluster = FaultyCluster {
                prng: Prng(seed),
                deduplicates: safety == RetrySafety::Idempotent,
                applied_numbers: BTreeSet::new(),
                applied_count: 0,
            };
            let (outcome, allowed_counts) = match execute(&mut cluster, safety) {
                Ok(()) => ("succeeded", 1..=1),
                Err(error) if error.may_have_happened() => ("unknown", 0..=1),
                Err(_) => ("failed", 0..=0),
            };
            let count = cluster.applied_count;
            assert!(
                allowed_counts.contains(&count),
                "seed {seed}: {outcome}, applied {count} times"
            );
            outcomes.insert((outcome, count));
        }
        assert_eq!(
            outcomes.len(),
            4,
            "an allowed outcome never occurred: {outcomes:?}"
        );
    }
}
