//! Requests for a snapshot of this node's state.

use quorate_consensus_api::{Error, Index};

use crate::apply::Apply;
use crate::context::Context;
use crate::context::outputs::Action;

/// Maximum number of pending snapshot requests.
const REQUESTS_MAX: usize = 64;

const NOTHING_APPLIED: &str = "this node has nothing yet to take a snapshot of: it has applied no entry, its cluster is not bootstrapped, or it waits to be added";

/// The pending snapshot requests.
#[derive(Debug, Default)]
pub(crate) struct SnapshotWaiters {
    pending: Vec<Waiter>,
}

/// A pending snapshot request.
#[derive(Debug)]
struct Waiter {
    /// The driver's ID for the request, which is returned with the result.
    ticket: u64,
    /// The index that the snapshot must reach.
    upto: Index,
}

impl SnapshotWaiters {
    pub(crate) const fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }
}

impl Apply {
    /// Returns whether the newest snapshot ends before `least`, and a new snapshot would reach it.
    pub(crate) fn can_renew_snapshot(&self, least: Index) -> bool {
        self.snapshot < least
            && least <= self.queue.applied()
            && self.queue.takes_snapshots()
            && !self.repairs.has_failed()
    }

    /// Queues a request for a snapshot of all entries dispatched so far. Rejects the request if the
    /// node is not a member.
    pub(crate) fn take_snapshot(&mut self, ticket: u64, is_member: bool, cx: &mut Context) {
        let upto = self.queue.next().prev();
        let reason = if !is_member || upto == Index::ZERO {
            NOTHING_APPLIED
        } else if self.repairs.is_damaged(upto) {
            "this node's snapshot is damaged, and is being replaced; ask again later, or ask another member"
        } else if self.waiters.pending.len() >= REQUESTS_MAX {
            "too many snapshot requests are pending; ask again later"
        } else {
            return self.waiters.pending.push(Waiter { ticket, upto });
        };
        cx.actions.push(Action::AnswerSnapshot(
            ticket,
            Err(Error::Refused {
                reason: reason.to_owned(),
            }),
        ));
    }

    /// Completes the requests that the newest snapshot covers, and schedules a snapshot for the
    /// other requests.
    #[inline]
    pub(crate) fn complete_snapshot_waiters(&mut self, cx: &mut Context) {
        if !self.waiters.is_empty() {
            self.complete_covered(cx);
        }
        self.queue.want_snapshot(!self.waiters.is_empty());
    }

    #[cold]
    fn complete_covered(&mut self, cx: &mut Context) {
        let snapshot = self.snapshot;
        let pending = &mut self.waiters.pending;
        for waiter in pending.extract_if(.., |waiter| waiter.upto <= snapshot) {
            cx.actions
                .push(Action::AnswerSnapshot(waiter.ticket, Ok(snapshot)));
        }
    }

    /// Fails all pending snapshot requests with `error`.
    pub(crate) fn fail_snapshot_waiters(&mut self, error: &Error, cx: &mut Context) {
        for waiter in self.waiters.pending.drain(..) {
            cx.actions
                .push(Action::AnswerSnapshot(waiter.ticket, Err(error.clone())));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::LogSummary;

    use super::*;
    use crate::context::tests::context;

    #[test]
    fn snapshot_request_completes_once_snapshot_covers_it() {
        let mut cx = context(2);
        let mut apply = Apply::recover(&cx.config, &LogSummary::default(), Index::ZERO);
        apply.take_snapshot(1, true, &mut cx);
        assert!(matches!(
            cx.actions.pop(),
            Some(Action::AnswerSnapshot(1, Err(Error::Refused { .. })))
        ));
        apply.queue.dispatch(100, Index(1), None);
        apply.take_snapshot(2, true, &mut cx);
        apply.complete_snapshot_waiters(&mut cx);
        assert!(apply.queue.begin_snapshot_if_due() && cx.actions.is_empty());
        apply.snapshot = Index(1);
        apply.complete_snapshot_waiters(&mut cx);
        assert_eq!(cx.actions, [Action::AnswerSnapshot(2, Ok(Index(1)))]);
    }
}
