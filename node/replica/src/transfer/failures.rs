//! [`SnapshotFailures`]: the failures to read or export a snapshot that another member needs.

use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{NodeId, Time};
use quorate_mutation::mutated;

use crate::context::Context;
use crate::context::rounds::{LASTING_ROUNDS, rounds, timeouts};

/// Time after the last failure at which the failures are forgotten, in multiples of
/// `election_timeout_min`. Once another member has sent its snapshot, no further read shows whether
/// the fault remains. Until then they keep leadership from returning to this member.
const EXPIRY_TIMEOUTS: u32 = 600;
/// Time after the last failure for which the health problem remains without a retry, in multiples
/// of `election_timeout_min`. It covers the wait for the next request of the snapshot.
const PROBLEM_TIMEOUTS: u32 = 10;

/// The failed reads since this member last sent a whole snapshot.
#[derive(Default, Debug)]
pub(crate) struct SnapshotFailures(Option<Box<Series>>);

/// Consecutive failures, with the details of the last failure.
#[derive(Debug)]
struct Series {
    first_at: Time,
    last_at: Time,
    /// The member that needed the snapshot.
    receiver: NodeId,
    cause: String,
    /// Whether this member was a follower. A follower is not asked again at once.
    is_of_follower: bool,
    /// The time of the last transfer that this member has delegated to each follower.
    delegated_at: BTreeMap<NodeId, Time>,
    /// The followers whose last delegation began at least a round before the last failure.
    tried: BTreeSet<NodeId>,
}

impl SnapshotFailures {
    /// Records that the snapshot for `receiver` could not be read.
    pub(crate) fn record(&mut self, receiver: NodeId, cause: String, cx: &Context) {
        let earlier = self.unexpired(cx.now, cx);
        let delegated_at = earlier.map_or_else(BTreeMap::new, |series| series.delegated_at.clone());
        let tried = delegated_at
            .iter()
            .filter(|(_, at)| cx.now.since(**at) >= rounds(1, cx))
            .map(|(follower, _)| *follower)
            .collect();
        self.0 = Some(Box::new(Series {
            first_at: earlier.map_or(cx.now, |series| series.first_at),
            last_at: cx.now,
            receiver,
            cause,
            is_of_follower: !cx.leads(),
            delegated_at,
            tried,
        }));
    }

    /// Records that this leader has delegated a transfer to `follower`.
    pub(crate) fn record_delegation(&mut self, follower: NodeId, cx: &Context) {
        if let Some(series) = &mut self.0 {
            series.delegated_at.insert(follower, cx.now);
        }
    }

    /// Returns the time of the last delegation to `follower` since the lasting failures began.
    pub(crate) fn delegated_at(&self, follower: NodeId, cx: &Context) -> Option<Time> {
        self.lasting(cx.now, cx)?
            .delegated_at
            .get(&follower)
            .copied()
    }

    /// Returns whether the failures are lasting, and `follower` was not asked since the last one.
    pub(crate) fn is_turn_of(&self, follower: NodeId, cx: &Context) -> bool {
        self.lasting(cx.now, cx).is_some_and(|series| {
            let asked_at = series.delegated_at.get(&follower);
            asked_at.is_none_or(|at| *at < series.last_at)
        })
    }

    /// Returns whether `follower` was asked to send a snapshot. If its read has failed too, it has
    /// reported that by now.
    pub(crate) fn has_tried(&self, follower: NodeId, cx: &Context) -> bool {
        self.lasting(cx.now, cx)
            .is_some_and(|series| series.tried.contains(&follower))
    }

    /// Records that a whole snapshot was sent.
    pub(crate) fn clear(&mut self) {
        self.0 = None;
    }

    fn unexpired(&self, now: Time, cx: &Context) -> Option<&Series> {
        self.0
            .as_deref()
            .filter(|series| now.since(series.last_at) < timeouts(EXPIRY_TIMEOUTS, cx))
    }

    fn lasting(&self, now: Time, cx: &Context) -> Option<&Series> {
        self.unexpired(now, cx)
            .filter(|series| series.last_at.since(series.first_at) >= rounds(LASTING_ROUNDS, cx))
    }

    /// Returns whether retries have not helped.
    pub(crate) fn are_lasting(&self, cx: &Context) -> bool {
        if mutated("node/leader-without-snapshot-stays") {
            return false;
        }
        self.lasting(cx.now, cx).is_some()
    }

    /// Returns whether the failures make this member a poor leader.
    pub(crate) fn are_impairment(&self, cx: &Context) -> bool {
        self.unexpired(cx.now, cx)
            .is_some_and(|series| series.is_of_follower || self.are_lasting(cx))
    }

    /// Returns whether retries have not helped, and a member has just asked for a snapshot again.
    pub(crate) fn block_member(&self, cx: &Context) -> bool {
        if mutated("node/leader-without-snapshot-stays") {
            return false;
        }
        self.lasting(cx.now, cx)
            .is_some_and(|series| cx.now.since(series.last_at) < rounds(LASTING_ROUNDS, cx))
    }

    /// Returns the condition of lasting failures, for a health report at `now`. It ends once no
    /// member asks for the snapshot. `is_retrying` is set while the next read is pending.
    pub(crate) fn condition(
        &self,
        now: Time,
        is_retrying: bool,
        cx: &Context,
    ) -> Option<Condition> {
        if mutated("node/unavailable-snapshot-unreported") {
            return None;
        }
        let Series {
            receiver,
            cause,
            last_at,
            ..
        } = self.lasting(now, cx)?;
        if !is_retrying && now.since(*last_at) >= timeouts(PROBLEM_TIMEOUTS, cx) {
            return None;
        }
        Some(Condition::warning(
            ProblemKind::SnapshotUnavailable,
            format!(
                "it cannot provide the snapshot that node {receiver} needs to catch up: {cause}"
            ),
            "check its disk, its free space and the permissions of its directory",
        ))
    }
}
