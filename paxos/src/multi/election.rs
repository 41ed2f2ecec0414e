//! Elections: pre-vote and the start of a ballot. A quorum must first confirm that it has no active
//! leader. Unlike in Raft, the candidate's log need not be up to date, because phase 1 recovers the
//! missing values.

use quorate_consensus_api::{After, Effects, Generation, Index, Membership, NodeId};
use quorate_mutation::mutated;

use super::following::Following;
use super::proposer::Leadership;
use super::{Body, Message, MultiPaxos, State};
use crate::quorum::Phase;
use crate::quorum_config::QuorumConfig;

/// The state of a pre-vote.
#[derive(Clone, Hash, Debug)]
pub(super) struct PreVote {
    /// Identifies the pre-vote, so that late responses to earlier pre-votes do not count. This
    /// ballot is not promised.
    pub(super) ballot: Generation,
    /// The members that granted the pre-vote, including the candidate.
    pub(super) agreed: Vec<NodeId>,
    /// True for an early campaign, which needs the pre-votes of all voters instead of a quorum.
    pub(super) needs_all: bool,
}

impl MultiPaxos {
    /// Starts a pre-vote after an election timeout without a leader's message, or early if there
    /// has been no leader since the start.
    pub(super) fn on_election_due(&mut self, effects: &mut Effects<Message>) {
        let needs_all = self.timers.take_early();
        if !needs_all {
            self.timers.draw_election();
        }
        self.learner.is_request_in_flight = false; // the member that was asked may be down
        if !self.configurations.has_vote() {
            return self.exchange_commits(effects);
        }
        // With a hung disk, neither the promise nor any later value could become durable.
        if self.log.is_disk_hung(self.timers.now, &self.timers.timing) {
            return;
        }
        let Some(ballot) = self.acceptor.next_ballot(self.node) else {
            effects.fatal =
                Some("ballots are exhausted; the promise on disk is damaged".to_owned());
            return;
        };
        self.state = State::PreVote(PreVote {
            ballot,
            agreed: vec![self.node],
            needs_all,
        });
        let body = Body::PreElect {
            commit: self.commit,
            sizes: self.acceptor.quorum_config(),
        };
        for voter in self.other_voters() {
            effects.send(voter, After::Now, Message { ballot, body });
        }
        self.count_pre_votes(effects);
    }

    /// Schedules an early campaign, staggered by this member's position among the voters, if the
    /// member has no active leader.
    pub(super) fn schedule_early_campaign(&mut self) {
        let position = self
            .configurations
            .in_force()
            .voters()
            .iter()
            .position(|voter| *voter == self.node);
        let has_no_leader = match &self.state {
            State::Following(following) => !following.leader_active,
            State::PreVote(pre_vote) => pre_vote.needs_all,
            State::Proposing(_) => false,
        };
        if has_no_leader && let Some(position) = position {
            self.timers.campaign_early(position);
        }
    }

    /// Exchanges commit indices with the other members when a non-voter's leader has timed out.
    /// This member may have become a voter without knowing it. If it is the only voter left, no
    /// other member could start a ballot.
    fn exchange_commits(&mut self, effects: &mut Effects<Message>) {
        let Some(ballot) = self.acceptor.next_ballot(self.node) else {
            return;
        };
        if let State::Following(following) = &mut self.state {
            following.leader_active = false; // stop waiting for entries from the lost leader
        }
        let body = Body::PreElect {
            commit: self.commit,
            sizes: self.acceptor.quorum_config(),
        };
        for member in self
            .configurations
            .members()
            .into_iter()
            .filter(|member| *member != self.node)
        {
            effects.send(member, After::Now, Message { ballot, body });
        }
    }

    /// Returns true if the membership contains any other member.
    pub(super) fn knows_others(&self) -> bool {
        self.configurations
            .in_use()
            .flat_map(Membership::members)
            .any(|member| member != self.node)
    }

    /// Responds to a pre-vote request. The promise does not change (omnipaxos #1: ballots that
    /// spread by gossip depose healthy leaders).
    pub(super) fn on_pre_vote(
        &mut self,
        from: NodeId,
        ballot: Generation,
        commit: Index,
        effects: &mut Effects<Message>,
    ) {
        let agreed = !self.has_live_leader() && !self.is_lease_granted();
        let body = Body::PreElectAck {
            agreed,
            commit: self.commit,
            promised: self.acceptor.promised(),
        };
        effects.send(from, After::Now, Message { ballot, body });
        self.on_peer_commit(from, commit, effects);
    }

    /// Returns true if a candidate or proposer has the same [`QuorumConfig`] as this member. Other
    /// senders get no response, so a misconfigured minority never starts a ballot and never
    /// persists its settings.
    pub(super) fn has_same_config(
        &mut self,
        from: NodeId,
        remote: QuorumConfig,
        effects: &mut Effects<Message>,
    ) -> bool {
        let local = self.acceptor.quorum_config();
        let newest = self.configurations.newest();
        match self.mismatched.check(from, remote, local, newest) {
            Ok(is_same) => is_same,
            Err(problem) => {
                effects.fatal = Some(problem);
                false
            }
        }
    }

    /// Returns true if a leader's message arrived within the minimum election timeout. On the
    /// leader, returns true if a quorum responded within that time.
    fn has_live_leader(&mut self) -> bool {
        match &self.state {
            State::Following(following) => following.leader_active && self.timers.is_leader_live(),
            State::Proposing(_) => self.has_quorum_contact(),
            State::PreVote(_) => false,
        }
    }

    /// Counts a granted pre-vote. Also records the ballot that the voter has `promised`, which this
    /// member's next ballot must exceed.
    pub(super) fn on_pre_vote_response(
        &mut self,
        from: NodeId,
        ballot: Generation,
        agreed: bool,
        promised: Generation,
        effects: &mut Effects<Message>,
    ) {
        self.acceptor.observe(promised);
        if let State::PreVote(pre_vote) = &mut self.state
            && pre_vote.ballot == ballot
            && agreed
            && !pre_vote.agreed.contains(&from)
        {
            pre_vote.agreed.push(from);
            self.count_pre_votes(effects);
        }
    }

    /// Starts a ballot once quorums of both phases have granted the pre-vote. A leader needs phase
    /// 1 to be elected, and phase 2 to stay.
    fn count_pre_votes(&mut self, effects: &mut Effects<Message>) {
        let State::PreVote(pre_vote) = &self.state else {
            return;
        };
        let agrees = |voter| pre_vote.agreed.contains(&voter);
        let has_both_quorums = |membership: &Membership| {
            self.quorums.holds(Phase::One, membership, agrees)
                && self.quorums.holds(Phase::Two, membership, agrees)
        };
        let is_unanimous = self.other_voters().into_iter().all(agrees);
        if self.configurations.in_use().all(has_both_quorums)
            && (is_unanimous || !pre_vote.needs_all)
        {
            self.begin_ballot(Generation::ZERO, effects);
        }
    }

    /// Starts phase 1 with a new ballot. The ballot is sent only once this member's own promise is
    /// durable, so no ballot is started twice, even after a crash (phxpaxos #145). `after` is the
    /// ballot whose leader transfers leadership to this member, or zero.
    pub(super) fn begin_ballot(&mut self, after: Generation, effects: &mut Effects<Message>) {
        let Some(ballot) = self.acceptor.next_ballot(self.node) else {
            return;
        };
        if !self.may_promise(self.node, after) {
            return; // a lease that this member has granted is still valid
        }
        self.promise(ballot, effects);
        self.timers.draw_election();
        let now = self.timers.now;
        let commit = self.commit;
        let leading = Leadership::new(
            self.node,
            ballot,
            after,
            &self.configurations,
            commit,
            self.log.last(),
            now,
        );
        self.state = State::Proposing(Box::new(leading));
        self.timers.leads_since = now;
        let mut durable = self.acceptor.unsynced().map_or(After::Now, After::Durable);
        if mutated("paxos/ballot-before-sync") {
            durable = After::Now;
        }
        let body = Body::Prepare {
            from: commit.next(),
            after,
            sizes: self.acceptor.quorum_config(),
        };
        for voter in self.other_voters() {
            effects.send(voter, durable, Message { ballot, body });
        }
    }

    fn other_voters(&self) -> Vec<NodeId> {
        let mut voters = self.configurations.voters();
        voters.retain(|voter| *voter != self.node);
        voters
    }

    /// Steps down because another member has promised a higher ballot. The next ballot follows
    /// after a random timeout, and starts with phase 1. A leader that merely raised its ballot
    /// would propose in slots for which it has no promises.
    pub(super) fn on_nack(
        &mut self,
        ballot: Generation,
        promised: Generation,
        effects: &mut Effects<Message>,
    ) {
        if let Err(problem) = self.acceptor.on_nack(self.node, promised) {
            effects.fatal = Some(problem);
            return;
        }
        if self.leads(ballot) && promised > ballot {
            if mutated("paxos/ballot-raised-while-leading") {
                let State::Proposing(leading) = &mut self.state else {
                    return;
                };
                leading.ballot = self.acceptor.next_ballot(self.node).unwrap_or(ballot);
                return self.acceptor.promise(
                    leading.ballot,
                    self.timers.now,
                    &mut self.log,
                    effects,
                );
            }
            self.step_down(effects);
        }
    }

    /// Becomes a follower. The promise and all accepted values stay valid.
    pub(super) fn step_down(&mut self, effects: &mut Effects<Message>) {
        self.stop_proposing(effects);
        self.state = State::Following(Following::default());
    }

    /// Rejects pending reads and ends any membership change or leadership transfer, if this member
    /// is a proposer.
    pub(super) fn stop_proposing(&mut self, effects: &mut Effects<Message>) {
        if let State::Proposing(leading) = &mut self.state {
            leading.reads.refuse_all(effects);
            self.change.stop_leading(false, effects);
            self.transfer.stop_leading();
            self.timers.draw_election();
        }
    }
}
