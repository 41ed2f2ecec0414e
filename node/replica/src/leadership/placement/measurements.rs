//! [`Measurements`]: this member's round trips to the other members, and the write rates that a
//! leader sees. Placement estimates write latency from them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_consensus_api::{Membership, NodeId};

/// Number of rounds in which a sample counts.
const SAMPLE_ROUNDS: usize = 8;
/// Number of rounds without a sample after which a member counts as unreachable.
const SILENT_ROUNDS_MAX: usize = 4;
/// Weight of a new write. Each round removes a quarter of a weight.
const WRITE_WEIGHT: u64 = 256;

/// The inputs of the latency estimate. They age by rounds, so they are kept while a group is
/// quiescent.
#[derive(Default, Debug)]
pub(super) struct Measurements {
    /// For each member, the shortest round trip in each recent round, with the newest first.
    samples: BTreeMap<NodeId, VecDeque<Option<Duration>>>,
    /// For each member, the decaying weight of the writes that arrived there.
    weights: BTreeMap<NodeId, u64>,
    /// Number of writes that this node has accepted as a leader. It wraps around.
    pub(super) writes: u64,
}

impl Measurements {
    /// Ages all measurements, and drops those of former members.
    pub(super) fn begin_round(&mut self, members: &Membership, me: NodeId) {
        self.samples.retain(|node, _| members.contains(*node));
        for node in members.members().filter(|node| *node != me) {
            let samples = self.samples.entry(node).or_default();
            samples.truncate(SAMPLE_ROUNDS - 1);
            samples.push_front(None);
        }
        self.weights.retain(|node, weight| {
            *weight -= weight.div_ceil(4);
            *weight > 0 && members.contains(*node)
        });
    }

    pub(super) fn record_round_trip(&mut self, node: NodeId, round_trip: Duration) {
        if let Some(newest) = self.samples.get_mut(&node).and_then(VecDeque::front_mut) {
            *newest = Some(newest.map_or(round_trip, |shortest| shortest.min(round_trip)));
        }
    }

    /// Records `count` writes that arrived at the member `origin`.
    pub(super) fn record_writes(&mut self, origin: NodeId, count: u32) {
        let weight = self.weights.entry(origin).or_default();
        *weight = weight.saturating_add(u64::from(count) * WRITE_WEIGHT);
        self.writes = self.writes.wrapping_add(count.into());
    }

    /// Returns the recent samples of `node` in ascending order. Returns none if `node` is
    /// unreachable.
    fn sorted_samples(&self, node: NodeId) -> Vec<Duration> {
        let Some(samples) = self.samples.get(&node) else {
            return Vec::new();
        };
        if samples.iter().take(SILENT_ROUNDS_MAX).all(Option::is_none) {
            return Vec::new();
        }
        let mut sorted: Vec<Duration> = samples.iter().flatten().copied().collect();
        sorted.sort_unstable();
        sorted
    }

    /// Returns the shortest recent round trip to `node`.
    pub(super) fn shortest_round_trip(&self, node: NodeId) -> Option<Duration> {
        self.sorted_samples(node).first().copied()
    }

    /// Returns the median of the recent round trips to each reachable member.
    pub(super) fn median_round_trips(&self) -> BTreeMap<NodeId, Duration> {
        let median = |samples: Vec<Duration>| samples.get(samples.len() / 2).copied();
        self.samples
            .keys()
            .filter_map(|node| Some((*node, median(self.sorted_samples(*node))?)))
            .collect()
    }

    /// Returns the reachable members at which writes arrive, with their weights.
    pub(super) fn writers(&self, me: NodeId) -> Vec<(NodeId, u64)> {
        let writers = self.weights.iter().map(|(node, weight)| (*node, *weight));
        writers
            .filter(|(node, _)| *node == me || self.shortest_round_trip(*node).is_some())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);
    const PEER: NodeId = NodeId(2);

    #[test]
    fn round_trips_use_recent_samples_of_reachable_member() {
        let mut measurements = Measurements::default();
        let members = Membership::of_voters([ME, PEER]).unwrap();
        let mut round = |sample_ms: Option<u64>| {
            measurements.begin_round(&members, ME);
            sample_ms
                .into_iter()
                .for_each(|ms| measurements.record_round_trip(PEER, Duration::from_millis(ms)));
            let both = measurements
                .shortest_round_trip(PEER)
                .zip(measurements.median_round_trips().remove(&PEER));
            both.map(|(shortest, median)| (shortest.as_millis(), median.as_millis()))
        };
        assert_eq!(
            [1, 90, 50].map(|ms| round(Some(ms))),
            [(1, 1), (1, 90), (1, 50)].map(Some)
        );
        assert_eq!(
            [Some(50); 6].map(&mut round)[4..],
            [(1, 50), (50, 50)].map(Some)
        );
        assert_eq!([None; 4].map(&mut round)[2..], [Some((50, 50)), None]);
    }

    #[test]
    fn writer_without_new_writes_is_dropped() {
        let mut measurements = Measurements::default();
        let members = Membership::of_voters([ME, PEER]).unwrap();
        measurements.record_writes(ME, 1000);
        measurements.begin_round(&members, ME);
        assert_eq!(measurements.writers(ME), [(ME, 750 * WRITE_WEIGHT)]);
        (0..50).for_each(|_| measurements.begin_round(&members, ME));
        assert_eq!(measurements.writers(ME), []);
    }
}
