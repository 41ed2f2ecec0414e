//! [`AdminDedup`]: deduplicates the admin requests that other nodes forward to this node, and caches their outcomes.
//!
//! A frame may be duplicated, delayed or lost. So a node resends its admin request, unchanged, until it gets the outcome. The leader caches
//! the outcome and sends it again (*Patterns of Distributed Systems*, "Idempotent Receiver").

use std::collections::BTreeMap;

use consensus_api::{Membership, ProposalId};

use crate::legacy::admin_sequence::AdminSequence;
use crate::message::admin_request::AdminOutcome;
use crate::replica::per_incarnation::PerIncarnation;

/// Number of admin requests cached per incarnation of a node. It is twice the number that may be pending on that node.
const CACHED_MAX: usize = 128;

/// The recent admin requests, by the node and the incarnation that forwarded them.
#[derive(Debug, Default)]
pub(crate) struct AdminDedup(PerIncarnation<RecentRequests>);

/// The recent admin requests of one incarnation of a node.
#[derive(Debug, Default)]
struct RecentRequests {
    /// The outcome of each request by sequence number. `None` while the request is in progress.
    outcomes: BTreeMap<u64, Option<AdminOutcome>>,
    /// The highest evicted sequence number. A request up to it that is not in `outcomes` may or may not have been accepted.
    evicted_upto: u64,
}

/// The state of a forwarded admin request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RequestState {
    /// The request was never accepted.
    New,
    /// The request was accepted, and is in progress.
    InProgress,
    /// The request has ended with this outcome.
    Ended(AdminOutcome),
}

impl AdminDedup {
    /// Registers a request, unless it is known. Returns its previous state.
    pub(crate) fn register(&mut self, request: ProposalId, members: &Membership) -> RequestState {
        let recent = self.0.get_or_insert(request.node, request.incarnation, members);
        let sequence = AdminSequence::sort_key(request.sequence);
        match recent.outcomes.get(&sequence) {
            Some(None) => RequestState::InProgress,
            Some(Some(outcome)) => RequestState::Ended(outcome.clone()),
            None if sequence <= recent.evicted_upto => RequestState::Ended(AdminOutcome::Unknown),
            None => {
                recent.insert(sequence, None);
                RequestState::New
            }
        }
    }

    /// Records the outcome of a request.
    pub(crate) fn record_outcome(
        &mut self,
        request: ProposalId,
        outcome: AdminOutcome,
        members: &Membership,
    ) {
        let recent = self.0.get_or_insert(request.node, request.incarnation, members);
        recent.insert(AdminSequence::sort_key(request.sequence), Some(outcome));
    }
}

impl RecentRequests {
    fn insert(&mut self, sequence: u64, outcome: Option<AdminOutcome>) {
        self.outcomes.insert(sequence, outcome);
        if self.outcomes.len() > CACHED_MAX {
            // Prefer to evict a request that has ended, because the outcome of any other request is still to be sent.
            let ended =
                self.outcomes.iter().find(|(_, outcome)| outcome.is_some()).map(|(sequence, _)| *sequence);
            let oldest = ended.or_else(|| self.outcomes.keys().next().copied()).unwrap_or_default();
            self.outcomes.remove(&oldest);
            self.evicted_upto = self.evicted_upto.max(oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use consensus_api::{Incarnation, NodeId};

    use super::*;

    fn request(sequence: u64) -> ProposalId {
        ProposalId { node: NodeId(2), incarnation: Incarnation(1), sequence }
    }

    fn register(dedup: &mut AdminDedup, sequence: u64) -> RequestState {
        dedup.register(request(sequence), &Membership::default())
    }

    #[test]
    fn duplicate_request_returns_cached_outcome() {
        let mut dedup = AdminDedup::default();
        assert_eq!(register(&mut dedup, 2), RequestState::New);
        assert_eq!(register(&mut dedup, 2), RequestState::InProgress);
        assert_eq!(register(&mut dedup, 1), RequestState::New, "requests may arrive out of order");
        dedup.record_outcome(request(2), AdminOutcome::Done, &Membership::default());
        assert_eq!(register(&mut dedup, 2), RequestState::Ended(AdminOutcome::Done));
        assert_eq!(register(&mut dedup, 2), RequestState::Ended(AdminOutcome::Done));
        let of_another_incarnation = ProposalId { incarnation: Incarnation(9), ..request(2) };
        assert_eq!(dedup.register(of_another_incarnation, &Membership::default()), RequestState::New);
    }

    #[test]
    fn evicted_request_is_never_accepted_again() {
        let mut dedup = AdminDedup::default();
        assert_eq!(register(&mut dedup, 1), RequestState::New);
        for sequence in 2..=CACHED_MAX as u64 + 2 {
            register(&mut dedup, sequence);
            dedup.record_outcome(request(sequence), AdminOutcome::NotTaken, &Membership::default());
        }
        assert_eq!(
            register(&mut dedup, 1),
            RequestState::InProgress,
            "the oldest request is still in progress"
        );
        for evicted_upto in [2, 3] {
            assert_eq!(register(&mut dedup, evicted_upto), RequestState::Ended(AdminOutcome::Unknown));
        }
        assert_eq!(register(&mut dedup, 4), RequestState::Ended(AdminOutcome::NotTaken));
        // The cache is bounded even if all requests are in progress.
        let mut busy = AdminDedup::default();
        (1..=1000).for_each(|sequence| drop(register(&mut busy, sequence)));
        assert_eq!(busy.0.values().map(|recent| recent.outcomes.len()).sum::<usize>(), CACHED_MAX);
        assert_eq!(register(&mut busy, 1), RequestState::Ended(AdminOutcome::Unknown));
    }
}
