//! Tests of log time with skewed, jumping and unset wall clocks.

use super::*;

/// 2026-11-01, in milliseconds since the Unix epoch.
const BEGIN: u64 = 1_793_491_200_000;
const HOUR: i64 = 3_600_000;
const TEN_YEARS: i64 = 87_660 * HOUR;

/// The timekeeper of node 1 in a simulated cluster. Each clock is given as its offset from real
/// time, in milliseconds.
struct Cluster {
    timekeeper: Timekeeper,
    members: Membership,
    now: Time,
    own_offset: i64,
}

impl Cluster {
    fn new(voters: u64, own_offset: i64) -> Self {
        let members = Membership::of_voters((1..=voters).map(NodeId)).unwrap();
        Self {
            timekeeper: Timekeeper::default(),
            members,
            now: Time(5_000_000_000),
            own_offset,
        }
    }

    fn real_time(&self) -> LogTime {
        LogTime(BEGIN + self.now.0 / 1_000_000)
    }

    fn wall(&self, log_offset: i64) -> LogTime {
        LogTime(self.real_time().0.saturating_add_signed(log_offset))
    }

    fn record_reading(&mut self, from: u64, wall: i64, log: Option<i64>) {
        let reading = ClockReading {
            wall: self.wall(wall),
            log: log.map(|offset| self.wall(offset)),
        };
        self.timekeeper
            .record_reading(NodeId(from), self.now, self.now, reading);
    }

    fn advance(&mut self, time: Duration) {
        self.now = self.now + time;
        let wall = self.wall(self.own_offset);
        self.timekeeper
            .advance(self.now, wall, &self.members, NodeId(1), SECOND);
    }

    /// Returns the offset of log time from real time, in milliseconds.
    fn log_offset(&self) -> Option<i64> {
        let time = self.timekeeper.time(self.now)?;
        Some(time.0.cast_signed() - self.real_time().0.cast_signed())
    }

    /// Returns a cluster in which all members have reported `clocks`, and log time has settled. The
    /// first clock belongs to node 1.
    fn settled(clocks: &[i64]) -> Self {
        let mut cluster = Self::new(clocks.len() as u64, clocks[0]);
        for (node, clock) in (1..).zip(clocks).skip(1) {
            cluster.record_reading(node, *clock, None);
        }
        cluster.advance(CORRECTION_INTERVAL);
        cluster.advance(SECOND);
        cluster
    }
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn log_time_one_wrong_clock_is_unaffected() {
    for wrong in [HOUR, -HOUR, TEN_YEARS, -TEN_YEARS] {
        for clocks in [[wrong, 0, 3], [3, wrong, 0], [0, 3, wrong]] {
            let mut cluster = Cluster::settled(&clocks);
            assert!(
                (0..=3).contains(&cluster.log_offset().unwrap()),
                "{clocks:?}: {:?}",
                cluster.log_offset()
            );
            cluster.advance(1000 * SECOND);
            assert!(
                (0..=3).contains(&cluster.log_offset().unwrap()),
                "{clocks:?}: {:?}",
                cluster.log_offset()
            );
        }
    }
}

#[test]
fn log_time_before_majority_reports_is_unknown() {
    let mut cluster = Cluster::new(5, TEN_YEARS);
    cluster.record_reading(2, 0, None);
    cluster.advance(SECOND);
    assert_eq!(cluster.log_offset(), None);
    // Clocks are missing, and two clocks may be wrong, so the earliest clock counts.
    cluster.record_reading(3, TEN_YEARS, None);
    cluster.advance(SECOND);
    assert_eq!(cluster.log_offset(), Some(0));
}

#[test]
fn report_before_settling_resets_log_time() {
    let mut cluster = Cluster::new(3, 0);
    for (node, clock, log_offset) in [(2, -HOUR, -HOUR), (3, 0, 0)] {
        cluster.record_reading(node, clock, None);
        cluster.advance(CORRECTION_INTERVAL);
        assert_eq!(cluster.log_offset(), Some(log_offset));
        assert_eq!(
            cluster
                .timekeeper
                .reading(cluster.now, cluster.real_time())
                .log,
            None,
            "log time is not reported before it has settled"
        );
    }
}

/// A node advances log time several times for each write.
#[test]
fn correction_before_settling_needs_report_or_interval() {
    let mut cluster = Cluster::new(3, 0);
    cluster.record_reading(2, HOUR, None);
    cluster.advance(CORRECTION_INTERVAL);
    cluster.own_offset = -HOUR;
    cluster.advance(CORRECTION_INTERVAL / 4);
    assert_eq!(cluster.log_offset(), Some(0));
    cluster.advance(CORRECTION_INTERVAL);
    assert_eq!(cluster.log_offset(), Some(-HOUR));
    cluster.record_reading(3, 0, None);
    cluster.advance(Duration::ZERO);
    assert_eq!(cluster.log_offset(), Some(0));
}

/// This process or its peers were paused, so the time of the response within the round trip is
/// unknown.
#[test]
fn slow_round_trip_causes_no_skew() {
    const LONG: Duration = Duration::from_secs(600);
    for responded_after in [Duration::ZERO, LONG / 2, LONG] {
        let mut cluster = Cluster::settled(&[0, 0, 0]);
        for _ in 0..2 {
            let asked = cluster.now;
            cluster.now = asked + responded_after;
            let reading = ClockReading {
                wall: cluster.wall(0),
                log: Some(cluster.wall(0)),
            };
            cluster.now = asked + LONG;
            [2, 3].into_iter().for_each(|node| {
                cluster
                    .timekeeper
                    .record_reading(NodeId(node), asked, cluster.now, reading);
            });
            let wall = cluster.wall(0);
            let members = &cluster.members;
            assert_eq!(
                cluster
                    .timekeeper
                    .skews(cluster.now, wall, members, NodeId(2)),
                Some(Skews {
                    own_ms: 0,
                    peer_ms: 0
                })
            );
            cluster.advance(CORRECTION_INTERVAL);
            assert_eq!(cluster.log_offset(), Some(0));
        }
    }
}

#[test]
fn log_time_after_clock_jump_slews_by_10_percent() {
    for jump in [HOUR, -HOUR] {
        let mut cluster = Cluster::settled(&[0, 0, 0]);
        let advance = |cluster: &mut Cluster| {
            cluster.own_offset = jump;
            let log = cluster.log_offset();
            [2, 3]
                .into_iter()
                .for_each(|node| cluster.record_reading(node, jump, log));
            cluster.advance(100 * SECOND);
        };
        advance(&mut cluster);
        assert_eq!(cluster.log_offset(), Some(jump.signum() * 10_000));
        (0..500).for_each(|_| advance(&mut cluster));
        assert_eq!(
            cluster.log_offset(),
            Some(jump),
            "log time converges to the wall clocks"
        );
    }
}

#[test]
fn step_is_kept_while_reported_log_times_precede_it() {
    let week = 7 * 24 * HOUR;
    let mut cluster = Cluster::settled(&[0, 0, 0]);
    cluster.own_offset = week;
    for node in [2, 3] {
        cluster.record_reading(node, week, Some(0));
    }
    for correction in 0..4 {
        cluster.advance(CORRECTION_INTERVAL);
        assert_eq!(cluster.log_offset(), Some(week), "correction {correction}");
    }
}

#[test]
fn restarted_node_adopts_log_time_of_peers() {
    let month = LogTime(BEGIN - 30 * 24 * 3_600_000);
    let mut cluster = Cluster::new(3, 0);
    cluster.timekeeper.observe(cluster.now, month);
    [2, 3]
        .into_iter()
        .for_each(|node| cluster.record_reading(node, 0, None));
    cluster.advance(SECOND);
    assert_eq!(
        cluster.log_offset(),
        Some(0),
        "all members were down for a month"
    );
    // The wall clocks of a majority became wrong while other members kept running.
    let mut cluster = Cluster::new(3, HOUR);
    cluster.record_reading(2, HOUR, Some(20));
    cluster.advance(SECOND);
    assert_eq!(cluster.log_offset(), Some(20));
}

#[test]
fn unset_clock_is_ignored_and_late_set_clock_steps_time() {
    let unset = -BEGIN.cast_signed();
    let cluster = Cluster::settled(&[0, unset]);
    assert_eq!(cluster.log_offset(), Some(0));
    let mut cluster = Cluster::settled(&[unset, unset, unset]);
    assert_eq!(
        cluster.log_offset(),
        Some(unset),
        "an unset clock is the last resort"
    );
    cluster.own_offset = 0;
    cluster.record_reading(2, 4, None);
    cluster.advance(SECOND);
    assert_eq!(cluster.log_offset(), Some(0));
}

/// A log may hold the time of a single wrong clock.
#[test]
fn log_time_far_ahead_in_log_continues_from_there() {
    let mut cluster = Cluster::settled(&[0, 0, 0]);
    cluster
        .timekeeper
        .observe(cluster.now, cluster.wall(TEN_YEARS));
    assert_eq!(cluster.log_offset(), Some(TEN_YEARS));
    cluster.advance(100 * SECOND);
    assert_eq!(cluster.log_offset(), Some(TEN_YEARS - 10_000));
    // The time may also come from a snapshot, before the first correction.
    let mut cluster = Cluster::new(1, 0);
    cluster
        .timekeeper
        .observe(cluster.now, cluster.wall(TEN_YEARS));
    cluster.advance(SECOND);
    cluster.advance(100 * SECOND);
    assert_eq!(cluster.log_offset(), Some(TEN_YEARS - 11_000));
}

#[test]
fn suspended_member_adopts_log_time_of_majority() {
    let mut cluster = Cluster::settled(&[0, 0, 0]);
    [2, 3]
        .into_iter()
        .for_each(|node| cluster.record_reading(node, HOUR, Some(HOUR)));
    cluster.own_offset = HOUR;
    cluster.advance(SECOND);
    assert_eq!(cluster.log_offset(), Some(HOUR));
}

#[test]
fn skews_with_three_clocks_identify_wrong_clock() {
    let skews = |clocks: &[i64]| {
        let mut cluster = Cluster::settled(clocks);
        let wall = cluster.wall(clocks[0]);
        cluster
            .timekeeper
            .skews(cluster.now, wall, &cluster.members, NodeId(2))
            .map(|skews| (skews.own_ms, skews.peer_ms))
    };
    assert_eq!(skews(&[HOUR, 5, 0]), Some((HOUR - 5, 0)));
    assert_eq!(skews(&[-HOUR, HOUR, 0]), Some((-HOUR, HOUR)));
    assert_eq!(skews(&[0, 0, HOUR]), Some((0, 0)));
    assert_eq!(
        skews(&[HOUR, 0]),
        None,
        "two clocks cannot show which clock is wrong"
    );
}

#[test]
fn own_skew_min_after_late_first_reports_excludes_the_pause() {
    for (own_offset, expected_seconds) in [(0, 0), (HOUR, 3600), (-HOUR, 3576)] {
        let mut cluster = Cluster::new(3, own_offset);
        let asked = cluster.now;
        let reading = ClockReading {
            wall: cluster.wall(0),
            log: None,
        };
        // The peers respond at once, and node 1 is paused before it receives the responses.
        cluster.advance(12 * SECOND);
        let timekeeper = &mut cluster.timekeeper;
        for node in [2, 3] {
            timekeeper.record_reading(NodeId(node), asked, cluster.now, reading);
        }
        let skew = timekeeper.own_skew_min(cluster.now, &cluster.members);
        assert_eq!(skew, expected_seconds * SECOND);
    }
}

proptest::proptest! {
    /// If wall clocks jump by less than a day, log time deviates from elapsed time by at most 10 %.
    #[test]
    fn log_time_random_clock_jumps_stays_within_10_percent(
        begin in proptest::array::uniform3(-HOUR..HOUR),
        jumps in proptest::collection::vec((1_u64..4, -HOUR..HOUR, 1_u64..100_000), 1..50),
    ) {
        let mut cluster = Cluster::settled(&begin);
        for (node, clock, wait) in jumps {
            if node == 1 { cluster.own_offset = clock } else { cluster.record_reading(node, clock, None) }
            let before = cluster.timekeeper.time(cluster.now).unwrap();
            let began = cluster.now;
            cluster.advance(Duration::from_millis(wait));
            let advanced = cluster.timekeeper.time(cluster.now).unwrap().0 - before.0;
            let passed = wait;
            // The slack covers the correction interval and the rounding to milliseconds.
            let tenth = passed / 10 + 12;
            assert!(advanced + tenth >= passed && advanced <= passed + tenth, "{advanced} of {passed} since {began:?}");
        }
    }
}
