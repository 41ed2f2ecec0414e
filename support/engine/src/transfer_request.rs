//! [`TransferRequest`]: a pending request to transfer leadership.
//!
//! Each engine transfers leadership in its own way. The rejections and responses are shared, so
//! that operators see the same messages with every engine.

use quorate_consensus_api::{Effects, Generation, NodeId, Outcome, ProposalId, Refusal};

/// A request to transfer leadership to another member.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct TransferRequest {
    request: ProposalId,
    /// The requested target, or `None` for any voter.
    to: Option<NodeId>,
}

impl TransferRequest {
    /// The rejection while another transfer is in progress.
    pub const IN_PROGRESS: Refusal =
        Refusal::Invalid("another leadership transfer is in progress; retry in a moment");
    /// The rejection during a change of the voters, which could remove the target during the
    /// transfer (etcd#11417).
    pub const CHANGING: Refusal =
        Refusal::Invalid("a membership change is in progress; retry when it has completed");
    /// The temporary rejection while a membership entry that only updates member details is being
    /// committed. The node retries the request.
    pub const SETTLING: Refusal =
        Refusal::NotYet("a change of membership is about to be done; ask again in a moment");
    /// The failure when the target was not elected in time.
    pub const NOT_TAKEN: Refusal = Refusal::Invalid(
        "the successor did not take over in time, and this node continues to lead; ask again",
    );
    /// The failure when the target is no longer a voter.
    pub const LOST_VOTE: Refusal = Refusal::Invalid(
        "the successor has lost its vote meanwhile, and this node continues to lead",
    );

    /// Creates a request with the ID `request` to transfer leadership to `to`, or to any voter if
    /// `to` is `None`.
    pub const fn new(request: ProposalId, to: Option<NodeId>) -> Self {
        Self { request, to }
    }

    /// Returns the transfer target: the requested member, or the result of `best_placed` if no
    /// member was requested. `best_placed` returns the best of the voters that responded recently.
    ///
    /// # Errors
    /// Returns [`Refusal::Invalid`] if the requested member is not a voter, or `best_placed`
    /// returns `None`.
    pub fn transfer_target(
        self,
        is_voter: impl FnOnce(NodeId) -> bool,
        best_placed: impl FnOnce() -> Option<NodeId>,
    ) -> Result<NodeId, Refusal> {
        match self.to {
            None => best_placed().ok_or(Refusal::Invalid(
                "no other voter that could lead has answered lately; ask again in a moment",
            )),
            Some(transfer_target) if is_voter(transfer_target) => Ok(transfer_target),
            Some(_) => Err(Refusal::Invalid(
                "only a voter can lead, and that node is not a voter",
            )),
        }
    }

    /// Accepts or rejects the request on behalf of the leader of `generation`. Returns the transfer
    /// target, or `None` if the request is rejected or the target is the leader itself.
    pub fn begin<M>(
        self,
        leader: NodeId,
        generation: Generation,
        transfer_target: Result<NodeId, Refusal>,
        effects: &mut Effects<M>,
    ) -> Option<NodeId> {
        match transfer_target {
            Ok(transfer_target) => {
                self.respond(Outcome::Accepted(generation), effects);
                if transfer_target == leader {
                    self.respond(Outcome::Completed, effects);
                    return None;
                }
                Some(transfer_target)
            }
            Err(refusal) => {
                self.respond(Outcome::Refused(refusal), effects);
                None
            }
        }
    }

    /// Responds that the transfer failed for `reason`. The leader remains the leader.
    pub fn fail<M>(self, reason: Refusal, effects: &mut Effects<M>) {
        self.respond(Outcome::Refused(reason), effects);
    }

    /// Responds to the request once the former leader `this` has learned of the new `leader`. The
    /// request fails unless `leader` is another member that matches the requested target.
    pub fn end<M>(self, this: NodeId, leader: NodeId, effects: &mut Effects<M>) {
        let is_requested_leader = leader != this && self.to.is_none_or(|to| to == leader);
        let outcome = if is_requested_leader {
            Outcome::Completed
        } else {
            Outcome::Refused(Refusal::Invalid("another member was elected; ask again"))
        };
        self.respond(outcome, effects);
    }

    fn respond<M>(self, outcome: Outcome, effects: &mut Effects<M>) {
        effects.proposals.push((self.request, outcome));
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Incarnation;

    use super::*;

    const THIS: NodeId = NodeId(1);
    const GENERATION: Generation = Generation::new(3, THIS);

    fn requested(to: Option<u64>) -> TransferRequest {
        let request = ProposalId {
            node: NodeId(9),
            incarnation: Incarnation(9),
            sequence: 9,
        };
        TransferRequest::new(request, to.map(NodeId))
    }

    fn outcomes(respond: impl FnOnce(&mut Effects<()>)) -> Vec<Outcome> {
        let mut effects = Effects::new();
        respond(&mut effects);
        effects
            .proposals
            .into_iter()
            .map(|(_, outcome)| outcome)
            .collect()
    }

    fn refusal(outcomes: &[Outcome]) -> String {
        match outcomes {
            [Outcome::Refused(refusal)] => refusal.to_string(),
            other => panic!("not refused: {other:?}"),
        }
    }

    #[test]
    fn transfer_to_voter_begins_and_to_non_voter_is_rejected() {
        let transfer_target = |to, best: Option<u64>| {
            requested(to)
                .transfer_target(|node| node.0 <= 3, || best.map(NodeId))
                .map_err(|refusal| refusal.to_string())
        };
        assert_eq!(transfer_target(Some(3), Some(2)), Ok(NodeId(3)));
        assert_eq!(transfer_target(None, Some(2)), Ok(NodeId(2)));
        assert!(
            transfer_target(None, None)
                .is_err_and(|reason| reason.contains("no other voter that could lead"))
        );
        assert!(
            transfer_target(Some(4), Some(2))
                .is_err_and(|reason| reason.contains("only a voter can lead"))
        );

        let begin = |transfer_target| {
            let mut target = None;
            let outcomes = outcomes(|effects| {
                target = requested(None).begin(THIS, GENERATION, transfer_target, effects);
            });
            (target, outcomes)
        };
        let accepted = Outcome::Accepted(GENERATION);
        assert_eq!(begin(Ok(NodeId(2))), (Some(NodeId(2)), vec![accepted]));
        assert_eq!(begin(Ok(THIS)), (None, vec![accepted, Outcome::Completed]));
        assert_eq!(
            begin(Err(Refusal::NotLeader)),
            (None, vec![Outcome::Refused(Refusal::NotLeader)])
        );
    }

    #[test]
    fn request_completes_only_if_requested_target_leads() {
        let end = |to, leader| outcomes(|effects| requested(to).end(THIS, NodeId(leader), effects));
        assert_eq!(end(Some(2), 2), [Outcome::Completed]);
        assert_eq!(end(None, 3), [Outcome::Completed]);
        for (to, leader) in [(Some(2), 3), (Some(2), 1), (None, 1)] {
            assert!(refusal(&end(to, leader)).contains("another member was elected"));
        }
        let failed = outcomes(|effects| requested(None).fail(TransferRequest::NOT_TAKEN, effects));
        assert!(refusal(&failed).contains("did not take over in time"));
    }
}
