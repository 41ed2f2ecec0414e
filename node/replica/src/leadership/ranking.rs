//! The decisions of leader placement, as pure functions: the latency estimate, and the choice of a
//! successor.
//!
//! *Placement* moves leadership to the preferred voter. A voter's *rank* is its preference as the
//! leader, from its priorities and its zone. A *gain* is a clearly lower write latency than that of
//! the leader.

use std::cmp::Reverse;
use std::time::Duration;

use quorate_consensus_api::NodeId;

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

/// A voter as the leader sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) node: NodeId,
    pub(super) rank: Rank,
    /// The [estimated](write_latency) write latency if this voter leads.
    pub(super) latency: Option<Duration>,
    /// Number of consecutive reports at which the voter was ready to lead.
    pub(super) ready_reports: u32,
    /// Number of reports that followed new writes, since the voter began to show a
    /// [gain](has_gain).
    pub(super) gain_reports: u32,
}

/// Returns the voter that should succeed `leader` now, with the reason.
///
/// While the best ready voter has too few reports, no other voter is chosen, because leadership
/// would then move twice.
pub(super) fn successor(leader: &Candidate, others: &[Candidate]) -> Option<(NodeId, MoveReason)> {
    let (best, reason) = preferred(
        leader,
        others.iter().filter(|other| other.ready_reports > 0),
    )?;
    let is_sustained =
        !matches!(reason, MoveReason::Latency { .. }) || best.gain_reports >= GAIN_REPORTS_MIN;
    (best.ready_reports >= READY_REPORTS_MIN && is_sustained).then_some((best.node, reason))
}

/// Returns the best of `others` with the reason, if it is preferred to `leader`. Latency decides
/// only among equal ranks.
pub(super) fn preferred<'a>(
    leader: &Candidate,
    others: impl Iterator<Item = &'a Candidate>,
) -> Option<(&'a Candidate, MoveReason)> {
    let best = others.min_by_key(|other| {
        (
            Reverse(other.rank),
            other.latency.unwrap_or(Duration::MAX),
            other.node,
        )
    })?;
    if best.rank > leader.rank {
        let enters_zone = best.rank.is_in_preferred_zone && !leader.rank.is_in_preferred_zone;
        return Some((
            best,
            if enters_zone {
                MoveReason::Zone
            } else {
                MoveReason::Priority
            },
        ));
    }
    let before = leader.latency?;
    let after = best.latency?;
    if best.rank != leader.rank || !has_gain(before, after) {
        return None;
    }
    Some((best, MoveReason::Latency { before, after }))
}

/// Returns whether a fall in latency from `before` to `after` is large enough for a move.
pub(super) fn has_gain(before: Duration, after: Duration) -> bool {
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
            rank,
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
