//! [`SnapshotFailures`]: the failures to read or export a snapshot that another member needs.

use consensus_api::health::{Condition, ProblemKind};
use consensus_api::internal::mutation::mutated;
use consensus_api::{NodeId, Time};

use crate::replica::context::Context;
use crate::replica::succession::{LASTING_ROUNDS, rounds, timeouts};

/// Time after the last failure at which the failures are forgotten, in multiples of
/// `election_timeout_min`. Once another member has sent its snapshot, no further read shows whether
/// the fault remains.
const EXPIRY_TIMEOUTS: u32 = 600;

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
}

impl SnapshotFailures {
    /// Records that the snapshot for `receiver` could not be read.
    pub(crate) fn record(&mut self, receiver: NodeId, cause: String, cx: &Context) {
        let earlier = self.unexpired(cx.now, cx);
        self.0 = Some(Box::new(Series {
            first_at: earlier.map_or(cx.now, |series| series.first_at),
            last_at: cx.now,
            receiver,
            cause,
        }));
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
    pub(super) fn are_lasting(&self, cx: &Context) -> bool {
        self.lasting(cx.now, cx).is_some() && !mutated("node/leader-without-snapshot-stays")
    }

    /// Returns whether retries have not helped, and a member has just asked for a snapshot again.
    pub(super) fn block_member(&self, cx: &Context) -> bool {
        if mutated("node/leader-without-snapshot-stays") {
            return false;
        }
        self.lasting(cx.now, cx)
            .is_some_and(|series| cx.now.since(series.last_at) < rounds(LASTING_ROUNDS, cx))
    }

    /// Returns the condition of lasting failures, for a health report at `now`.
    pub(crate) fn condition(&self, now: Time, cx: &Context) -> Option<Condition> {
        if mutated("node/unavailable-snapshot-unreported") {
            return None;
        }
        let Series {
            receiver, cause, ..
        } = self.lasting(now, cx)?;
        Some(Condition::warning(
            ProblemKind::SnapshotUnavailable,
            format!("it could not read the snapshot that node {receiver} needed: {cause}"),
            "check its disk, its free space and the permissions of its directory",
        ))
    }
}
