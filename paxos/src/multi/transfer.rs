//! Leadership transfer, as in Raft (Ongaro's thesis, section 3.10), with less to wait for: phase 1 brings the target
//! the entries that it lacks.
//!
//! The leader takes no more proposals, waits until its target has the entries on their way to it, and asks it to begin
//! a ballot at once. The target does not ask first whether the others have an active leader. It names the former
//! leader's ballot, so that leases granted there do not delay it. If it does not lead within the shortest election
//! timeout, the leader continues as before.

use consensus_api::{After, Effects, Generation, NodeId, ProposalId, Refusal, TransferRequest};

use super::{Body, Message, MultiPaxos, State};

const RECOVERING: &str = "this member was elected only a moment ago; ask again in a moment";

impl MultiPaxos {
    /// An operator, or the node itself, requests a leadership transfer.
    pub(super) fn on_transfer_leadership(
        &mut self,
        proposal: ProposalId,
        to: Option<NodeId>,
        effects: &mut Effects<Message>,
    ) {
        let request = TransferRequest::new(proposal, to);
        let (target, now) = (self.admit_transfer(request), (self.timers.now, &self.timers.timing));
        self.handover.on_request(request, self.acceptor.promised(), target, now, effects);
    }

    fn admit_transfer(&self, request: TransferRequest) -> Result<NodeId, Refusal> {
        let State::Proposing(leading) = &self.state else { return Err(Refusal::NotLeader) };
        if leading.barrier().is_none() {
            return Err(Refusal::NotYet(RECOVERING));
        }
        let newest = self.configurations.newest();
        let are_voters_changing =
            self.change.changes_voters(newest) || self.configurations.takes_effect_at().is_some();
        let is_open = self.change.is_under_way() || self.is_change_open();
        self.handover.check_idle(are_voters_changing, is_open)?;
        request.transfer_target(|node| newest.is_voter(node), || self.transfer_target())
    }

    /// The best successor of this leader: of the voters that answered lately, the one with the most entries.
    pub(super) fn transfer_target(&self) -> Option<NodeId> {
        let State::Proposing(leading) = &self.state else { return None };
        let near = leading.peers.iter().filter(|peer| !self.timers.is_long_ago(peer.contact.0));
        let voters = near.filter(|peer| self.configurations.newest().is_voter(peer.id));
        voters.max_by_key(|peer| (peer.matched(self.commit), u64::MAX - peer.id.0)).map(|peer| peer.id)
    }

    /// Called at the end of every step: asks the target once it has what was sent to it, or ends the transfer.
    pub(super) fn drive_transfer(&mut self, effects: &mut Effects<Message>) {
        let Self { handover, configurations, state: State::Proposing(leading), .. } = self else { return };
        if handover.has_failed(self.timers.now, |target| configurations.newest().is_voter(target), effects) {
            if !configurations.has_vote() {
                self.step_down(effects);
            }
            return;
        }
        let holds_all = |target| leading.peer(target).is_some_and(|peer| peer.has_all(leading.next));
        if let Some(target) = handover.ask(|target| leading.queue.is_empty() && holds_all(target)) {
            effects.send(target, After::Now, Message { ballot: leading.ballot, body: Body::TakeOver });
        }
    }

    /// The leader transfers leadership to this member. Only the leader that it follows can: a late request of an
    /// earlier ballot has no effect.
    pub(super) fn on_take_over(&mut self, from: NodeId, ballot: Generation, effects: &mut Effects<Message>) {
        let obeys = matches!(&self.state, State::Following(following) if following.heard);
        let is_theirs = ballot.node == from && ballot == self.acceptor.promised();
        let is_disk_hung = self.log.is_disk_hung(self.timers.now, &self.timers.timing);
        if obeys && is_theirs && self.configurations.has_vote() && !is_disk_hung {
            self.begin_ballot(ballot, effects);
        }
    }

    /// Another member takes proposals, so it leads: answers the request for a leadership transfer.
    pub(super) fn answer_transfer(&mut self, effects: &mut Effects<Message>) {
        let leader = match &self.state {
            State::Following(following) if following.serving() => self.acceptor.promised().node,
            State::Proposing(leading) if leading.barrier().is_some() => self.node,
            _ => return,
        };
        self.handover.on_leader(self.node, leader, effects);
    }
}
