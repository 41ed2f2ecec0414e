//! [`Ranking`]: the leader's table of the other voters, from which every choice of a successor is
//! made.
//!
//! Succession enters each voter's [`Fitness`], and placement enters its rank and its latency. An
//! impaired leader leaves for any voter that is more fit. Placement prefers a higher rank and then
//! a lower latency, but moves only to a voter that was fit at its last reports.

use std::cmp::Reverse;
use std::time::Duration;

use quorate_consensus_api::{Engine, NodeId};
use quorate_mutation::mutated;

use crate::context::Context;
use crate::message::impairment::Impairment;
use crate::message::placement::Rank;
use crate::placement_status::MoveReason;

/// Number of consecutive reports in which a voter must be ready before it gets leadership.
const READY_REPORTS_MIN: u32 = 2;
/// Number of reports in which a voter must show a gain, without interruption, before it gets
/// leadership. They span three election timeouts.
const GAIN_REPORTS_MIN: u32 = 6;
/// Minimum gain in latency, in percent of the leader's estimate.
const GAIN_PERCENT_MIN: u32 = 20;
/// Minimum gain in latency. Differences within a data centre are smaller.
const GAIN_MIN: Duration = Duration::from_millis(2);

/// The leader and the other voters, as candidates for leadership.
#[derive(Debug)]
pub(crate) struct Ranking {
    pub(super) leader: Candidate,
    others: Vec<Candidate>,
}

/// Whether a voter could do the leader's job. Earlier variants are better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Fitness {
    Fit,
    Impaired(Impairment),
    Unreachable,
}

/// A voter as the leader sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) node: NodeId,
    pub(super) fitness: Fitness,
    /// `None` if the voter has no current placement report.
    pub(super) rank: Option<Rank>,
    /// The [estimated](write_latency) write latency if this voter leads.
    pub(super) latency: Option<Duration>,
    /// Number of consecutive reports at which the voter was ready to lead.
    pub(super) ready_reports: u32,
    /// Number of reports that followed new writes, since the voter began to show a
    /// [gain](has_gain).
    pub(super) gain_reports: u32,
}

impl Candidate {
    const fn new(node: NodeId, fitness: Fitness, rank: Option<Rank>) -> Self {
        Self {
            node,
            fitness,
            rank,
            latency: None,
            ready_reports: 0,
            gain_reports: 0,
        }
    }
}

impl Ranking {
    /// Returns the ranking of `leader`, which reaches the voters `reachable`.
    pub(super) fn new(
        leader: NodeId,
        rank: Rank,
        reachable: impl Iterator<Item = (NodeId, Option<Impairment>)>,
    ) -> Self {
        let others = reachable.map(|(node, impairment)| {
            Candidate::new(
                node,
                impairment.map_or(Fitness::Fit, Fitness::Impaired),
                None,
            )
        });
        Self {
            leader: Candidate::new(leader, Fitness::Fit, Some(rank)),
            others: others.collect(),
        }
    }

    /// Returns the row of the voter `node`, which is added as unreachable if it is missing.
    pub(super) fn row(&mut self, node: NodeId) -> &mut Candidate {
        let position = self.others.iter().position(|other| other.node == node);
        let position = position.unwrap_or_else(|| {
            self.others
                .push(Candidate::new(node, Fitness::Unreachable, None));
            self.others.len() - 1
        });
        &mut self.others[position]
    }

    /// Returns whether `node` is a reachable voter without an impairment.
    pub(crate) fn is_fit(&self, node: NodeId) -> bool {
        self.others
            .iter()
            .any(|other| other.node == node && other.fitness == Fitness::Fit)
    }

    /// Returns the reachable voters that are less impaired than `cause`.
    pub(super) fn less_impaired_than(&self, cause: Impairment) -> impl Iterator<Item = NodeId> {
        self.others
            .iter()
            .filter(move |other| other.fitness < Fitness::Impaired(cause))
            .map(|other| other.node)
    }

    /// Passes the impairments of the reachable voters to the engine, which chooses the target of
    /// every transfer that names none.
    pub(crate) fn order_successors(&self, engine: &mut impl Engine) {
        if mutated("node/successor-by-log-alone") {
            return;
        }
        for other in &self.others {
            let impairment = match other.fitness {
                Fitness::Fit => None,
                Fitness::Impaired(impairment) => Some(impairment),
                Fitness::Unreachable => continue,
            };
            engine.record_impairment(other.node, Impairment::severity(impairment));
        }
    }

    /// Returns whether the latency of `node` is a [gain](has_gain) over that of the leader.
    pub(super) fn shows_gain(&self, node: NodeId) -> bool {
        let other = self.others.iter().find(|other| other.node == node);
        let latencies = self
            .leader
            .latency
            .zip(other.and_then(|other| other.latency));
        latencies.is_some_and(|(before, after)| has_gain(before, after))
    }

    /// Returns the voter to which placement should move leadership now, with the reason.
    ///
    /// While the best ready voter has too few reports, no other voter is chosen, because leadership
    /// would then move twice.
    pub(super) fn successor(&self) -> Option<(NodeId, MoveReason)> {
        let (best, reason) = self.preferred(|other| other.ready_reports > 0)?;
        let is_sustained =
            !matches!(reason, MoveReason::Latency { .. }) || best.gain_reports >= GAIN_REPORTS_MIN;
        (best.ready_reports >= READY_REPORTS_MIN && is_sustained).then_some((best.node, reason))
    }

    /// Returns the best voter that `counts` with the reason, if it is preferred to the leader.
    /// Latency decides only among equal ranks.
    pub(super) fn preferred(
        &self,
        counts: impl Fn(&Candidate) -> bool,
    ) -> Option<(&Candidate, MoveReason)> {
        let best = self
            .others
            .iter()
            .filter(|other| counts(other))
            .min_by_key(|other| {
                (
                    Reverse(other.rank),
                    other.latency.unwrap_or(Duration::MAX),
                    other.node,
                )
            })?;
        let rank = best.rank?;
        let leader_rank = self.leader.rank?;
        if rank > leader_rank {
            let enters_zone = rank.is_in_preferred_zone && !leader_rank.is_in_preferred_zone;
            let reason = if enters_zone {
                MoveReason::Zone
            } else {
                MoveReason::Priority
            };
            return Some((best, reason));
        }
        let before = self.leader.latency?;
        let after = best.latency?;
        if rank != leader_rank || !has_gain(before, after) {
            return None;
        }
        Some((best, MoveReason::Latency { before, after }))
    }
}

/// Returns this member's rank.
pub(super) fn own_rank(engine: &impl Engine, cx: &Context) -> Rank {
    Rank {
        engine_priority: engine.priority(),
        is_in_preferred_zone: cx.config.is_in_preferred_zone(),
        priority: cx.config.leader_priority,
    }
}

/// Returns whether a fall in latency from `before` to `after` is large enough for a move.
fn has_gain(before: Duration, after: Duration) -> bool {
    before.saturating_sub(after) >= GAIN_MIN.max(before / 100 * GAIN_PERCENT_MIN)
}

/// Estimates the mean time that a write spends on the network if `candidate` leads.
///
/// The estimate is the round trip to the candidate's nearest `quorum` of `voters`, plus the mean
/// round trip to the `writers`, each with its weight. `round_trip` returns the candidate's round
/// trip to another member. Returns `None` without writes, or if a round trip is missing.
pub(super) fn write_latency(
    candidate: NodeId,
    voters: &[NodeId],
    quorum: usize,
    writers: &[(NodeId, u64)],
    round_trip: impl Fn(NodeId) -> Option<Duration>,
) -> Option<Duration> {
    let round_trip = |node| {
        if node == candidate {
            Some(Duration::ZERO)
        } else {
            round_trip(node)
        }
    };
    let mut to_voters: Vec<Duration> = voters.iter().copied().filter_map(round_trip).collect();
    to_voters.sort_unstable();
    let commit = *to_voters.get(quorum.checked_sub(1)?)?;
    let mut weighted_nanos = 0_u128;
    let mut weights = 0_u128;
    for &(writer, weight) in writers {
        let nanos = round_trip(writer)?.as_nanos().saturating_mul(weight.into());
        weighted_nanos = weighted_nanos.saturating_add(nanos);
        weights += u128::from(weight);
    }
    let forwarding = u64::try_from(weighted_nanos.checked_div(weights)?).ok()?;
    commit.checked_add(Duration::from_nanos(forwarding))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn successor(leader: &Candidate, others: &[Candidate]) -> Option<(NodeId, MoveReason)> {
        Ranking {
            leader: *leader,
            others: others.to_vec(),
        }
        .successor()
    }

    #[test]
    fn voter_that_only_placement_knows_is_no_successor_of_impaired_leader() {
        let reachable = [
            (2, None),
            (3, Some(Impairment::SlowDisk)),
            (4, Some(Impairment::ApplyLag)),
        ];
        let reachable = reachable
            .into_iter()
            .map(|(node, impairment)| (NodeId(node), impairment));
        let mut ranking = Ranking::new(NodeId(1), Rank::default(), reachable);
        assert!(
            ranking.preferred(|_| true).is_none(),
            "no voter has reported"
        );
        ranking.row(NodeId(5)).rank = Some(Rank {
            priority: 1,
            ..Rank::default()
        });
        let preferred = ranking.preferred(|_| true).map(|(best, _)| best.node);
        assert_eq!(preferred, Some(NodeId(5)));
        let better: Vec<_> = ranking.less_impaired_than(Impairment::ApplyLag).collect();
        assert_eq!(better, [NodeId(2), NodeId(3)]);
        assert_eq!(
            [2, 3, 5].map(|node| ranking.is_fit(NodeId(node))),
            [true, false, false]
        );
    }

    /// Returns a voter that has been ready for long. `rank` is the engine's priority, the zone and
    /// the priority.
    fn voter(node: u64, rank: (u8, bool, u8), latency_ms: u64) -> Candidate {
        let rank = Rank {
            engine_priority: rank.0,
            is_in_preferred_zone: rank.1,
            priority: rank.2,
        };
        Candidate {
            node: NodeId(node),
            fitness: Fitness::Fit,
            rank: Some(rank),
            latency: Some(ms(latency_ms)),
            ready_reports: 9,
            gain_reports: 9,
        }
    }

    #[test]
    fn successor_ranks_engine_priority_zone_priority_and_latency_in_order() {
        let leader = voter(1, (0, false, 0), 100);
        let others = [
            voter(2, (1, false, 0), 400),
            voter(3, (0, true, 0), 300),
            voter(4, (0, false, 9), 200),
            voter(5, (0, false, 0), 1),
        ];
        let latency = MoveReason::Latency {
            before: ms(100),
            after: ms(1),
        };
        for (first, reason) in [
            MoveReason::Priority,
            MoveReason::Zone,
            MoveReason::Priority,
            latency,
        ]
        .into_iter()
        .enumerate()
        {
            assert_eq!(
                successor(&leader, &others[first..]),
                Some((others[first].node, reason))
            );
            assert_eq!(
                successor(&others[first], &others[first + 1..]),
                None,
                "no move to a lower rank"
            );
        }
    }

    #[test]
    fn successor_skips_unready_voter_and_waits_for_newly_ready_voter() {
        let leader = voter(1, (0, false, 0), 1);
        let second = voter(2, (0, false, 1), 1);
        let best = voter(3, (0, false, 2), 1);
        let chosen = |ready_reports| {
            successor(
                &leader,
                &[
                    second,
                    Candidate {
                        ready_reports,
                        ..best
                    },
                ],
            )
            .map(|(node, _)| node.0)
        };
        assert_eq!([0, 1, 2].map(chosen), [Some(2), None, Some(3)]);
    }

    #[test]
    fn successor_by_latency_needs_sustained_relative_and_absolute_gain() {
        let moves = |before, after, gain_reports| {
            let other = Candidate {
                gain_reports,
                ..voter(2, (0, false, 0), after)
            };
            successor(&voter(1, (0, false, 0), before), &[other]).is_some()
        };
        assert!(moves(100, 80, 6) && moves(3, 1, 6));
        assert!(!moves(100, 81, 6), "19 %");
        assert!(!moves(2, 1, 6), "1 ms");
        assert!(!moves(100, 1, 5), "not sustained");
    }

    #[test]
    fn write_latency_adds_nearest_quorum_and_weighted_forwarding() {
        let voters = [1, 2, 3, 4, 5].map(NodeId);
        let round_trip = |node: NodeId| {
            [None, Some(ms(40)), Some(ms(4)), Some(ms(20)), None][node.0 as usize - 1]
        };
        let estimate = |quorum, writers: &[(u64, u64)]| {
            let writers: Vec<_> = writers
                .iter()
                .map(|&(node, weight)| (NodeId(node), weight))
                .collect();
            write_latency(NodeId(1), &voters, quorum, &writers, round_trip)
        };
        assert_eq!(estimate(3, &[(1, 3), (2, 1)]), Some(ms(20 + 10)));
        assert_eq!(estimate(2, &[(1, 1)]), Some(ms(4)));
        assert_eq!(estimate(5, &[(1, 1)]), None, "no quorum is reachable");
        assert_eq!(estimate(3, &[(5, 1)]), None, "a writer is unreachable");
        assert_eq!(estimate(3, &[]), None, "no writes");
    }
}
