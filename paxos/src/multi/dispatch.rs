//! Dispatch of messages.
//!
//! The sender need not be a member. Otherwise a member that was offline while all other members
//! were replaced could never learn the new membership. This is safe, because a promise or an
//! acceptance counts only if its sender is a voter for the slot concerned.

use quorate_consensus_api::{After, Effects, Entry, Generation, NodeId};

use super::phase_one::ReportPart;
use super::{Body, LeaderInfo, Message, MultiPaxos};

impl MultiPaxos {
    /// Passes a message, with the entries that came with it, to its handlers.
    pub(super) fn on_message(
        &mut self,
        from: NodeId,
        message: Message,
        entries: &mut [Entry],
        effects: &mut Effects<Message>,
    ) {
        // A proposer sends itself only its own phase 1 report, read from its log.
        let tail = message.body.lost_tail();
        let is_report = tail.is_some() || matches!(message.body, Body::Promise { .. });
        if from == self.node && !is_report {
            return;
        }
        let ballot = message.ballot;
        match message.body {
            Body::PreElect { commit, sizes } => {
                if self.has_same_config(from, sizes, effects) {
                    self.on_pre_vote(from, ballot, commit, effects);
                }
            }
            Body::PreElectAck {
                agreed,
                commit,
                promised,
            } => {
                self.on_pre_vote_response(from, ballot, agreed, promised, effects);
                self.on_peer_commit(from, commit, effects);
            }
            Body::Prepare {
                from: slot,
                after,
                sizes,
            } => {
                if self.has_same_config(from, sizes, effects) {
                    self.on_prepare(from, ballot, slot, after, effects);
                }
            }
            Body::Promise {
                from: slot,
                upto,
                accepted,
                commit,
                last,
            }
            | Body::TornPromise {
                from: slot,
                upto,
                accepted,
                commit,
                last,
                ..
            } => {
                let part = ReportPart {
                    from: slot,
                    upto,
                    accepted,
                    last,
                    tail,
                };
                self.on_promise(from, ballot, part, commit, entries);
                self.on_peer_commit(from, commit, effects);
            }
            Body::Nack { promised } => self.on_nack(ballot, promised, effects),
            Body::Accept(info) => {
                if self.on_leader_message(from, ballot, info, effects) {
                    self.on_accept(from, ballot, info.round, entries, effects);
                    self.follow_commit(effects);
                }
            }
            Body::AcceptNoops {
                tidings: info,
                first,
                last,
            } => {
                if self.on_leader_message(from, ballot, info, effects) {
                    self.on_accept_noops(from, ballot, info.round, first, last, effects);
                    self.follow_commit(effects);
                }
            }
            Body::Heartbeat(info) => self.on_heartbeat(from, ballot, info, effects),
            Body::Commit(info) => self.on_commit(from, ballot, info, effects),
            Body::Accepted {
                first,
                last,
                commit,
                round,
            } => {
                self.on_peer_response(from, ballot, round, commit);
                self.on_accepted(from, ballot, first, last);
                self.postpone_heartbeats();
                self.on_peer_commit(from, commit, effects);
            }
            Body::Heard {
                commit,
                round,
                remembered,
            } => {
                self.on_peer_response(from, ballot, round, commit);
                self.on_heartbeat_response(from, ballot, remembered);
                self.on_peer_commit(from, commit, effects);
            }
            Body::TakeOver => self.on_take_over(from, ballot, effects),
            Body::Ask { from: slot } => {
                self.pending_sends
                    .on_ask(from, slot, &self.log, self.commit, effects);
            }
            Body::Learn { commit } => self.on_learn(from, ballot, commit, entries, effects),
        }
    }

    /// Handles a leader's heartbeat: follows its commit index, requests lost entries, and responds.
    fn on_heartbeat(
        &mut self,
        from: NodeId,
        ballot: Generation,
        info: LeaderInfo,
        effects: &mut Effects<Message>,
    ) {
        if self.on_leader_message(from, ballot, info, effects) {
            self.follow_commit(effects);
            self.catch_up(effects);
            let body = self.heartbeat_response(info.round);
            effects.send(from, After::Now, Message { ballot, body });
        }
    }

    /// Handles a commit index that a leader has sent without entries.
    fn on_commit(
        &mut self,
        from: NodeId,
        ballot: Generation,
        info: LeaderInfo,
        effects: &mut Effects<Message>,
    ) {
        if self.on_leader_message(from, ballot, info, effects) {
            self.follow_commit(effects);
        }
    }
}
