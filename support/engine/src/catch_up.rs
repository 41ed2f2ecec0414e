//! [`CatchUp`]: new voters first catch up as learners, so that they do not delay commits (Ongaro's
//! thesis, section 4.2.1).
//!
//! Each engine has its own steps for a membership change, and its own measure of progress. This
//! module has the shared rules: when a new voter has caught up, and when the change is aborted.

use std::time::Duration;

use quorate_consensus_api::{
    Index, Membership, MembershipError, NodeId, Time, Timing, UnhashedTime,
};

/// The catch-up progress of the members that a membership change promotes to voters (Ongaro's
/// thesis, section 4.2.1).
#[derive(Clone, Hash, Debug)]
pub struct CatchUp {
    future_voters: Vec<FutureVoter>,
    /// The future voters that were not members before this change.
    added: Vec<NodeId>,
    /// The start time of the catch-up.
    began: UnhashedTime,
}

/// The progress of a future voter, which catches up in rounds. Each round replicates the entries
/// that the log held when the round began, so each round is shorter than the previous round. The
/// member has caught up once a round takes less than an election timeout.
#[derive(Clone, Hash, Debug)]
struct FutureVoter {
    id: NodeId,
    /// The last index of the current round.
    goal: Index,
    /// The start time of the current round.
    began: UnhashedTime,
    caught_up: bool,
}

impl CatchUp {
    /// The number of maximum election timeouts without a response from a future voter after which
    /// the change is aborted.
    pub const SILENT_TIMEOUTS_MAX: u32 = 5;

    /// Starts tracking the voters of `target` that are not voters in `current`. The first round
    /// begins at `now` and ends at index `goal`.
    pub fn of(target: &Membership, current: &Membership, now: Time, goal: Index) -> Self {
        let ids = target
            .voters()
            .iter()
            .copied()
            .filter(|voter| !current.is_voter(*voter));
        let voter = |id| FutureVoter {
            id,
            goal,
            began: UnhashedTime(now),
            caught_up: false,
        };
        let future_voters: Vec<FutureVoter> = ids.map(voter).collect();
        let added = future_voters
            .iter()
            .map(|voter| voter.id)
            .filter(|id| !current.contains(*id))
            .collect();
        Self {
            future_voters,
            added,
            began: UnhashedTime(now),
        }
    }

    /// Returns the membership for the catch-up phase: `current`, plus the future voters that are
    /// not yet members, as learners. Their addresses and stores come from `target`. Returns `None`
    /// if all future voters are already members.
    ///
    /// # Errors
    /// Returns a [`MembershipError`] if the result would have too many members.
    pub fn admitted(
        &self,
        target: &Membership,
        current: &Membership,
    ) -> Result<Option<Membership>, MembershipError> {
        if self.added.is_empty() {
            return Ok(None);
        }
        let learners = current.learners().iter().chain(&self.added).copied();
        let with_learners = Membership::new(current.voters().iter().copied(), [], learners)?;
        Ok(Some(
            with_learners
                .with_member_info_of(target)
                .with_member_info_of(current),
        ))
    }

    /// Returns the membership that rolls back an aborted change: `current` without the added
    /// learners. Returns `None` if none were added.
    pub fn dismissed(&self, current: &Membership) -> Option<Membership> {
        if self.added.is_empty() {
            return None;
        }
        let learners = current
            .learners()
            .iter()
            .filter(|learner| !self.added.contains(learner));
        let former =
            Membership::new(current.voters().iter().copied(), [], learners.copied()).ok()?;
        Some(former.with_member_info_of(current))
    }

    /// Returns whether all future voters have caught up.
    pub fn have_caught_up(&self) -> bool {
        self.future_voters.iter().all(|voter| voter.caught_up)
    }

    /// Updates the progress of the future voters. Returns a member that has exceeded `timeout` or
    /// has stopped responding, if any.
    ///
    /// A `timeout` below the maximum election timeout is raised to that value, because a member may
    /// report its progress only in its responses to heartbeats.
    ///
    /// `progress` returns a member's match index and the time of its last message. New rounds end
    /// at index `goal`.
    ///
    /// A member that has caught up waits for the other future voters. If the member stops
    /// responding meanwhile, it must catch up again, because an unresponsive voter would count
    /// against every quorum.
    ///
    /// If `current` records the leader's store, a member without a recorded store has not caught
    /// up.
    pub fn find_late(
        &mut self,
        (now, goal): (Time, Index),
        (timing, timeout): (&Timing, Duration),
        (leader, current): (NodeId, &Membership),
        progress: impl Fn(NodeId) -> Option<(Index, Time)>,
    ) -> Option<NodeId> {
        let began = self.began.0;
        let timeout = timeout.max(timing.election_timeout_max);
        let is_store_recorded =
            |member| current.store(leader).is_none() || current.store(member).is_some();
        for voter in &mut self.future_voters {
            let voter_progress = progress(voter.id);
            let contact = voter_progress.map(|(_, contact)| contact);
            // In an idle cluster, a learner that failed long ago still has the whole log.
            let is_responsive =
                contact.is_some_and(|contact| now.since(contact) < timing.election_timeout_min);
            if voter.caught_up && is_responsive {
                continue;
            }
            voter.caught_up = false;
            if voter_progress.is_some_and(|(reached, _)| reached >= voter.goal) {
                let is_round_short =
                    is_responsive && now.since(voter.began.0) < timing.election_timeout_min;
                voter.caught_up = is_round_short && is_store_recorded(voter.id);
                voter.began = UnhashedTime(now);
                voter.goal = goal;
            }
            let silence = now.since(contact.map_or(began, |contact| contact.max(began)));
            let is_silent = silence >= timing.election_timeout_max * Self::SILENT_TIMEOUTS_MAX;
            if !voter.caught_up && (is_silent || now.since(began) >= timeout) {
                return Some(voter.id);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::StoreId;

    use super::*;

    const LEADER: NodeId = NodeId(1);
    const NEW: NodeId = NodeId(4);
    const SECOND: Duration = Duration::from_secs(1);
    const BEGIN: Time = Time(9_000_000_000);

    fn members(voters: &[u64], learners: &[u64]) -> Membership {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        Membership::new(ids(voters), [], ids(learners)).expect("the membership is valid")
    }

    /// Returns a catch-up in which learner 4 must reach index 100, and the current membership.
    fn catch_up_of_node_4() -> (CatchUp, Membership) {
        let current = members(&[1, 2, 3], &[4]);
        (
            CatchUp::of(&members(&[1, 2, 3, 4], &[]), &current, BEGIN, Index(100)),
            current,
        )
    }

    /// Calls `find_late` at `after` ms, when node 4 has `reached` that index and last responded
    /// `silent` ms ago. The log ends at 200.
    fn find_late_at(
        catch_up: &mut CatchUp,
        current: &Membership,
        after: u32,
        reached: u64,
        silent: u32,
    ) -> Option<NodeId> {
        let now = BEGIN + SECOND / 1000 * after;
        let progress = |id| (id == NEW).then_some((Index(reached), now - SECOND / 1000 * silent));
        let timeout = SECOND * 60;
        catch_up.find_late(
            (now, Index(200)),
            (&Timing::default(), timeout),
            (LEADER, current),
            progress,
        )
    }

    #[test]
    fn new_node_is_added_as_learner_and_removed_on_abort() {
        let current = members(&[1, 2], &[3]);
        let target = members(&[2, 3, 4], &[5])
            .with_address(NEW, "there")
            .expect("the address is short");
        let catch_up = CatchUp::of(&target, &current, BEGIN, Index(1));
        assert!(!catch_up.have_caught_up());
        let with_learners = catch_up
            .admitted(&target, &current)
            .expect("the membership is valid")
            .expect("node 4 is new");
        assert!(
            with_learners.has_same_members(&members(&[1, 2], &[3, 4])),
            "only the future voters were added"
        );
        assert_eq!(with_learners.address(NEW), Some("there"));
        assert_eq!(catch_up.dismissed(&with_learners), Some(current));
    }

    #[test]
    fn existing_learner_needs_no_membership_entry() {
        let (catch_up, current) = catch_up_of_node_4();
        assert_eq!(
            catch_up.admitted(&members(&[1, 2, 3, 4], &[]), &current),
            Ok(None)
        );
        assert_eq!(catch_up.dismissed(&current), None);
        assert!(
            CatchUp::of(&members(&[1], &[]), &current, BEGIN, Index(9)).have_caught_up(),
            "there is no future voter"
        );
    }

    #[test]
    fn round_shorter_than_election_timeout_completes_catch_up() {
        let (mut catch_up, current) = catch_up_of_node_4();
        assert_eq!(find_late_at(&mut catch_up, &current, 900, 99, 0), None);
        assert!(!catch_up.have_caught_up());
        assert_eq!(
            find_late_at(&mut catch_up, &current, 1000, 100, 0),
            None,
            "the round is complete, but took an election timeout"
        );
        assert!(!catch_up.have_caught_up());
        assert_eq!(find_late_at(&mut catch_up, &current, 1500, 199, 0), None);
        assert!(!catch_up.have_caught_up(), "the second round ends at 200");
        assert_eq!(find_late_at(&mut catch_up, &current, 1999, 200, 0), None);
        assert!(catch_up.have_caught_up());
        assert_eq!(find_late_at(&mut catch_up, &current, 2500, 200, 0), None);
        assert!(
            catch_up.have_caught_up(),
            "later writes do not undo the catch-up"
        );
    }

    #[test]
    fn unresponsive_member_must_catch_up_again() {
        let (mut catch_up, current) = catch_up_of_node_4();
        assert_eq!(find_late_at(&mut catch_up, &current, 500, 100, 0), None);
        assert!(catch_up.have_caught_up());
        assert_eq!(find_late_at(&mut catch_up, &current, 2500, 200, 1000), None);
        assert!(
            !catch_up.have_caught_up(),
            "the member stopped responding after it caught up"
        );
        assert_eq!(
            find_late_at(&mut catch_up.clone(), &current, 2600, 200, 0),
            None
        );
        assert_eq!(
            find_late_at(&mut catch_up, &current, 20_000, 200, 10_000),
            Some(NEW)
        );
    }

    #[test]
    fn member_that_failed_before_the_change_is_not_caught_up() {
        let (mut catch_up, current) = catch_up_of_node_4();
        assert_eq!(find_late_at(&mut catch_up, &current, 0, 200, 1000), None);
        assert!(!catch_up.have_caught_up());
        assert_eq!(find_late_at(&mut catch_up, &current, 100, 200, 0), None);
        assert!(catch_up.have_caught_up(), "the member has responded");
    }

    #[test]
    fn unresponsive_or_slow_member_is_reported_late() {
        let (mut catch_up, current) = catch_up_of_node_4();
        assert_eq!(
            find_late_at(&mut catch_up.clone(), &current, 20_000, 50, 9_999),
            None
        );
        assert_eq!(
            find_late_at(&mut catch_up.clone(), &current, 20_000, 50, 10_000),
            Some(NEW)
        );
        assert_eq!(
            find_late_at(&mut catch_up.clone(), &current, 9_999, 50, 20_000),
            None,
            "silence before the catch-up does not count"
        );
        assert_eq!(
            find_late_at(&mut catch_up.clone(), &current, 59_999, 50, 0),
            None
        );
        assert_eq!(
            find_late_at(&mut catch_up, &current, 60_000, 50, 0),
            Some(NEW)
        );
    }

    #[test]
    fn short_timeout_lasts_an_election_timeout() {
        let (mut catch_up, current) = catch_up_of_node_4();
        let timing = Timing::default();
        let mut find_late = |after| {
            let now = BEGIN + after;
            let progress = |_| Some((Index(50), now));
            catch_up.find_late(
                (now, Index(200)),
                (&timing, timing.heartbeat),
                (LEADER, &current),
                progress,
            )
        };
        assert_eq!(
            find_late(timing.election_timeout_max.saturating_sub(timing.heartbeat)),
            None
        );
        assert_eq!(find_late(timing.election_timeout_max), Some(NEW));
    }

    #[test]
    fn member_without_recorded_store_is_not_caught_up() {
        let (mut catch_up, current) = catch_up_of_node_4();
        let current = current
            .with_store(LEADER, StoreId(1))
            .expect("the node is a member");
        assert_eq!(find_late_at(&mut catch_up, &current, 10, 100, 0), None);
        assert!(!catch_up.have_caught_up());
        let current = current
            .with_store(NEW, StoreId(4))
            .expect("the node is a member");
        assert_eq!(find_late_at(&mut catch_up, &current, 20, 200, 0), None);
        assert!(catch_up.have_caught_up());
    }
}
