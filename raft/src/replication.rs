//! The leader's side of replication: proposals, appends, heartbeats, acknowledgements and the
//! commit rule (thesis, sections 3.5, 3.6.2 and 10.2).

use quorate_consensus_api::{
    After, Effects, Entry, EntryKind, EntryRange, Generation, Index, NodeId, Outcome, Refusal,
    Sent, Time, UnhashedTime,
};
use quorate_engine::{ReadRound, TrackedLog};
use quorate_mutation::mutated;

use crate::log::RaftLog as _;
use crate::progress::{Peer, ProgressState};
use crate::raft::{Leadership, Raft, State};
use crate::{Body, Message, Term};

impl Leadership {
    pub(crate) fn peer(&self, id: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    pub(crate) fn peer_mut(&mut self, id: NodeId) -> Option<&mut Peer> {
        self.peers.iter_mut().find(|peer| peer.id == id)
    }

    /// Returns the newest read round that `member` has confirmed. The leader itself, `node`,
    /// confirms every round.
    pub(crate) fn round_of(&self, node: NodeId, member: NodeId) -> u64 {
        if member == node {
            return self.reads.newest().0;
        }
        self.peer(member).map_or(0, |peer| peer.round.0)
    }
}

impl Raft {
    pub(crate) fn peer_mut(&mut self, id: NodeId) -> Option<&mut Peer> {
        if let State::Leader(leading) = &mut self.state {
            leading.peer_mut(id)
        } else {
            None
        }
    }

    /// Appends a proposed entry. The leader replicates the entry in parallel with its own disk
    /// write (thesis, section 10.2.1).
    pub(crate) fn on_propose(&mut self, mut entry: Entry, effects: &mut Effects<Message>) {
        let proposal = entry.proposal;
        // Reject proposals during a leadership transfer, or the target might never catch up
        // (thesis, section 3.10).
        let accepts_proposals =
            matches!(self.state, State::Leader(_)) && !self.transfer.is_in_progress();
        let outcome = if !accepts_proposals {
            Outcome::Refused(Refusal::NotLeader)
        } else if entry.kind == EntryKind::Membership {
            Outcome::Refused(Refusal::Invalid(
                "a membership is changed by asking for the change",
            ))
        } else {
            entry.generation = self.generation();
            entry.index = self.log.last().next();
            if let State::Leader(leading) = &mut self.state {
                leading
                    .heartbeats
                    .record_append(entry.index, self.timers.now);
            }
            self.log.append(self.timers.now, entry, effects);
            Outcome::Accepted(self.generation())
        };
        effects.proposals.push((proposal, outcome));
    }

    /// Sends each peer the entries that its window allows, and a read round if needed. Called at
    /// the end of every step. While a window is full, entries accumulate for the next frame.
    pub(crate) fn send_pending(&mut self, effects: &mut Effects<Message>) {
        self.send_entries(effects);
        if matches!(&self.state, State::Leader(leading) if leading.reads.is_round_due()) {
            self.send_heartbeats(effects);
        }
    }

    /// Sends an append to each peer whose flow control allows it, or requests a snapshot for the
    /// peer.
    fn send_entries(&mut self, effects: &mut Effects<Message>) {
        let Self {
            term,
            log,
            commit,
            limits,
            state: State::Leader(leading),
            ..
        } = self
        else {
            return;
        };
        let round = leading.reads.newest();
        for peer in &mut leading.peers {
            if !peer.may_send(log.last(), limits) {
                continue;
            }
            let Some(message) = append_message(*term, log, *commit, peer, round) else {
                peer.state = ProgressState::Snapshot;
                effects.snapshots_needed.push(peer.id);
                continue;
            };
            if peer.next <= log.last() {
                let bytes_max = limits.frame_bytes_max;
                let range = EntryRange {
                    first: peer.next,
                    last: log.last(),
                    bytes_max,
                };
                effects.send_entries(peer.id, message, range);
                peer.is_send_pending = true;
            } else {
                effects.send(peer.id, After::Now, message);
                peer.state = ProgressState::Probe { waiting: true };
            }
            peer.commit_sent = *commit;
        }
    }

    /// Sends the commit index to the peers that did not receive it with an append.
    pub(crate) fn send_commit(&mut self, effects: &mut Effects<Message>) {
        let Self {
            term,
            log,
            commit,
            state: State::Leader(leading),
            ..
        } = self
        else {
            return;
        };
        for peer in &mut leading.peers {
            if let Some((commit, commit_generation)) = unsent_commit(log, *commit, peer) {
                peer.commit_sent = commit;
                let body = Body::Commit {
                    commit,
                    commit_generation,
                };
                effects.send(peer.id, After::Now, Message { term: *term, body });
            }
        }
    }

    /// Records that the node has sent the requested entries to a peer.
    pub(crate) fn on_sent(&mut self, sent: &Sent) {
        if let Some(peer) = self.peer_mut(sent.to)
            && peer.is_send_pending
        {
            peer.is_send_pending = false;
            assert_eq!(
                sent.first, peer.next,
                "the sent entries begin at the requested index"
            );
            peer.record_sent(sent.last, sent.bytes);
        }
    }

    /// Handles entries that the node has read from disk for the peer `to`. The end of this step
    /// requests them again.
    pub(crate) fn on_loaded(&mut self, to: NodeId) {
        if let Some(peer) = self.peer_mut(to) {
            peer.is_send_pending = false;
        }
    }

    /// Switches an unreachable peer to probing, because frames in flight may be lost. The leader
    /// sends no entries until the peer responds to a heartbeat.
    pub(crate) fn on_unreachable(&mut self, id: NodeId) {
        if let Some(peer) = self.peer_mut(id)
            && !matches!(peer.state, ProgressState::Snapshot)
        {
            // Keep the current probe position, because an earlier position may be compacted.
            let next = if matches!(peer.state, ProgressState::Probe { .. }) {
                peer.next
            } else {
                peer.matched.next()
            };
            peer.become_probe(next, true);
        }
    }

    /// Handles a new connection: a leader contacts the peer immediately, and a voter without a
    /// leader schedules an early election.
    pub(crate) fn on_connected(&mut self, id: NodeId, effects: &mut Effects<Message>) {
        self.schedule_early_election();
        let compacted = self.log.compacted();
        if let Some(peer) = self.peer_mut(id)
            && let ProgressState::Probe { waiting } = &mut peer.state
        {
            // A host connects even if it runs no replica of this group. So a snapshot, unlike a
            // probe, waits for the response to the heartbeat.
            *waiting = peer.next <= compacted;
            peer.stalled = *waiting;
        }
        let Self {
            term,
            log,
            commit,
            state: State::Leader(leading),
            ..
        } = self
        else {
            return;
        };
        let round = leading.reads.newest();
        if let Some(peer) = leading.peer(id) {
            effects.send(
                id,
                After::Now,
                heartbeat_message(*term, log, *commit, peer, round),
            );
        }
    }

    /// Checks the term of a peer's response, and records the contact and the echoed read round.
    /// Returns `false` if the caller must ignore the response.
    pub(crate) fn accept_response(
        &mut self,
        from: NodeId,
        term: Term,
        round: ReadRound,
        effects: &mut Effects<Message>,
    ) -> bool {
        // A response from a non-member is unsolicited, and must not depose the leader.
        if term > self.term && self.membership.contains(from) {
            self.learn_term(term, effects);
        }
        let now = self.timers.now;
        let current = self.term;
        let State::Leader(leading) = &mut self.state else {
            return false;
        };
        let newest = leading.reads.newest();
        let mut is_of_this_term = term == current;
        is_of_this_term |= mutated("raft/ack-of-another-term");
        if !is_of_this_term {
            return false;
        }
        let Some(peer) = leading.peer_mut(from) else {
            return false;
        };
        peer.contact = UnhashedTime(now);
        peer.last_response = UnhashedTime(now);
        if round > peer.round {
            peer.round = round.min(newest);
            self.complete_reads(effects);
        }
        true
    }

    /// Handles a peer's acknowledgement that it has durably stored the log up to `matched`.
    pub(crate) fn on_accepted(
        &mut self,
        from: NodeId,
        matched: Index,
        effects: &mut Effects<Message>,
    ) {
        let last = self.log.last();
        let compacted = self.log.compacted();
        if matched > last {
            return; // a correct peer never sends this acknowledgement
        }
        if let Some(peer) = self.peer_mut(from) {
            peer.record_accepted(matched, compacted);
            // An acknowledgement of committed entries cannot advance the commit index.
            if matched > self.commit {
                self.advance_leader_commit(effects);
            }
        }
    }

    /// Handles a peer's rejection of the append at `prev`, and probes further back.
    ///
    /// The hint skips a whole conflicting term at a time. After `hint`, the peer has no entry with
    /// a term at or below the term of `prev`. After the new probe position, this log has no entry
    /// with a term at or below `hint_term`. The logs therefore cannot match in between (thesis, end
    /// of section 3.5).
    pub(crate) fn on_rejected(&mut self, from: NodeId, prev: Index, hint: Index, hint_term: Term) {
        let (found, _) = self.log.find_conflict_hint(hint, hint_term);
        let Some(peer) = self.peer_mut(from) else {
            return;
        };
        // A delayed rejection of an earlier append must not move the probe.
        let is_current = match peer.state {
            ProgressState::Probe { .. } => prev == peer.next.prev(),
            ProgressState::Replicate(_) => prev > peer.matched,
            ProgressState::Snapshot => false,
        };
        if is_current {
            peer.become_probe(found.next().min(prev), false);
        }
    }

    /// Handles a heartbeat response, which proves that the peer is reachable. If the entries in
    /// flight were not acknowledged since the last heartbeat, sends a single probe, which queues
    /// behind those entries.
    pub(crate) fn on_heartbeat_response(
        &mut self,
        from: NodeId,
        priority: u8,
        effects: &mut Effects<Message>,
    ) {
        let Self {
            term,
            log,
            commit,
            state: State::Leader(leading),
            ..
        } = self
        else {
            return;
        };
        let round = leading.reads.newest();
        let Some(peer) = leading.peer_mut(from) else {
            return;
        };
        peer.priority = priority;
        if !std::mem::take(&mut peer.stalled) {
            return;
        }
        match &mut peer.state {
            ProgressState::Probe { waiting } => *waiting = false,
            ProgressState::Replicate(_) => match append_message(*term, log, *commit, peer, round) {
                Some(message) => effects.send(from, After::Now, message),
                None => peer.become_probe(peer.matched.next(), false),
            },
            ProgressState::Snapshot => {}
        }
    }

    /// Sends the periodic heartbeats, or steps down. The leader steps down if no quorum has
    /// responded within an election timeout (check-quorum; thesis, section 6.2), or if its own disk
    /// is stalled, which would stop all commits (hashicorp/raft#503).
    pub(crate) fn on_heartbeat_due(&mut self, effects: &mut Effects<Message>) {
        let mut has_quorum = self.has_quorum_contact();
        has_quorum |= mutated("raft/leader-without-a-quorum");
        if !has_quorum || self.log.is_disk_hung(self.timers.now, &self.timers.timing) {
            self.step_down(effects);
            return;
        }
        self.drop_removed_peers();
        self.retry_or_start_transfer();
        let max_age = self.timers.timing.election_timeout_min;
        let now = self.timers.now;
        let leases = self.options.lease_drift_ppm_max.is_some();
        if let State::Leader(leading) = &mut self.state {
            if leases {
                leading.reads.begin_round(now, max_age);
            }
            leading.heartbeats.restart(now, &self.timers.timing);
            for peer in &mut leading.peers {
                peer.stalled = peer.has_append_in_flight();
            }
        }
        self.send_heartbeats(effects);
    }

    /// Postpones the periodic heartbeats after an acknowledgement from every peer, unless
    /// [`on_heartbeat_due`](Self::on_heartbeat_due) has more to do than to keep contact: it renews
    /// the lease, detects a stalled disk, drops removed peers, and starts a transfer by priority.
    pub(crate) fn postpone_heartbeats(&mut self) {
        let Self {
            log,
            options,
            timers,
            state: State::Leader(leading),
            ..
        } = self
        else {
            return;
        };
        leading.heartbeats.postpone_if(&timers.timing, |index| {
            let needs_no_heartbeat = |peer: &Peer| {
                peer.matched >= index
                    && peer.removed_at.is_none()
                    && peer.priority <= options.priority
            };
            leading.peers.iter().all(needs_no_heartbeat)
                && options.lease_drift_ppm_max.is_none()
                && !log.is_disk_hung(timers.now, &timers.timing)
        });
    }

    fn send_heartbeats(&mut self, effects: &mut Effects<Message>) {
        let Self {
            term,
            log,
            commit,
            state: State::Leader(leading),
            ..
        } = self
        else {
            return;
        };
        let round = leading.reads.newest();
        leading.reads.was_asked(round);
        for peer in &mut leading.peers {
            effects.send(
                peer.id,
                After::Now,
                heartbeat_message(*term, log, *commit, peer, round),
            );
            peer.commit_sent = peer.matched.min(*commit);
        }
    }

    /// Returns whether this member is the leader and has had contact with a quorum within the
    /// minimum election timeout.
    pub(crate) fn has_quorum_contact(&mut self) -> bool {
        let Self {
            node,
            timers,
            membership,
            state: State::Leader(leading),
            scratch,
            ..
        } = self
        else {
            return false;
        };
        // `scratch` holds plain numbers, so the times are compared in nanoseconds.
        let contact_nanos = |member| {
            let Time(nanos) = if member == *node {
                timers.now
            } else {
                leading
                    .peer(member)
                    .map_or(Time::ZERO, |peer| peer.contact.0.max(peer.transmission.0))
            };
            nanos
        };
        let reached = membership.quorum_reached(scratch, contact_nanos);
        reached.is_some_and(|nanos| !timers.is_long_ago(Time(nanos)))
    }

    /// Returns whether the followers have uncommitted entries that need only the leader's own write
    /// to reach a quorum. That is rare, because the leader's write usually completes first.
    pub(crate) fn may_commit_more(&self) -> bool {
        let Self {
            node,
            commit,
            membership,
            state: State::Leader(leading),
            ..
        } = self
        else {
            return false;
        };
        if membership.voters().len() > 1 && leading.peers.iter().all(|peer| peer.matched <= *commit)
        {
            return false; // the common case
        }
        let has_more = |member| {
            leading
                .peer(member)
                .is_some_and(|peer| peer.matched > *commit)
        };
        membership.quorum_holds(|member| member == *node || has_more(member))
    }

    /// Applies the commit rule: commits the highest entry of the current term that a quorum has
    /// stored durably, and all earlier entries.
    ///
    /// Entries of earlier terms are never committed by counting replicas (thesis, section 3.6.2 and
    /// figure 3.7). The leader counts itself only up to its own durable index.
    pub(crate) fn advance_leader_commit(&mut self, effects: &mut Effects<Message>) {
        let Self {
            node,
            log,
            membership,
            state: State::Leader(leading),
            scratch,
            ..
        } = self
        else {
            return;
        };
        let durable_index = |member| {
            if member == *node {
                if mutated("raft/own-disk-taken-for-granted") {
                    return log.last().0;
                }
                return log.durable().0;
            }
            leading.peer(member).map_or(0, |peer| peer.matched.0)
        };
        let Some(quorum_index) = membership.quorum_reached(scratch, durable_index).map(Index)
        else {
            return;
        };
        let mut is_of_this_term = quorum_index >= leading.start;
        is_of_this_term |= mutated("raft/commit-of-an-earlier-term");
        if is_of_this_term {
            self.commit_upto(quorum_index, effects);
            self.complete_reads(effects);
        }
    }
}

/// Returns the next append for `peer`, without its entries. Returns `None` if the entry before
/// `peer.next` is compacted.
fn append_message(
    term: Term,
    log: &TrackedLog,
    commit: Index,
    peer: &Peer,
    round: ReadRound,
) -> Option<Message> {
    let prev = peer.next.prev();
    let prev_generation = log.generation_at(prev)?;
    Some(Message {
        term,
        body: Body::Append {
            prev,
            prev_generation,
            commit,
            round,
        },
    })
}

/// Returns the commit index capped at the peer's match index, with the generation of that entry.
fn commit_known_to(log: &TrackedLog, commit: Index, peer: &Peer) -> (Index, Generation) {
    let commit = commit.min(peer.matched);
    match log.generation_at(commit) {
        Some(generation) => (commit, generation),
        None => (Index::ZERO, Generation::ZERO), // the entry is compacted
    }
}

/// Returns the heartbeat for `peer`, which also asks the peer to confirm the read round `round`.
pub(crate) fn heartbeat_message(
    term: Term,
    log: &TrackedLog,
    commit: Index,
    peer: &Peer,
    round: ReadRound,
) -> Message {
    let (commit, commit_generation) = commit_known_to(log, commit, peer);
    Message {
        term,
        body: Body::Heartbeat {
            commit,
            commit_generation,
            round,
        },
    }
}

/// Returns the commit index to send to `peer`, unless the peer already has it or a pending append
/// will carry it.
pub(crate) fn unsent_commit(
    log: &TrackedLog,
    commit: Index,
    peer: &Peer,
) -> Option<(Index, Generation)> {
    if commit <= peer.commit_sent || peer.is_send_pending {
        return None;
    }
    let (commit, generation) = commit_known_to(log, commit, peer);
    if commit > peer.commit_sent {
        Some((commit, generation))
    } else {
        None
    }
}
