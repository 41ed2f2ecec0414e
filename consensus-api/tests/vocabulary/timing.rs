//! Tests of `Timing` validation, and of saturating arithmetic on times and indices.

use std::time::Duration;

use quorate_consensus_api::{Index, LogTime, StartError, Time, Timing};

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
