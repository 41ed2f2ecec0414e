//! Leader election: timeouts, pre-vote, voting, and becoming leader (thesis, sections 3.4, 3.6.1,
//! 4.2.3, 9.6).

use quorate_consensus_api::quorum::{Vote, majority};
use quorate_consensus_api::{After, Effects, Entry, Generation, Index, NodeId, WriteSeq};
use quorate_engine::{HeartbeatTimer, ReadQueue, ReadRound};
use quorate_mutation::mutated;

use crate::log::RaftLog as _;
use crate::progress::Peer;
use crate::raft::{Leadership, Raft, State};
use crate::{Body, Message, Term};

/// The votes that a candidate or pre-candidate has collected.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Tally {
    pub(crate) granted: Vec<NodeId>,
    /// The other voters in `granted` whose lost tail this member does not cover.
    torn: Vec<NodeId>,
    /// The pending write of the candidate's own vote. The vote counts only once the write is
    /// durable.
    pub(crate) own_vote: Option<WriteSeq>,
    /// Whether all voters must grant their vote, instead of a quorum. Set for the pre-vote of an
    /// early election.
    pub(crate) needs_all: bool,
}

/// The kind of a vote request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum Candidacy {
    /// A pre-vote: the sender only asks whether it *would* be elected. No member changes its term
    /// or vote.
    Pre = 1,
    /// A regular election after an election timeout.
    Open = 2,
    /// An election for a leadership transfer. Voters consider the request even though they have a
    /// live leader.
    Handed = 3,
}

impl Raft {
    /// Starts a pre-vote, because the election timeout has expired or an early election is due.
    pub(crate) fn on_election_due(&mut self, effects: &mut Effects<Message>) {
        let is_early = self.timers.take_early();
        if !is_early {
            self.timers.draw_election();
        }
        if let State::Follower { following } = &mut self.state {
            *following = false;
        }
        // With a stalled disk, neither the own vote nor later entries could become durable.
        let is_disk_hung = self.log.is_disk_hung(self.timers.now, &self.timers.timing);
        if self.may_campaign() && !self.has_unapplied_membership() && !is_disk_hung {
            self.pre_campaign(is_early, effects);
        }
    }

    /// Schedules an early election if this voter has no leader, staggered by its position among the
    /// voters.
    pub(crate) fn schedule_early_election(&mut self) {
        let position = self
            .membership
            .voters()
            .iter()
            .position(|voter| *voter == self.node);
        let has_no_leader = match &self.state {
            State::Follower { following } => !following,
            State::PreCandidate(tally) => tally.needs_all,
            _ => false,
        };
        if has_no_leader && let Some(position) = position {
            self.timers.campaign_early(position);
        }
    }

    /// Starts a pre-vote, which tests whether an election could be won before a new term disrupts
    /// the cluster (thesis, section 9.6). The member stops following its old leader first, so that
    /// two simultaneous pre-candidates do not reject each other because of that leader (etcd#8334).
    fn pre_campaign(&mut self, needs_all: bool, effects: &mut Effects<Message>) {
        let Some(term) = self.term.next() else {
            effects.fatal = Some("terms are exhausted; the log's term is damaged".to_owned());
            return;
        };
        self.state = State::PreCandidate(Tally {
            granted: vec![self.node],
            torn: Vec::new(),
            own_vote: None,
            needs_all,
        });
        self.request_votes(term, Candidacy::Pre, After::Now, effects);
        self.count_votes(effects); // a sole voter wins without any response
    }

    /// Starts an election. Term and vote are written as one record, and the requests are sent once
    /// it is durable (jraft#1245).
    pub(crate) fn campaign(
        &mut self,
        term: Term,
        candidacy: Candidacy,
        effects: &mut Effects<Message>,
    ) {
        self.enter_term(term, Some(self.node), effects);
        self.timers.draw_election();
        let written = effects.newest_write();
        self.state = State::Candidate(Tally {
            granted: Vec::new(),
            torn: Vec::new(),
            own_vote: Some(written),
            needs_all: false,
        });
        if mutated("raft/candidacy-before-sync") {
            self.state = State::Candidate(Tally {
                granted: vec![self.node],
                torn: Vec::new(),
                own_vote: None,
                needs_all: false,
            });
            return self.request_votes(term, candidacy, After::Now, effects);
        }
        self.request_votes(term, candidacy, After::Durable(written), effects);
    }

    fn request_votes(
        &self,
        term: Term,
        candidacy: Candidacy,
        after: After,
        effects: &mut Effects<Message>,
    ) {
        let body = Body::RequestVote {
            candidacy,
            last: self.log.last(),
            last_term: self.log.last_term(),
        };
        for voter in self
            .membership
            .members()
            .filter(|member| self.membership.is_voter(*member))
        {
            if voter != self.node {
                effects.send(voter, after, Message { term, body });
            }
        }
    }

    /// Handles a vote or pre-vote request. The candidate need not be a known member, and this
    /// member need not be a voter, because either side may have the newer membership (thesis,
    /// section 4.1; etcd#10998).
    pub(crate) fn on_request_vote(
        &mut self,
        from: NodeId,
        term: Term,
        candidacy: Candidacy,
        candidate_last: (Term, Index),
        effects: &mut Effects<Message>,
    ) {
        // Leader stickiness: while the leader is live, ignore even requests of a later term, except
        // for a transfer (thesis, section 4.2.3).
        let mut disturbs = candidacy != Candidacy::Handed;
        disturbs &= !mutated("raft/vote-under-a-live-leader");
        if term > self.term && disturbs && self.has_live_leader() {
            return;
        }
        if self.timers.now < self.timers.votes_from {
            return;
        }
        let pre = candidacy == Candidacy::Pre;
        let mut up_to_date = candidate_last >= (self.log.last_term(), self.log.last());
        up_to_date |= mutated("raft/vote-for-a-shorter-log");
        if pre {
            // A grant carries the term of the request. A rejection carries this member's term, so
            // that the candidate can catch up (etcd#8243, etcd#8501). Neither response changes term
            // or vote, nor resets the election timer (hashicorp/raft#609).
            let granted = term > self.term && up_to_date;
            let is_behind = term > self.term && !up_to_date;
            let term = if granted { term } else { self.term };
            let body = self.vote_response(pre, granted);
            effects.send(from, After::Now, Message { term, body });
            // The candidate may have ignored this member's own pre-vote, which arrived before the
            // candidate had lost its leader.
            let has_asked = match &self.state {
                State::PreCandidate(tally) => !tally.needs_all && !tally.has(from),
                _ => false,
            };
            if is_behind && (has_asked || self.is_last_candidate(from)) {
                self.on_election_due(effects);
            }
            return;
        }
        if term > self.term {
            self.enter_term(term, None, effects);
        }
        let mut can_vote =
            self.vote == Some(from) || (self.vote.is_none() && self.leader.is_none());
        can_vote |= mutated("raft/two-votes-in-a-term");
        let granted = term == self.term && can_vote && up_to_date;
        if granted && self.vote.is_none() {
            self.vote = Some(from);
            self.state = State::Follower { following: false };
            self.timers.draw_election();
            if !mutated("raft/vote-not-written") {
                self.write_hard_state(effects);
            }
        }
        let mut after = if granted {
            After::Durable(effects.newest_write())
        } else {
            After::Now
        };
        if mutated("raft/vote-before-sync") {
            after = After::Now;
        }
        effects.send(
            from,
            after,
            Message {
                term: self.term,
                body: self.vote_response(pre, granted),
            },
        );
    }

    /// Returns the response to a vote or pre-vote request. A grant carries this member's lost tail.
    fn vote_response(&self, pre: bool, granted: bool) -> Body {
        match self.log.lost_tail(self.commit) {
            Some(tail) if granted => Body::TornVote { pre, tail },
            _ => Body::Vote { pre, granted },
        }
    }

    /// Returns whether this follower is the only voter besides its unresponsive leader and
    /// `candidate`. If the candidate's log is behind, only this follower can win, so it need not
    /// wait for the rest of its election timeout.
    fn is_last_candidate(&self, candidate: NodeId) -> bool {
        let is_known = |voter: &NodeId| {
            [Some(self.node), Some(candidate), self.leader].contains(&Some(*voter))
        };
        matches!(self.state, State::Follower { following: true })
            && self.membership.is_voter(candidate)
            && !self.membership.is_joint()
            && self.membership.voters().iter().all(is_known)
    }

    /// Returns whether the leader has sent a message within the minimum election timeout. On the
    /// leader itself, returns whether a quorum has responded within that timeout.
    fn has_live_leader(&mut self) -> bool {
        match self.state {
            State::Follower { following } => following && self.timers.is_leader_live(),
            State::Leader(_) => self.has_quorum_contact(),
            State::PreCandidate(_) | State::Candidate(_) => false,
        }
    }

    /// Enters the later `term` seen in a response, unless this member follows a leader. A follower
    /// keeps its leader, as it does for a vote request: that leader's lease may depend on the
    /// follower, and a new leader will send its own messages.
    pub(crate) fn learn_term(&mut self, term: Term, effects: &mut Effects<Message>) {
        if !matches!(self.state, State::Follower { following: true }) {
            self.enter_term(term, None, effects);
        }
    }

    /// Handles the response to a vote or pre-vote request.
    pub(crate) fn on_vote(
        &mut self,
        from: NodeId,
        term: Term,
        pre: bool,
        vote: Vote,
        effects: &mut Effects<Message>,
    ) {
        let granted = vote != Vote::Absent;
        if !self.membership.contains(from) {
            return;
        }
        if !granted && term > self.term {
            self.learn_term(term, effects);
            return;
        }
        let requested_term = if pre {
            self.term.next()
        } else {
            Some(self.term)
        };
        if !granted || Some(term) != requested_term {
            return;
        }
        match &mut self.state {
            State::PreCandidate(tally) if pre => tally.grant(from, vote),
            State::Candidate(tally) if !pre => tally.grant(from, vote),
            _ => return,
        }
        self.count_votes(effects);
    }

    /// Counts a candidate's own vote if the writes up to `durable` include the vote.
    pub(crate) fn on_own_vote_durable(
        &mut self,
        durable: WriteSeq,
        effects: &mut Effects<Message>,
    ) {
        if let State::Candidate(tally) = &mut self.state
            && tally.own_vote.is_some_and(|written| written <= durable)
        {
            tally.own_vote = None;
            tally.grant(self.node, Vote::Intact);
            self.count_votes(effects);
        }
    }

    /// Moves on if the votes suffice: a pre-candidate campaigns, and a candidate becomes leader.
    fn count_votes(&mut self, effects: &mut Effects<Message>) {
        let (State::PreCandidate(tally) | State::Candidate(tally)) = &self.state else {
            return;
        };
        let mut is_elected = self.membership.quorum_holds(|voter| tally.has(voter));
        let own_vote = self.log.own_vote(self.commit);
        let vote = |voter| match voter {
            _ if !tally.has(voter) => Vote::Absent,
            _ if voter == self.node => own_vote,
            _ if tally.torn.contains(&voter) => Vote::Torn,
            _ => Vote::Intact,
        };
        let commit_quorum = majority(self.membership.voters().len());
        is_elected &= self.membership.includes_every_commit(commit_quorum, vote);
        if tally.needs_all {
            is_elected &= self
                .membership
                .members()
                .all(|member| !self.membership.is_voter(member) || tally.has(member));
        }
        is_elected |= mutated("raft/elected-by-the-first-vote");
        if !is_elected {
            return;
        }
        if matches!(self.state, State::Candidate(_)) {
            self.become_leader(effects);
        } else if let Some(term) = self.term.next() {
            self.campaign(term, Candidacy::Open, effects);
        }
    }

    /// Becomes leader and appends a no-op entry. Until that entry is committed, the leader commits
    /// no older entry by counting replicas, and serves no read (thesis, sections 3.6.2 and 6.4).
    fn become_leader(&mut self, effects: &mut Effects<Message>) {
        let now = self.timers.now;
        let start = self.log.last().next();
        self.leader = Some(self.node);
        self.timers.leads_since = now;
        self.state = State::Leader(Leadership {
            peers: Vec::new(),
            start,
            reads: ReadQueue::default(),
            heartbeats: HeartbeatTimer::new(now),
        });
        self.transfer.on_leader(self.node, self.node, effects);
        self.log
            .append(now, Entry::noop(self.generation(), start), effects);
        if let State::Leader(leading) = &mut self.state {
            let others = self
                .membership
                .members()
                .filter(|member| *member != self.node);
            leading
                .peers
                .reserve_exact(self.membership.members().count().saturating_sub(1));
            leading
                .peers
                .extend(others.map(|id| Peer::new(id, self.membership.store(id), start, now)));
            leading.peers.sort_unstable_by_key(|peer| peer.id);
        }
        self.on_heartbeat_due(effects);
    }

    /// Returns the generation of this member as the leader of the current term.
    pub(crate) fn generation(&self) -> Generation {
        Generation::new(self.term.0, self.node)
    }

    /// Steps down without changing the term or the vote (thesis, section 6.2).
    pub(crate) fn step_down(&mut self, effects: &mut Effects<Message>) {
        self.stop_leading(effects);
        self.state = State::Follower { following: false };
    }

    /// Ends the pending reads, membership change and leadership transfer, if this member is the
    /// leader.
    pub(crate) fn stop_leading(&mut self, effects: &mut Effects<Message>) {
        if let State::Leader(leading) = &mut self.state {
            leading.reads.refuse_all(effects);
            self.change.stop_leading(true, effects);
            self.transfer.stop_leading();
            self.timers.draw_election();
        }
    }

    /// Checks the term of a message from a leader, and follows that leader. Returns `false` if the
    /// caller must ignore the message.
    pub(crate) fn accept_leader(
        &mut self,
        from: NodeId,
        term: Term,
        effects: &mut Effects<Message>,
    ) -> bool {
        if term < self.term {
            // The response informs the stale leader of the later term, even if only this member has
            // reached that term.
            let priority = self.options.priority;
            self.send(
                from,
                Body::Heard {
                    round: ReadRound::default(),
                    priority,
                },
                effects,
            );
            return false;
        }
        if term > self.term {
            self.enter_term(term, None, effects);
        }
        if let Some(leader) = self.leader
            && leader != from
        {
            effects.fatal = Some(format!(
                "nodes {leader} and {from} both claim to lead in term {}: a member voted twice, or two nodes share an id",
                term.0
            ));
            return false;
        }
        self.leader = Some(from);
        self.transfer.on_leader(self.node, from, effects);
        if !matches!(self.state, State::Follower { following: true }) {
            self.state = State::Follower { following: true };
        }
        self.timers.follow(self.node, from, &self.membership);
        true
    }
}

impl Tally {
    fn grant(&mut self, voter: NodeId, vote: Vote) {
        if !self.has(voter) {
            self.granted.push(voter);
            self.torn.extend((vote == Vote::Torn).then_some(voter));
        }
    }

    fn has(&self, voter: NodeId) -> bool {
        self.granted.contains(&voter)
    }
}
