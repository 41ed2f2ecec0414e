//! Tests of `Timing` validation, of election timers after a restart, and of saturating arithmetic
//! on times and indices.

use std::time::Duration;

use quorate_consensus_api::{Index, LogTime, NodeId, StartError, Time, Timing};
use quorate_engine::ElectionTimers;

fn invalid_field(timing: Timing) -> Option<&'static str> {
    match timing.check() {
        Ok(()) => None,
        Err(StartError::Options { field, .. }) => Some(field),
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn timing_check_names_invalid_field() {
    let default = Timing::default();
    assert_eq!(invalid_field(default), None);
    let long = Duration::MAX;
    assert_eq!(
        invalid_field(Timing {
            heartbeat: Duration::ZERO,
            ..default
        }),
        Some("heartbeat")
    );
    assert_eq!(
        invalid_field(Timing {
            heartbeat: long,
            ..default
        }),
        Some("election_timeout_min")
    );
    assert_eq!(
        invalid_field(Timing {
            election_timeout_min: long,
            ..default
        }),
        Some("election_timeout_max")
    );
    let just = Duration::from_millis(200);
    let short = Duration::from_nanos(199_999_999);
    assert_eq!(
        invalid_field(Timing {
            election_timeout_min: just,
            ..default
        }),
        None
    );
    assert_eq!(
        invalid_field(Timing {
            election_timeout_min: short,
            ..default
        }),
        Some("election_timeout_min")
    );
}

#[test]
fn restarted_member_with_leases_delays_voting() {
    let timing = Timing::default();
    let now = Time(7_000_000_000);
    let lease_end = now + timing.election_timeout_min;
    for (has_leases, is_only_voter, votes_from) in [
        (false, false, now),
        (true, false, lease_end),
        (false, true, now),
        (true, true, lease_end),
    ] {
        let mut timers = ElectionTimers::new(timing, now, 1, NodeId(1));
        timers.resume(has_leases, is_only_voter);
        assert_eq!(timers.votes_from, votes_from);
        assert_eq!(
            timers.election == votes_from,
            is_only_voter,
            "others wait for a leader first"
        );
    }
}

#[test]
fn time_arithmetic_saturates() {
    assert_eq!(Time::MAX + Duration::from_secs(1), Time::MAX);
    assert_eq!(Time::ZERO + Duration::MAX, Time::MAX);
    assert_eq!(Time(5) - Duration::MAX, Time::ZERO);
    assert_eq!(Time(5).since(Time(9)), Duration::ZERO);
    assert_eq!(Time(9).since(Time(5)), Duration::from_nanos(4));
    assert_eq!(LogTime(5).millis_since(LogTime(9)), 0);
}

#[test]
fn index_arithmetic_saturates() {
    assert_eq!(Index::ZERO.prev(), Index::ZERO);
    assert_eq!(Index(u64::MAX).next(), Index(u64::MAX));
    assert_eq!(Index(u64::MAX - 1).plus(7), Index(u64::MAX));
    assert_eq!((Index(7).since(Index(3)), Index(3).since(Index(7))), (4, 0));
}
