//! [`AdminRequests`]: the membership changes and leadership transfers that operators have
//! requested, and their outcomes.

use std::collections::BTreeMap;

use quorate_consensus_api::{Error, Generation, NodeId};
use quorate_node::AdminRequest;

/// All admin requests, by request ID.
#[derive(Clone, Debug, Default)]
pub struct AdminRequests {
    pub(crate) records: BTreeMap<u64, AdminRequestRecord>,
}

/// One admin request, with its context and its outcome.
#[derive(Clone, Debug)]
pub struct AdminRequestRecord {
    /// The node that received the request, and that node's incarnation.
    pub(crate) receiver: (NodeId, u64),
    /// The generation of the receiving node at the time of the request.
    pub generation: Generation,
    /// The request.
    pub admin_request: AdminRequest,
    /// Whether the request removes the node that was the leader at the time.
    pub(crate) removes_leader: bool,
    /// The members that the request removes from the receiving node's membership.
    pub(crate) leaving: Vec<NodeId>,
    /// The outcome, or `None` while the request is open. The outcome is unknown if the receiving
    /// node has crashed.
    pub end: Option<Result<(), Error>>,
}

impl AdminRequests {
    /// Returns the admin requests in the order of submission.
    pub fn iter(&self) -> impl Iterator<Item = &AdminRequestRecord> {
        self.records.values()
    }

    /// Returns the requests without an outcome.
    pub(crate) fn open(&self) -> impl Iterator<Item = &AdminRequestRecord> {
        self.iter().filter(|record| record.end.is_none())
    }

    /// Returns whether some request may add `node` again: an open request, or a request after
    /// request `after` that was not rejected.
    pub(crate) fn may_add_again(&self, node: NodeId, after: u64) -> bool {
        let may_have_effect = |request_id: u64, record: &AdminRequestRecord| match &record.end {
            None => true,
            Some(Ok(())) => request_id > after,
            Some(Err(error)) => request_id > after && error.may_have_happened(),
        };
        let adds = |record: &AdminRequestRecord| match &record.admin_request {
            AdminRequest::AddLearner { node: added, .. }
            | AdminRequest::Promote { node: added }
            | AdminRequest::Readmit { node: added, .. } => *added == node,
            AdminRequest::Replace { membership } => membership.contains(node),
            AdminRequest::Remove { .. }
            | AdminRequest::SetAddress { .. }
            | AdminRequest::Transfer { .. } => false,
        };
        self.records
            .iter()
            .any(|(request_id, record)| may_have_effect(*request_id, record) && adds(record))
    }

    /// Ends the open requests of a crashed incarnation with an unknown outcome.
    pub(crate) fn abandon_open(&mut self, node: (NodeId, u64)) {
        let lost = self
            .records
            .values_mut()
            .filter(|record| record.receiver == node && record.end.is_none());
        lost.for_each(|record| {
            record.end = Some(Err(Error::outcome_unknown("its node is gone")));
        });
    }
}
