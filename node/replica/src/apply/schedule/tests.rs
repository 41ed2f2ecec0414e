//! Tests of [`SnapshotSchedule`]: the stagger, and its bounds on the interval and on the rate.

use super::*;

const INTERVAL_BYTES: u64 = 600_000;
const ENTRY_BYTES_MAX: u64 = 2_000;
/// The mean number of entries in `INTERVAL_BYTES`.
const INTERVAL_ENTRIES: u64 = 600;

/// Voters that count the same log, whose entries have varying sizes.
struct Voters {
    config: NodeConfig,
    schedules: Vec<SnapshotSchedule>,
    last: u64,
}

fn entry_bytes(index: u64) -> u64 {
    1 + (index.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) % ENTRY_BYTES_MAX
}

fn by_bytes() -> NodeConfig {
    NodeConfig::default().snapshot_every_bytes(INTERVAL_BYTES)
}

fn by_entries() -> NodeConfig {
    NodeConfig::default().snapshot_every_entries(INTERVAL_ENTRIES)
}

impl Voters {
    fn new(config: NodeConfig, count: usize) -> Self {
        let schedule = |_| SnapshotSchedule::new(&config, Index::ZERO);
        Self {
            schedules: (0..count).map(schedule).collect(),
            last: 0,
            config,
        }
    }

    /// Appends the entries of `intervals` usual intervals. Returns the index and the voter of each
    /// snapshot. Asserts that no voter exceeds its interval.
    fn run(&mut self, intervals: u64) -> Vec<(u64, usize)> {
        let ids: Vec<_> = (0..self.schedules.len() as u64).map(NodeId).collect();
        let mut snapshots = Vec::new();
        for _ in 0..intervals * INTERVAL_ENTRIES {
            self.last += 1;
            for (voter, schedule) in self.schedules.iter_mut().enumerate() {
                assert!(!schedule.is_interval_full());
                let rank = Rank::among(&ids, ids[voter]);
                schedule.count(Index(self.last), entry_bytes(self.last), rank);
                if schedule.is_due() {
                    schedule.begin_interval();
                    snapshots.push((self.last, voter));
                }
            }
        }
        snapshots
    }

    /// Returns the median and the least distance in entries between snapshots of different voters.
    fn distances(&mut self, intervals: u64) -> (u64, u64) {
        let snapshots = self.run(intervals);
        let pairs = snapshots.windows(2).filter(|pair| pair[0].1 != pair[1].1);
        let mut distances: Vec<_> = pairs.map(|pair| pair[1].0 - pair[0].0).collect();
        distances.sort_unstable();
        (distances[distances.len() / 2], distances[0])
    }

    /// Asserts that the snapshots divide an interval of `factor` usual intervals evenly.
    #[track_caller]
    fn assert_staggered(&mut self, factor: u64) {
        let even = factor * INTERVAL_ENTRIES / self.schedules.len() as u64;
        let (median, _) = self.distances(8 * factor);
        assert!(median.abs_diff(even) <= even / 10, "{median} for {even}");
    }

    fn set_factor(&mut self, voter: usize, factor: u64) {
        self.schedules[voter].set_snapshot_bytes(&self.config, factor * SMALL_SNAPSHOT_BYTES);
    }

    /// Asserts that a voter takes no more snapshots than the slack and the bucket allow, beyond
    /// those of a single voter. `disturb` runs after each usual interval.
    #[track_caller]
    fn assert_rate(config: &NodeConfig, disturb: impl Fn(&mut Self, usize, u64)) {
        let [alone, staggered] = [1, 3].map(|count| {
            let mut voters = Self::new(config.clone(), count);
            let mut snapshots = 0;
            for round in 0..500 {
                let taken = voters.run(1);
                snapshots += taken
                    .iter()
                    .filter(|(_, voter)| *voter == count - 1)
                    .count() as u64;
                disturb(&mut voters, count - 1, round);
            }
            snapshots
        });
        let allowed = alone + 500 / SLACK_INTERVALS + TOKENS_MAX / SNAPSHOT_TOKENS + 1;
        assert!(staggered <= allowed, "{staggered} instead of {alone}");
    }
}

#[test]
fn snapshots_of_new_cluster_divide_interval_evenly() {
    assert_eq!(
        Voters::new(by_entries(), 3).run(2),
        [(200, 2), (400, 1), (600, 0), (800, 2), (1000, 1), (1200, 0)]
    );
    for count in [2, 3, 5] {
        let mut voters = Voters::new(by_bytes(), count);
        (0..20).for_each(|_| voters.assert_staggered(1));
    }
}

#[test]
fn single_voter_and_learner_have_no_turns() {
    assert!(Rank::among(&[NodeId(1)], NodeId(1)).is_none());
    assert!(Rank::among(&[NodeId(1), NodeId(2)], NodeId(3)).is_none());
}

#[test]
fn disabled_snapshots_have_no_turns() {
    let config = by_entries().snapshot_every_bytes(0);
    assert_eq!(Voters::new(config, 3).run(3), []);
}

#[test]
fn stagger_after_request_to_all_voters_stays() {
    for config in [by_bytes(), by_entries()] {
        let mut voters = Voters::new(config, 3);
        voters.run(3);
        for schedule in &mut voters.schedules {
            schedule.begin_interval();
        }
        voters.assert_staggered(1);
    }
}

#[test]
fn stagger_after_removal_of_voter_adapts() {
    for config in [by_bytes(), by_entries()] {
        let mut voters = Voters::new(config, 4);
        voters.run(3);
        voters.schedules.remove(1);
        voters.assert_staggered(1);
    }
}

#[test]
fn stagger_after_growth_of_state_divides_longer_interval() {
    for config in [by_bytes(), by_entries()] {
        let mut voters = Voters::new(config, 3);
        for factor in [2, 4, 5] {
            for voter in 0..3 {
                voters.run(1);
                voters.set_factor(voter, factor);
            }
        }
        voters.assert_staggered(5);
    }
}

#[test]
fn voters_restored_from_same_snapshot_part_at_once_and_later_evenly() {
    for config in [by_bytes(), by_entries()] {
        let mut voters = Voters::new(config, 3);
        voters.run(3);
        let restored = Index(voters.last);
        voters.schedules[0].skip_to(restored);
        voters.schedules[1].skip_to(restored);
        voters.schedules[2] = SnapshotSchedule::new(&voters.config, restored);
        let (_, least) = voters.distances(8);
        assert!(least >= INTERVAL_ENTRIES / 16, "{least}");
        voters.run(4 * SLACK_INTERVALS);
        voters.assert_staggered(1);
    }
}

#[test]
fn rate_with_moving_turns_stays_within_slack() {
    Voters::assert_rate(&by_bytes(), |_, _, _| {});
    let both = by_bytes().snapshot_every_entries(INTERVAL_ENTRIES);
    Voters::assert_rate(&both, |_, _, _| {});
    Voters::assert_rate(&by_bytes(), |voters, voter, round| {
        voters.set_factor(voter, 2 + round / 8);
    });
}

#[test]
fn frequent_requests_leave_no_scheduled_snapshots() {
    let config = NodeConfig::default().snapshot_every_entries(2 * INTERVAL_ENTRIES);
    Voters::assert_rate(&config, |voters, voter, _| {
        voters.schedules[voter].begin_interval();
    });
}
