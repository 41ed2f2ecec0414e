//! Tests of log time with skewed, jumping and unset wall clocks.

use super::*;

/// 2026-11-01, in milliseconds since the Unix epoch.
const BEGIN: u64 = 1_793_491_200_000;
const HOUR: i64 = 3_600_000;
const TEN_YEARS: i64 = 87_660 * HOUR;

/// The timekeeper of node 1 in a simulated cluster. Each clock is given as its offset from real time, in milliseconds.
struct Cluster {
    keeper: Timekeeper,
    members: Membership,
    now: Time,
    own: i64,
}

impl Cluster {
    fn new(voters: u64, own: i64) -> Self {
        let members = Membership::of_voters((1..=voters).map(NodeId)).unwrap();
        Self { keeper: Timekeeper::default(), members, now: Time(5_000_000_000), own }
    }

    fn real(&self) -> LogTime {
        LogTime(BEGIN + self.now.0 / 1_000_000)
    }

    fn wall(&self, ahead: i64) -> LogTime {
        LogTime(self.real().0.saturating_add_signed(ahead))
    }

    fn record_reading(&mut self, from: u64, wall: Option<i64>, log: Option<i64>) {
        let reading = ClockReading { wall: wall.map(|it| self.wall(it)), log: log.map(|it| self.wall(it)) };
        self.keeper.record_reading(NodeId(from), self.now, self.now, reading);
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
        let wall = self.wall(self.own);
        self.keeper.advance(self.now, wall, &self.members, NodeId(1), SECOND);
    }

    /// Returns the offset of log time from real time, in milliseconds.
    fn ahead(&self) -> Option<i64> {
        let time = self.keeper.time(self.now)?;
        Some(time.0.cast_signed() - self.real().0.cast_signed())
    }

    /// Returns a cluster in which all members have reported `clocks`, and log time has settled. The first clock belongs to node 1.
    fn begun(clocks: &[i64]) -> Self {
        let mut cluster = Self::new(clocks.len() as u64, clocks[0]);
        for (node, clock) in (1..).zip(clocks).skip(1) {
            cluster.record_reading(node, Some(*clock), None);
        }
        cluster.pass(CORRECTION_INTERVAL);
        cluster.pass(SECOND);
        cluster
    }
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn one_clock_that_is_wrong_changes_nothing() {
    for wrong in [HOUR, -HOUR, TEN_YEARS, -TEN_YEARS] {
        for clocks in [[wrong, 0, 3], [3, wrong, 0], [0, 3, wrong]] {
            let mut cluster = Cluster::begun(&clocks);
            assert!((0..=3).contains(&cluster.ahead().unwrap()), "{clocks:?}: {:?}", cluster.ahead());
            cluster.pass(1000 * SECOND);
            assert!((0..=3).contains(&cluster.ahead().unwrap()), "{clocks:?}: {:?}", cluster.ahead());
        }
    }
}

#[test]
fn nothing_is_known_before_a_majority_was_heard() {
    let mut cluster = Cluster::new(5, TEN_YEARS);
    cluster.record_reading(2, Some(0), None);
    cluster.pass(SECOND);
    assert_eq!(cluster.ahead(), None);
    // Clocks are missing, and 2 clocks may be wrong, so the earliest clock counts.
    cluster.record_reading(3, Some(TEN_YEARS), None);
    cluster.pass(SECOND);
    assert_eq!(cluster.ahead(), Some(0));
}

#[test]
fn what_another_tells_a_moment_later_still_counts() {
    let mut cluster = Cluster::new(3, 0);
    for (node, clock, ahead) in [(2, -HOUR, -HOUR), (3, 0, 0)] {
        cluster.record_reading(node, Some(clock), None);
        cluster.pass(CORRECTION_INTERVAL);
        assert_eq!(cluster.ahead(), Some(ahead));
        assert_eq!(
            cluster.keeper.reading(cluster.now, cluster.real()).log,
            None,
            "no member is to rely on that yet"
        );
    }
}

/// A node advances log time several times for each write.
#[test]
fn before_log_time_settles_clocks_are_compared_only_after_a_report_or_a_step() {
    let mut cluster = Cluster::new(3, 0);
    cluster.record_reading(2, Some(HOUR), None);
    cluster.pass(CORRECTION_INTERVAL);
    cluster.own = -HOUR;
    cluster.pass(CORRECTION_INTERVAL / 4);
    assert_eq!(cluster.ahead(), Some(0));
    cluster.pass(CORRECTION_INTERVAL);
    assert_eq!(cluster.ahead(), Some(-HOUR));
    cluster.record_reading(3, Some(0), None);
    cluster.pass(Duration::ZERO);
    assert_eq!(cluster.ahead(), Some(0));
}

/// This process or its peers were paused, so the time of the response within the round trip is unknown.
#[test]
fn an_answer_that_took_long_puts_no_clock_in_the_wrong() {
    const LONG: Duration = Duration::from_secs(600);
    for responded_after in [Duration::ZERO, LONG / 2, LONG] {
        let mut cluster = Cluster::begun(&[0, 0, 0]);
        for _ in 0..2 {
            let asked = cluster.now;
            cluster.now = asked + responded_after;
            let reading = ClockReading { wall: Some(cluster.wall(0)), log: Some(cluster.wall(0)) };
            cluster.now = asked + LONG;
            [2, 3]
                .into_iter()
                .for_each(|node| cluster.keeper.record_reading(NodeId(node), asked, cluster.now, reading));
            let (wall, members) = (cluster.wall(0), &cluster.members);
            assert_eq!(cluster.keeper.skews(cluster.now, wall, members, NodeId(2)), Some((0, 0)));
            cluster.pass(CORRECTION_INTERVAL);
            assert_eq!(cluster.ahead(), Some(0));
        }
    }
}

#[test]
fn members_of_the_first_release_tell_nothing_and_are_not_waited_for() {
    let mut cluster = Cluster::new(3, 7);
    [2, 3].into_iter().for_each(|node| cluster.record_reading(node, None, None));
    cluster.pass(SECOND);
    assert_eq!(cluster.ahead(), Some(7));
    let reading = cluster.keeper.reading(cluster.now, cluster.wall(7));
    assert_eq!(
        reading,
        ClockReading { wall: Some(cluster.wall(7)), log: None },
        "that rests on one clock alone"
    );
}

#[test]
fn when_all_wall_clocks_jump_log_time_goes_a_tenth_faster_or_slower() {
    for jump in [HOUR, -HOUR] {
        let mut cluster = Cluster::begun(&[0, 0, 0]);
        let pass = |cluster: &mut Cluster| {
            cluster.own = jump;
            let log = cluster.ahead();
            [2, 3].into_iter().for_each(|node| cluster.record_reading(node, Some(jump), log));
            cluster.pass(100 * SECOND);
        };
        pass(&mut cluster);
        assert_eq!(cluster.ahead(), Some(jump.signum() * 10_000));
        (0..500).for_each(|_| pass(&mut cluster));
        assert_eq!(cluster.ahead(), Some(jump), "in the end the wall is right");
    }
}

#[test]
fn a_restarted_node_takes_over_the_time_of_the_others() {
    let month = LogTime(BEGIN - 30 * 24 * 3_600_000);
    let mut cluster = Cluster::new(3, 0);
    cluster.keeper.observe(cluster.now, month);
    [2, 3].into_iter().for_each(|node| cluster.record_reading(node, Some(0), None));
    cluster.pass(SECOND);
    assert_eq!(cluster.ahead(), Some(0), "all were off for a month");
    // The wall clocks of a majority became wrong while other members kept running.
    let mut cluster = Cluster::new(3, HOUR);
    cluster.record_reading(2, Some(HOUR), Some(20));
    cluster.pass(SECOND);
    assert_eq!(cluster.ahead(), Some(20));
}

#[test]
fn a_clock_that_was_never_set_does_not_count_and_what_is_set_late_is_followed_at_once() {
    let unset = -BEGIN.cast_signed();
    let cluster = Cluster::begun(&[0, unset]);
    assert_eq!(cluster.ahead(), Some(0));
    let mut cluster = Cluster::begun(&[unset, unset, unset]);
    assert_eq!(cluster.ahead(), Some(unset), "any time is better than none");
    cluster.own = 0;
    cluster.record_reading(2, Some(4), None);
    cluster.pass(SECOND);
    assert_eq!(cluster.ahead(), Some(0));
}

/// A leader of release 0.1.0 had a wrong clock.
#[test]
fn when_the_log_is_ten_years_ahead_time_advances_from_there() {
    let mut cluster = Cluster::begun(&[0, 0, 0]);
    cluster.keeper.observe(cluster.now, cluster.wall(TEN_YEARS));
    assert_eq!(cluster.ahead(), Some(TEN_YEARS));
    cluster.pass(100 * SECOND);
    assert_eq!(cluster.ahead(), Some(TEN_YEARS - 10_000));
    // The time may also come from a snapshot, before the first correction.
    let mut cluster = Cluster::new(1, 0);
    cluster.keeper.observe(cluster.now, cluster.wall(TEN_YEARS));
    cluster.pass(SECOND);
    cluster.pass(100 * SECOND);
    assert_eq!(cluster.ahead(), Some(TEN_YEARS - 11_000));
}

#[test]
fn a_member_whose_monotonic_clock_stood_still_takes_the_time_of_the_others() {
    let mut cluster = Cluster::begun(&[0, 0, 0]);
    [2, 3].into_iter().for_each(|node| cluster.record_reading(node, Some(HOUR), Some(HOUR)));
    cluster.own = HOUR;
    cluster.pass(SECOND);
    assert_eq!(cluster.ahead(), Some(HOUR));
}

#[test]
fn a_member_knows_that_its_own_clock_is_wrong_when_three_can_be_compared() {
    let skews = |clocks: &[i64]| {
        let mut cluster = Cluster::begun(clocks);
        let wall = cluster.wall(clocks[0]);
        cluster.keeper.skews(cluster.now, wall, &cluster.members, NodeId(2))
    };
    assert_eq!(skews(&[HOUR, 5, 0]), Some((HOUR - 5, 0)));
    assert_eq!(skews(&[-HOUR, HOUR, 0]), Some((-HOUR, HOUR)));
    assert_eq!(skews(&[0, 0, HOUR]), Some((0, 0)));
    assert_eq!(skews(&[HOUR, 0]), None, "whose is it?");
}

proptest::proptest! {
    /// If wall clocks jump by less than a day, log time deviates from elapsed time by at most 10 %.
    #[test]
    fn time_goes_on_evenly(
        begin in proptest::array::uniform3(-HOUR..HOUR),
        jumps in proptest::collection::vec((1_u64..4, -HOUR..HOUR, 1_u64..100_000), 1..50),
    ) {
        let mut cluster = Cluster::begun(&begin);
        for (node, clock, wait) in jumps {
            if node == 1 { cluster.own = clock } else { cluster.record_reading(node, Some(clock), None) }
            let (before, began) = (cluster.keeper.time(cluster.now).unwrap(), cluster.now);
            cluster.pass(Duration::from_millis(wait));
            let (went, passed) = (cluster.keeper.time(cluster.now).unwrap().0 - before.0, wait);
            // The slack covers the correction interval and the rounding to milliseconds.
            let tenth = passed / 10 + 12;
            assert!(went + tenth >= passed && went <= passed + tenth, "{went} of {passed} since {began:?}");
        }
    }
}
