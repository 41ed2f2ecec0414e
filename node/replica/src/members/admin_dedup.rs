//! [`AdminDedup`]: deduplicates the admin requests that other nodes forward to this node, and
//! caches their outcomes.
//!
//! A frame may be duplicated, delayed or lost. So a node resends its admin request, unchanged,
//! until it gets the outcome. The leader caches the outcome and sends it again (*Patterns of
//! Distributed Systems*, "Idempotent Receiver").

use quorate_consensus_api::{Membership, ProposalId};
use quorate_retry::{DedupTable, RecentRequests, RequestState};

use crate::format::admin_sequence::AdminSequence;
use crate::message::admin_request::AdminOutcome;

/// Number of admin requests cached per incarnation of a node. It is twice the number that may be
/// pending on that node.
const CACHED_MAX: usize = 128;

/// The recent admin requests, by the node and the incarnation that forwarded them.
#[derive(Debug, Default)]
pub(crate) struct AdminDedup(DedupTable<RecentRequests<AdminOutcome, CACHED_MAX>>);

impl AdminDedup {
    /// Registers a request, unless it is known. Returns its previous state.
    pub(crate) fn register(
        &mut self,
        request: ProposalId,
        members: &Membership,
    ) -> RequestState<AdminOutcome> {
        self.0
            .get_or_default(request.node, request.incarnation, members)
            .admit(number_of(request))
    }

    /// Records the outcome of a request.
    pub(crate) fn record_outcome(
        &mut self,
        request: ProposalId,
        outcome: AdminOutcome,
        members: &Membership,
    ) {
        let recent = self
            .0
            .get_or_default(request.node, request.incarnation, members);
        let number = number_of(request);
        // A request that has an outcome must never be accepted later, even if it was not
        // registered.
        recent.admit(number);
        // Outcomes are small, so only their number is limited.
        recent.end(number, outcome, 0);
    }
}

/// Returns the number of a request among those of its sender. Forced and unforced requests share
/// one counter.
const fn number_of(request: ProposalId) -> u64 {
    AdminSequence::sort_key(request.sequence)
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{Incarnation, NodeId};

    use super::*;

    fn request(sequence: u64) -> ProposalId {
        ProposalId {
            node: NodeId(2),
            incarnation: Incarnation(1),
            sequence,
        }
    }

    fn register(dedup: &mut AdminDedup, sequence: u64) -> RequestState<AdminOutcome> {
        dedup.register(request(sequence), &Membership::default())
    }

    #[test]
    fn duplicate_request_returns_cached_outcome() {
        let mut dedup = AdminDedup::default();
        assert_eq!(register(&mut dedup, 2), RequestState::New);
        assert_eq!(register(&mut dedup, 2), RequestState::InProgress);
        assert_eq!(
            register(&mut dedup, 1),
            RequestState::New,
            "requests may arrive out of order"
        );
        dedup.record_outcome(request(2), AdminOutcome::Done, &Membership::default());
        assert_eq!(
            register(&mut dedup, 2),
            RequestState::Ended(AdminOutcome::Done)
        );
        assert_eq!(
            register(&mut dedup, 2),
            RequestState::Ended(AdminOutcome::Done)
        );
        let of_another_incarnation = ProposalId {
            incarnation: Incarnation(9),
            ..request(2)
        };
        assert_eq!(
            dedup.register(of_another_incarnation, &Membership::default()),
            RequestState::New
        );
    }

    #[test]
    fn evicted_request_is_never_accepted_again() {
        let mut dedup = AdminDedup::default();
        assert_eq!(register(&mut dedup, 1), RequestState::New);
        for sequence in 2..=CACHED_MAX as u64 + 2 {
            register(&mut dedup, sequence);
            dedup.record_outcome(
                request(sequence),
                AdminOutcome::NotTaken,
                &Membership::default(),
            );
        }
        assert_eq!(
            register(&mut dedup, 1),
            RequestState::InProgress,
            "the oldest request is still in progress"
        );
        for evicted_upto in [2, 3] {
            assert_eq!(register(&mut dedup, evicted_upto), RequestState::Forgotten);
        }
        assert_eq!(
            register(&mut dedup, 4),
            RequestState::Ended(AdminOutcome::NotTaken)
        );
        // The cache is bounded even if all requests are in progress.
        let mut busy = AdminDedup::default();
        (1..=1000).for_each(|sequence| drop(register(&mut busy, sequence)));
        let newest_evicted = 1000 - CACHED_MAX as u64;
        assert_eq!(register(&mut busy, newest_evicted), RequestState::Forgotten);
        assert_eq!(
            register(&mut busy, newest_evicted + 1),
            RequestState::InProgress
        );
    }

    #[test]
    fn unregistered_request_with_outcome_is_never_accepted() {
        let mut dedup = AdminDedup::default();
        dedup.record_outcome(request(1), AdminOutcome::NotTaken, &Membership::default());
        assert_eq!(
            register(&mut dedup, 1),
            RequestState::Ended(AdminOutcome::NotTaken)
        );
    }
}
