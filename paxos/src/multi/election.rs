//! Elections: when a member begins a ballot. First a quorum must agree that it has no active leader. How up to date the candidate's log is
//! does not matter, because phase 1 brings what it lacks.

use consensus_api::mutation::mutated;
use consensus_api::{After, Effects, Generation, Index, Membership, NodeId};

use super::following::Following;
use super::proposer::Leadership;
use super::{Body, Message, MultiPaxos, State};
use crate::quorum::Phase;
use crate::quorum_config::QuorumConfig;

/// A member that asks whether it would be elected.
#[derive(Clone, Hash, Debug)]
pub(super) struct PreElection {
    /// Identifies the question, so that late answers to earlier ones do not count. Never promised.
    pub(super) ballot: Generation,
    /// The members that agree, the candidate included.
    pub(super) agreed: Vec<NodeId>,
    /// All voters must agree, and not only a quorum.
    pub(super) needs_all: bool,
}

impl MultiPaxos {
    /// No message of a leader came for an election timeout, or none since the start of this member.
    pub(super) fn on_election_due(&mut self, effects: &mut Effects<Message>) {
        let needs_all = self.timers.take_early();
        if !needs_all {
            self.timers.draw_election();
        }
        self.learner.asked = false; // the member asked may be gone
        if !self.configurations.has_vote() {
            return self.exchange_commits(effects);
        }
        // With a disk that hangs no promise could become durable, and no value after it.
        if self.log.is_disk_hung(self.timers.now, &self.timers.timing) {
            return;
        }
        let Some(ballot) = self.acceptor.next_ballot(self.node) else {
            effects.fatal = Some("ballots are exhausted; the promise on disk is damaged".to_owned());
            return;
        };
        self.state = State::PreElection(PreElection { ballot, agreed: vec![self.node], needs_all });
        let body = Body::PreElect { commit: self.commit, sizes: self.acceptor.sizes() };
        for voter in self.other_voters() {
            effects.send(voter, After::Now, Message { ballot, body });
        }
        self.count_agreement(effects);
    }

    /// This member can reach others: if there is no leader, it need not wait for a whole timeout.
    pub(super) fn hasten_by_place(&mut self) {
        let place = self.configurations.in_force().voters().iter().position(|voter| *voter == self.node);
        let waits = match &self.state {
            State::Following(following) => !following.heard,
            State::PreElection(pre_election) => pre_election.needs_all,
            State::Proposing(_) => false,
        };
        if let Some(place) = place.filter(|_| waits) {
            self.timers.hasten(place);
        }
    }

    /// A member without a vote, whose leader is silent, exchanges chosen prefixes with the others. It may have a vote by now without
    /// knowing: if it is the only voter left, no other member could begin a ballot.
    fn exchange_commits(&mut self, effects: &mut Effects<Message>) {
        let Some(ballot) = self.acceptor.next_ballot(self.node) else { return };
        if let State::Following(following) = &mut self.state {
            following.heard = false; // messages of the lost leader are not waited for any longer
        }
        let body = Body::PreElect { commit: self.commit, sizes: self.acceptor.sizes() };
        for member in self.configurations.members().into_iter().filter(|member| *member != self.node) {
            effects.send(member, After::Now, Message { ballot, body });
        }
    }

    /// Whether there are other members to ask.
    pub(super) fn knows_others(&self) -> bool {
        self.configurations.in_use().flat_map(Membership::members).any(|member| member != self.node)
    }

    /// A member asks whether it would be elected. No promise changes (omnipaxos #1: ballots that spread by gossip depose healthy leaders).
    pub(super) fn on_pre_elect(
        &mut self,
        from: NodeId,
        ballot: Generation,
        commit: Index,
        effects: &mut Effects<Message>,
    ) {
        let agreed = !self.has_live_leader() && !self.is_lease_granted();
        let body = Body::PreElectAck { agreed, commit: self.commit, promised: self.acceptor.promised() };
        effects.send(from, After::Now, Message { ballot, body });
        self.hear_commit(from, commit, effects);
    }

    /// Whether a candidate or proposer has the same settings as this member. One with others gets no answer. So a minority with other
    /// settings begins no ballot, and never writes them to disk.
    pub(super) fn is_alike(
        &mut self,
        from: NodeId,
        theirs: QuorumConfig,
        effects: &mut Effects<Message>,
    ) -> bool {
        let (ours, newest) = (self.acceptor.sizes(), self.configurations.newest());
        self.mismatched.meet((from, theirs), ours, newest).unwrap_or_else(|problem| {
            effects.fatal = Some(problem);
            false
        })
    }

    /// Whether there is an active leader: its last message came within the shortest election timeout or, on the leader itself, a quorum
    /// answered within it.
    fn has_live_leader(&mut self) -> bool {
        match &self.state {
            State::Following(following) => following.heard && !self.timers.is_long_ago(self.timers.contact),
            State::Proposing(_) => self.has_quorum_contact(),
            State::PreElection(_) => false,
        }
    }

    pub(super) fn on_pre_elect_ack(
        &mut self,
        from: NodeId,
        ballot: Generation,
        agreed: bool,
        promised: Generation,
        effects: &mut Effects<Message>,
    ) {
        self.acceptor.see(promised);
        if let State::PreElection(pre_election) = &mut self.state
            && pre_election.ballot == ballot
            && agreed
            && !pre_election.agreed.contains(&from)
        {
            pre_election.agreed.push(from);
            self.count_agreement(effects);
        }
    }

    /// Quorums of both phases must agree: one is needed to become the leader, the other to stay it.
    fn count_agreement(&mut self, effects: &mut Effects<Message>) {
        let State::PreElection(pre_election) = &self.state else { return };
        let agrees = |voter| pre_election.agreed.contains(&voter);
        let both = |membership: &Membership| {
            self.quorums.holds(Phase::One, membership, agrees)
                && self.quorums.holds(Phase::Two, membership, agrees)
        };
        let is_unanimous = self.other_voters().into_iter().all(agrees);
        if self.configurations.in_use().all(both) && (is_unanimous || !pre_election.needs_all) {
            self.begin_ballot(Generation::ZERO, effects);
        }
    }

    /// Begins a ballot of its own. The first promise is this member's own, and the ballot is sent to others only once that is durable: so
    /// no ballot is begun twice, even after a crash (phxpaxos #145). `after` is the ballot whose leader transfers leadership to this
    /// member; zero if none does.
    pub(super) fn begin_ballot(&mut self, after: Generation, effects: &mut Effects<Message>) {
        let ballot = self.acceptor.next_ballot(self.node).filter(|_| self.may_promise(self.node, after));
        let Some(ballot) = ballot else { return };
        self.promise(ballot, effects);
        self.timers.draw_election();
        let (now, commit) = (self.timers.now, self.commit);
        let leading =
            Leadership::new(self.node, (ballot, after), &self.configurations, (commit, self.log.last()), now);
        self.state = State::Proposing(Box::new(leading));
        self.timers.leads_since = now;
        let mut durable = self.acceptor.unsynced().map_or(After::Now, After::Durable);
        if mutated("paxos/ballot-before-sync") {
            durable = After::Now;
        }
        let body = Body::Prepare { from: commit.next(), after, sizes: self.acceptor.sizes() };
        for voter in self.other_voters() {
            effects.send(voter, durable, Message { ballot, body });
        }
    }

    fn other_voters(&self) -> Vec<NodeId> {
        let mut voters = self.configurations.voters();
        voters.retain(|voter| *voter != self.node);
        voters
    }

    /// Another member has promised a higher ballot. This one steps down; its next ballot follows after a random wait, and begins with phase
    /// 1. (A leader that only raised its ballot would propose in slots for which it has no promises.)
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
                let State::Proposing(leading) = &mut self.state else { return };
                leading.ballot = self.acceptor.next_ballot(self.node).unwrap_or(ballot);
                return self.acceptor.promise(leading.ballot, (self.timers.now, &mut self.log), effects);
            }
            self.step_down(effects);
        }
    }

    /// Steps down. The promise stays valid, and so does everything that was accepted.
    pub(super) fn step_down(&mut self, effects: &mut Effects<Message>) {
        self.stop_proposing(effects);
        self.state = State::Following(Following::default());
    }

    /// Ends what only a proposer does, if this member is one.
    pub(super) fn stop_proposing(&mut self, effects: &mut Effects<Message>) {
        if let State::Proposing(leading) = &mut self.state {
            leading.reads.refuse_all(effects);
            self.change.stop_leading(false, effects);
            self.handover.stop_leading();
            self.timers.draw_election();
        }
    }
}
