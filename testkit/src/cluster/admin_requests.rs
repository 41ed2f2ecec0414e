//! [`AdminRequests`]: what operators have asked for, and the outcomes.

use std::collections::BTreeMap;

use consensus_api::{Error, Generation, NodeId};
use node::AdminRequest;

/// All admin requests, by ticket.
#[derive(Clone, Debug, Default)]
pub struct AdminRequests {
    pub(crate) asked: BTreeMap<u64, Asked>,
}

/// One admin request.
#[derive(Clone, Debug)]
pub struct Asked {
    /// The node that got it, and the node's incarnation.
    pub(crate) of: (NodeId, u64),
    /// The newest generation that this node knew of.
    pub generation: Generation,
    /// The request.
    pub admin_request: AdminRequest,
    /// It concerns the leader at the time of the request.
    pub(crate) of_leader: bool,
    /// The members that it removes, of those that the node knew.
    pub(crate) leaving: Vec<NodeId>,
    /// Its outcome, if there is one. There is none if the node that was asked has crashed.
    pub end: Option<Result<(), Error>>,
}

impl AdminRequests {
    /// The admin requests, in the order in which they were asked for.
    pub fn iter(&self) -> impl Iterator<Item = &Asked> {
        self.asked.values()
    }

    /// Those without an answer.
    pub(crate) fn open(&self) -> impl Iterator<Item = &Asked> {
        self.iter().filter(|asked| asked.end.is_none())
    }

    /// Whether an admin request adds this node again, or may: one that is open, or that came after that one and was not refused.
    pub(crate) fn may_bring_back(&self, node: NodeId, after: u64) -> bool {
        let may = |ticket: u64, asked: &Asked| match &asked.end {
            None => true,
            Some(Ok(())) => ticket > after,
            Some(Err(error)) => ticket > after && error.may_have_happened(),
        };
        let brings = |asked: &Asked| match &asked.admin_request {
            AdminRequest::AddLearner { node: added, .. }
            | AdminRequest::Promote { node: added }
            | AdminRequest::Readmit { node: added, .. } => *added == node,
            AdminRequest::Replace { membership } => membership.contains(node),
            AdminRequest::Remove { .. } | AdminRequest::SetAddress { .. } | AdminRequest::Transfer { .. } => {
                false
            }
        };
        self.asked.iter().any(|(ticket, asked)| may(*ticket, asked) && brings(asked))
    }

    /// The node has crashed: its operators get no answer.
    pub(crate) fn lose(&mut self, node: (NodeId, u64)) {
        let lost = self.asked.values_mut().filter(|asked| asked.of == node && asked.end.is_none());
        lost.for_each(|asked| asked.end = Some(Err(Error::OutcomeUnknown { reason: "its node is gone" })));
    }
}
