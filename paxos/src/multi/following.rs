//! The acceptor's message handlers: promises, acceptances, and the leader's commit index.

use quorate_consensus_api::{After, Effects, Entry, Generation, Index, NodeId};
use quorate_engine::ReadRound;
use quorate_mutation::mutated;

use super::messages::NOOPS_MAX;
use super::pending_send::ReportRequest;
use super::phase_one::{LAST_SLOT, ReportPart};
use super::{Body, LeaderInfo, Message, MultiPaxos, State};
use crate::log::{Ballots as _, is_well_formed};
use crate::quorum_config::mismatch_error;

/// A follower's view of the proposer whose ballot it has promised.
#[derive(Clone, Hash, Default, Debug)]
pub(super) struct Following {
    /// True from the proposer's first message until the election timeout expires.
    pub(super) leader_active: bool,
    /// The slot of the leader's barrier no-op. Zero until the leader accepts proposals.
    barrier: Index,
    /// The highest commit index that the leader has announced.
    pub(super) announced: Index,
}

impl Following {
    /// Returns true if the leader is active and accepts proposals.
    pub(super) fn serving(&self) -> bool {
        self.leader_active && self.barrier > Index::ZERO
    }

    /// Returns the slot of the leader's barrier no-op, if the leader is serving.
    pub(super) fn barrier(&self) -> Option<Index> {
        self.serving().then_some(self.barrier)
    }
}

impl MultiPaxos {
    /// Handles a phase 1 request for a promise, or for the next part of the report of accepted
    /// values, from `slot` on. `after` is the ballot whose leader has transferred leadership to the
    /// proposer, or zero.
    ///
    /// The promise covers all slots. The reported entries need not be durable. They are read after
    /// the promise is made, and from then on only the promised ballot can change them.
    pub(super) fn on_prepare(
        &mut self,
        from: NodeId,
        ballot: Generation,
        slot: Index,
        after: Generation,
        effects: &mut Effects<Message>,
    ) {
        if ballot.node != from {
            return;
        }
        if !self.acceptor.allows(ballot) {
            return self.nack(from, ballot, effects);
        }
        if ballot > self.acceptor.promised() && !self.may_promise(from, after) {
            return; // the proposer retries at every heartbeat interval
        }
        if ballot > self.acceptor.promised() {
            self.promise(ballot, effects);
            if let State::Following(following) = &mut self.state {
                following.leader_active = true;
            }
            self.timers.contact = self.timers.now;
            self.timers.draw_election();
        }
        let part = self.report(slot);
        let is_hole = part.accepted == Generation::ZERO;
        match (self.acceptor.unsynced(), is_hole) {
            (None, false) => {
                let request = ReportRequest { ballot, from: slot };
                self.pending_sends.get_or_insert(from).accepted = Some(request);
            }
            // A message with entries cannot wait for a write, so the first response has none, and
            // the proposer asks again.
            (Some(seq), false) => {
                let empty_part = ReportPart {
                    upto: part.from.prev(),
                    accepted: Generation::ZERO,
                    ..part
                };
                effects.send(
                    from,
                    After::Durable(seq),
                    self.promise_message(ballot, empty_part),
                );
            }
            (unsynced, true) => {
                let after = unsynced.map_or(After::Now, After::Durable);
                effects.send(from, after, self.promise_message(ballot, part));
            }
        }
    }

    /// Returns the part of the phase 1 report that starts at `from`: a run of one ballot, or the
    /// hole before the next run. Slots up to the commit index are skipped, because the promise
    /// contains the commit index.
    pub(super) fn report(&self, from: Index) -> ReportPart {
        let from = from.max(self.reported_commit().next());
        let (upto, accepted) = match self.log.run_from(from) {
            Some(run) if run.first <= from => (run.last, run.generation),
            Some(run) => (run.first.prev(), Generation::ZERO),
            None => (LAST_SLOT, Generation::ZERO),
        };
        ReportPart {
            from,
            upto,
            accepted,
            last: self.log.last(),
            tail: self.log.lost_tail(self.commit),
        }
    }

    pub(super) fn promise_message(&self, ballot: Generation, part: ReportPart) -> Message {
        let ReportPart {
            from,
            upto,
            accepted,
            last,
            tail,
        } = part;
        let commit = self.reported_commit();
        let body = match tail {
            None => Body::Promise {
                from,
                upto,
                accepted,
                commit,
                last,
            },
            Some(tail) => Body::TornPromise {
                from,
                upto,
                accepted,
                commit,
                last,
                tail,
            },
        };
        Message { ballot, body }
    }

    /// Returns the commit index to send with a promise.
    fn reported_commit(&self) -> Index {
        if mutated("paxos/chosen-not-reported") {
            return Index::ZERO;
        }
        self.commit
    }

    /// Rejects a request at `ballot`, and tells the sender the higher ballot that is promised.
    fn nack(&self, to: NodeId, ballot: Generation, effects: &mut Effects<Message>) {
        let body = Body::Nack {
            promised: self.acceptor.promised(),
        };
        effects.send(to, After::Now, Message { ballot, body });
    }

    /// Validates and records a message from the leader of `ballot`, which has a quorum of promises.
    /// Returns `false` if the message must not be processed further.
    pub(super) fn on_leader_message(
        &mut self,
        from: NodeId,
        ballot: Generation,
        info: LeaderInfo,
        effects: &mut Effects<Message>,
    ) -> bool {
        if ballot.node != from {
            return false; // only a ballot's owner may send messages at that ballot
        }
        if !self.acceptor.allows(ballot) {
            self.nack(from, ballot, effects);
            return false;
        }
        if !self.may_follow(ballot) {
            return false;
        }
        let sizes = self.acceptor.quorum_config();
        if !sizes.matches(info.sizes) {
            effects.fatal = Some(mismatch_error(from, info.sizes, sizes));
            return false;
        }
        self.mismatched.clear();
        let mut is_higher = ballot > self.acceptor.promised();
        is_higher &= !mutated("paxos/acceptance-promises-nothing");
        if is_higher {
            self.promise(ballot, effects);
        }
        if !matches!(self.state, State::Following(_)) {
            self.step_down(effects);
        }
        let mut was_active = false;
        if let State::Following(following) = &mut self.state {
            was_active = std::mem::replace(&mut following.leader_active, true);
            following.barrier = following.barrier.max(info.barrier);
            following.announced = following.announced.max(info.commit);
        }
        if !was_active {
            self.timers.draw_election();
        }
        self.timers
            .follow(self.node, from, self.configurations.in_force());
        if self.lease.is_some() {
            self.grant_lease();
        }
        self.complete_transfer(effects);
        self.forget_earlier_ballots(effects);
        true
    }

    /// Handles a phase 2 request. Each slot is accepted independently of lower and higher slots
    /// (Lamport 2001, section 2.2, P1a). A slot that is known to be chosen stays unchanged, and the
    /// commit index in the response reports it as chosen.
    pub(super) fn on_accept(
        &mut self,
        from: NodeId,
        ballot: Generation,
        round: ReadRound,
        entries: &mut [Entry],
        effects: &mut Effects<Message>,
    ) {
        if !is_well_formed(entries) || entries.iter().any(|entry| entry.generation != ballot) {
            return; // read from the leader's log before the leader proposed in these slots; treat as lost
        }
        let commit = self.commit;
        for entry in &mut *entries {
            if entry.index > commit && !self.holds_at(entry, ballot) {
                let body = std::mem::take(&mut entry.body);
                self.log
                    .put(self.timers.now, Entry { body, ..*entry }, effects);
            }
        }
        // Acknowledge only entries of this message that the log holds at exactly this ballot. That
        // now includes all entries above the commit index.
        let holds = |entry: &Entry| entry.index > commit || self.holds_at(entry, ballot);
        let mut acknowledged = false;
        for chunk in entries.chunk_by(|a, b| holds(a) == holds(b)) {
            if holds(&chunk[0]) {
                let first = chunk[0].index;
                let last = chunk[chunk.len() - 1].index;
                let body = Body::Accepted {
                    first,
                    last,
                    commit,
                    round,
                };
                let mut after = After::Durable(effects.newest_write());
                if mutated("paxos/ack-before-sync") {
                    after = After::Now;
                }
                effects.send(from, after, Message { ballot, body });
                acknowledged = true;
            }
        }
        // The leader still needs the commit index and the read round.
        if !acknowledged {
            effects.send(
                from,
                After::Now,
                Message {
                    ballot,
                    body: self.heartbeat_response(round),
                },
            );
        }
    }

    /// Handles a phase 2 request for a range of no-ops, exactly like a request with one no-op entry
    /// per slot.
    pub(super) fn on_accept_noops(
        &mut self,
        from: NodeId,
        ballot: Generation,
        round: ReadRound,
        first: Index,
        last: Index,
        effects: &mut Effects<Message>,
    ) {
        if first == Index::ZERO || first > last || last.since(first) >= NOOPS_MAX {
            return; // no correct leader sends this; treat as lost
        }
        let mut noops: Vec<Entry> = (first.0..=last.0)
            .map(|slot| Entry::noop(ballot, Index(slot)))
            .collect();
        self.on_accept(from, ballot, round, &mut noops, effects);
    }

    pub(super) fn heartbeat_response(&self, round: ReadRound) -> Body {
        Body::Heard {
            commit: self.commit,
            round,
            remembered: self.watermark.durable(),
        }
    }

    /// Returns true if the slot of `entry` holds a value that was accepted at `ballot`.
    fn holds_at(&self, entry: &Entry, ballot: Generation) -> bool {
        self.log.ballot_at(entry.index) == Some(ballot)
    }

    /// Advances the commit index towards the index that the leader announced. A slot counts as
    /// chosen only if it holds *this* leader's proposal, because a value of an earlier ballot may
    /// differ from the chosen value.
    pub(super) fn follow_commit(&mut self, effects: &mut Effects<Message>) {
        let State::Following(Following { announced, .. }) = self.state else {
            return;
        };
        let ballot = self.acceptor.promised();
        let mut chosen = self.commit;
        while chosen < announced
            && let Some(run) = self.log.run_from(chosen.next())
            && run.first <= chosen.next()
        {
            let mut is_of_this_ballot = run.generation == ballot;
            is_of_this_ballot |= mutated("paxos/commit-of-another-ballot");
            if !is_of_this_ballot {
                break;
            }
            chosen = run.last.min(announced);
        }
        self.commit_upto(chosen, effects);
    }
}
