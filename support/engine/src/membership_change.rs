//! [`MembershipChange`]: the leader's side of a membership change, from request to response
//! (Ongaro's thesis, chapter 4).
//!
//! New voters first catch up as learners. The leader then appends the target membership, and
//! responds once that membership is active. Each engine decides when the next step may start, and
//! which entries change the voters.

use std::time::Duration;

use quorate_consensus_api::{
    Effects, Generation, Index, Membership, NodeId, Outcome, ProposalId, Refusal, Time, Timing,
};

use crate::CatchUp;

/// The state of the membership change that a leader is executing, if any (Ongaro's thesis, chapter
/// 4).
///
/// New voters first [catch up](CatchUp) as learners. The leader then appends the target membership,
/// and responds once it is active.
#[derive(Clone, Hash, Default, Debug)]
pub struct MembershipChange {
    in_progress: Option<Box<Change>>,
    /// The request that removed this leader. The response waits until the leader has stepped down,
    /// because the operator may then shut the node down.
    removal: Option<ProposalId>,
    /// The applied index that each learner has last reported to this leader.
    applied: Vec<(NodeId, Index)>,
}

/// A membership change in progress.
#[derive(Clone, Hash, Debug)]
struct Change {
    request: ProposalId,
    /// The requested membership.
    target: Membership,
    /// The progress of the new voters. `None` once the target membership is appended.
    catch_up: Option<CatchUp>,
}

const CHANGE_IN_PROGRESS: &str =
    "another membership change is in progress; retry when it has completed";

impl MembershipChange {
    /// The rejection while another change is in progress that may take long.
    pub const IN_PROGRESS: Refusal = Refusal::Invalid(CHANGE_IN_PROGRESS);
    /// The temporary rejection while another change is about to complete. The node retries the
    /// request.
    pub const ENDING: Refusal = Refusal::NotYet(CHANGE_IN_PROGRESS);
    /// The rejection of a target with outgoing voters. The engine itself decides how long the old
    /// voters take part.
    pub const OUTGOING: Refusal = Refusal::Invalid(
        "a membership is asked for without outgoing voters; the leader knows them",
    );

    /// Validates a target membership, independently of the current membership.
    ///
    /// # Errors
    /// Returns [`Refusal::Invalid`] if `target` has no voters, or has outgoing voters.
    pub fn check_target(target: &Membership) -> Result<(), Refusal> {
        if target.voters().is_empty() {
            let problem =
                "a cluster without voters could never decide anything again; name at least one";
            return Err(Refusal::Invalid(problem));
        }
        if target.is_joint() {
            Err(Self::OUTGOING)
        } else {
            Ok(())
        }
    }

    /// Returns whether a change is in progress.
    pub const fn is_in_progress(&self) -> bool {
        self.in_progress.is_some()
    }

    /// Returns whether the target membership is appended and the request is still pending.
    pub fn is_written(&self) -> bool {
        self.in_progress
            .as_ref()
            .is_some_and(|change| change.catch_up.is_none())
    }

    /// Returns whether the change in progress alters the voters, which may take long. Other
    /// changes, such as of an address, finish quickly.
    pub fn changes_voters(&self, current: &Membership) -> bool {
        self.in_progress
            .as_ref()
            .is_some_and(|change| change.target.voters() != current.voters())
    }

    /// Handles a request to change the membership from `current` to `target`. Completes the request
    /// immediately if they are equal.
    ///
    /// `leader` is the leader's generation, or the reason to reject the request. `last` is the last
    /// index of the log. Returns the membership that adds the new voters as learners, if the engine
    /// must append such a membership.
    pub fn on_request<M>(
        &mut self,
        (request, target): (ProposalId, Membership),
        leader: Result<Generation, Refusal>,
        current: &Membership,
        (now, last): (Time, Index),
        effects: &mut Effects<M>,
    ) -> Option<Membership> {
        let mut respond = |outcome| effects.proposals.push((request, outcome));
        match leader {
            Ok(generation) => respond(Outcome::Accepted(generation)),
            Err(refusal) => {
                respond(Outcome::Refused(refusal));
                return None;
            }
        }
        let target = target.with_member_info_of(current);
        if target == *current {
            respond(Outcome::Completed);
            return None;
        }
        let catch_up = CatchUp::of(&target, current, now, last);
        let Ok(with_learners) = catch_up.admitted(&target, current) else {
            let problem = "there are too many members, old and new together";
            respond(Outcome::Refused(Refusal::Invalid(problem)));
            return None;
        };
        self.in_progress = Some(Box::new(Change {
            request,
            target,
            catch_up: Some(catch_up),
        }));
        with_learners
    }

    /// Records the applied index of a learner. See
    /// [`Engine::record_applied`](quorate_consensus_api::Engine::record_applied).
    pub fn record_applied(&mut self, member: NodeId, applied: Index) {
        self.applied.retain(|(learner, _)| *learner != member);
        self.applied.push((member, applied));
    }

    /// Calls [`CatchUp::find_late`] for the new voters of the change in progress. Returns `None`
    /// outside of the catch-up phase.
    ///
    /// The progress of a member is limited to its [applied index](Self::record_applied), if that is
    /// known.
    pub fn find_late(
        &mut self,
        at: (Time, Index),
        limits: (&Timing, Duration),
        leader: (NodeId, &Membership),
        progress: impl Fn(NodeId) -> Option<(Index, Time)>,
    ) -> Option<NodeId> {
        let progress = |member| {
            let (reached, contact) = progress(member)?;
            let applied = self.applied.iter().find(|(learner, _)| *learner == member);
            match applied {
                Some((_, applied)) => Some((reached.min(*applied), contact)),
                None => Some((reached, contact)),
            }
        };
        self.in_progress
            .as_mut()?
            .catch_up
            .as_mut()?
            .find_late(at, limits, leader, progress)
    }

    /// Advances the change. Call this method when all entries appended for the change are
    /// committed.
    ///
    /// `is_settled` states whether those entries are also in effect. `late` is a new voter that
    /// failed to catch up, which rolls the change back. Returns the next membership to append, if
    /// any, with the ID of its request.
    pub fn next_step<M>(
        &mut self,
        late: Option<NodeId>,
        is_settled: bool,
        (leader, current): (NodeId, &Membership),
        effects: &mut Effects<M>,
    ) -> Option<(ProposalId, Membership)> {
        let change = self.in_progress.as_mut()?;
        let request = change.request;
        match (&change.catch_up, late) {
            (None, _) if is_settled => {
                self.in_progress = None;
                if current.is_voter(leader) {
                    effects.proposals.push((request, Outcome::Completed));
                } else {
                    self.removal = Some(request);
                }
                None
            }
            (Some(catch_up), Some(late)) => {
                let former = catch_up.dismissed(current);
                self.in_progress = None;
                effects
                    .proposals
                    .push((request, Outcome::Refused(Refusal::NotCaughtUp(late))));
                former.map(|former| (ProposalId::default(), former))
            }
            (Some(catch_up), None) if catch_up.have_caught_up() => {
                change.catch_up = None;
                Some((request, change.target.clone().with_member_info_of(current)))
            }
            _ => None,
        }
    }

    /// Records that this leader has appended the last entry of a change, which an earlier leader
    /// may have started.
    pub fn resume(&mut self, request: ProposalId, target: Membership) {
        self.in_progress = Some(Box::new(Change {
            request,
            target,
            catch_up: None,
        }));
    }

    /// Handles the loss of leadership, which ends a change in progress with [`Outcome::Unknown`].
    ///
    /// `is_resumed` states that the engine's entries carry the request ID and a later leader
    /// completes the change. In that case, a request whose target membership is already appended
    /// gets no outcome from this method.
    pub fn stop_leading<M>(&mut self, is_resumed: bool, effects: &mut Effects<M>) {
        let Self {
            in_progress,
            removal,
            ..
        } = std::mem::take(self);
        if let Some(change) = in_progress
            && (!is_resumed || change.catch_up.is_some())
        {
            effects.proposals.push((change.request, Outcome::Unknown));
        }
        if let Some(request) = removal {
            effects.proposals.push((request, Outcome::Completed));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Incarnation;

    use super::*;

    const LEADER: NodeId = NodeId(1);
    const REQUEST: ProposalId = ProposalId {
        node: NodeId(9),
        incarnation: Incarnation(9),
        sequence: 9,
    };
    const BEGIN: Time = Time(9_000_000_000);

    fn members(voters: &[u64], learners: &[u64]) -> Membership {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        Membership::new(ids(voters), [], ids(learners)).expect("the membership is valid")
    }

    /// A leader of the voters 1, 2 and 3, whose log ends at 100.
    struct Leader {
        change: MembershipChange,
        current: Membership,
        effects: Effects<()>,
    }

    impl Leader {
        /// Creates a leader that has accepted a request for `target` and appended the first
        /// membership, if any.
        fn requested(target: &Membership) -> Self {
            let change = MembershipChange::default();
            let current = members(&[1, 2, 3], &[]);
            let mut leader = Self {
                change,
                current,
                effects: Effects::new(),
            };
            let generation = Generation::new(3, LEADER);
            let request = (REQUEST, target.clone());
            let at = (BEGIN, Index(100));
            let Leader {
                change,
                current,
                effects,
            } = &mut leader;
            let first = change.on_request(request, Ok(generation), current, at, effects);
            assert_eq!(leader.outcomes()[0], Outcome::Accepted(generation));
            leader.current = first.unwrap_or(leader.current);
            leader
        }

        /// Calls `next_step`, and makes the returned membership current.
        fn step(&mut self, late: Option<NodeId>, is_settled: bool) -> Option<ProposalId> {
            let (request, next) = self.change.next_step(
                late,
                is_settled,
                (LEADER, &self.current),
                &mut self.effects,
            )?;
            self.current = next;
            Some(request)
        }

        fn outcomes(&self) -> Vec<Outcome> {
            self.effects
                .proposals
                .iter()
                .map(|(_, outcome)| *outcome)
                .collect()
        }
    }

    #[test]
    fn new_voter_catches_up_before_target_is_appended() {
        let target = members(&[1, 2, 3, 4], &[]);
        let mut leader = Leader::requested(&target);
        assert_eq!(leader.current, members(&[1, 2, 3], &[4]));
        assert!(leader.change.changes_voters(&leader.current) && !leader.change.is_written());
        assert_eq!(
            leader.step(None, true),
            None,
            "node 4 has not caught up yet"
        );
        let timing = Timing::default();
        let timeout = Duration::from_secs(60);
        let at = (BEGIN, Index(100));
        let reached = |_| Some((Index(100), BEGIN));
        let late =
            leader
                .change
                .find_late(at, (&timing, timeout), (LEADER, &leader.current), reached);
        assert_eq!((late, leader.step(late, true)), (None, Some(REQUEST)));
        assert_eq!(
            (&leader.current, leader.change.is_written()),
            (&target, true)
        );
        assert_eq!(
            (leader.step(None, false), leader.outcomes().len()),
            (None, 1),
            "the membership is not in effect yet"
        );
        assert_eq!(
            (leader.step(None, true), leader.outcomes()[1]),
            (None, Outcome::Completed)
        );
        assert!(!leader.change.is_in_progress());
    }

    #[test]
    fn change_with_late_voter_is_rolled_back() {
        let mut leader = Leader::requested(&members(&[1, 4], &[]));
        assert_eq!(
            leader.step(Some(NodeId(4)), true),
            Some(ProposalId::default())
        );
        assert_eq!(leader.current, members(&[1, 2, 3], &[]));
        assert_eq!(
            leader.outcomes()[1..],
            [Outcome::Refused(Refusal::NotCaughtUp(NodeId(4)))]
        );
        assert!(!leader.change.is_in_progress());
    }

    #[test]
    fn removed_leader_responds_after_stepping_down() {
        let mut leader = Leader::requested(&members(&[2, 3], &[]));
        assert_eq!(
            (leader.step(None, true), leader.step(None, true)),
            (Some(REQUEST), None)
        );
        assert_eq!(
            (leader.change.is_in_progress(), leader.outcomes().len()),
            (false, 1)
        );
        leader.change.stop_leading(true, &mut leader.effects);
        leader.change.stop_leading(true, &mut leader.effects);
        assert_eq!(leader.outcomes()[1..], [Outcome::Completed]);
    }

    #[test]
    fn stop_leading_reports_unknown_unless_change_is_resumed() {
        for (is_written, is_resumed, has_outcome) in [
            (false, true, true),
            (false, false, true),
            (true, true, false),
            (true, false, true),
        ] {
            let mut leader = Leader::requested(&members(&[1, 2], &[]));
            if is_written {
                leader.step(None, true);
            }
            leader.change.stop_leading(is_resumed, &mut leader.effects);
            let unknown = [Outcome::Unknown];
            assert_eq!(
                leader.outcomes()[1..],
                unknown[..usize::from(has_outcome)],
                "{is_written} {is_resumed}"
            );
        }
    }

    #[test]
    fn unchanged_target_completes_and_invalid_target_is_rejected() {
        let same = Leader::requested(&members(&[1, 2, 3], &[]));
        assert_eq!(
            (same.outcomes()[1..].to_vec(), same.change.is_in_progress()),
            (vec![Outcome::Completed], false)
        );
        assert!(MembershipChange::check_target(&members(&[], &[1])).is_err());
        let joint = Membership::new([NodeId(1)], [NodeId(2)], []).expect("two members");
        assert_eq!(
            MembershipChange::check_target(&joint),
            Err(MembershipChange::OUTGOING)
        );
        let many = |from: u64| (from..from + Membership::MEMBERS_MAX as u64).map(NodeId);
        let current =
            Membership::new([LEADER], [], many(10_000)).expect("the learners are within the limit");
        let target = Membership::of_voters(many(1)).expect("the voters are within the limit");
        let mut effects = Effects::<()>::new();
        let mut change = MembershipChange::default();
        let at = (BEGIN, Index(1));
        let refused = change.on_request(
            (REQUEST, target),
            Ok(Generation::ZERO),
            &current,
            at,
            &mut effects,
        );
        assert!(refused.is_none() && !change.is_in_progress());
        assert!(matches!(
            effects.proposals[..],
            [_, (REQUEST, Outcome::Refused(Refusal::Invalid(_)))]
        ));
    }
}
