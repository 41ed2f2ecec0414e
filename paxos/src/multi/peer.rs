//! [`Peer`]: a leader's replication progress for one other member.

use std::time::Duration;

use quorate_consensus_api::{
    FlowLimits, Generation, Index, NodeId, PeerProgress, StoreId, Time, UnhashedTime,
};
use quorate_engine::{ReadRound, TrackedLog, Window};
use quorate_mutation::mutated;

use super::slots::Slots;
use crate::log::Ballots as _;

/// A leader's replication progress for one other member.
#[derive(Clone, Hash, Debug)]
pub(super) struct Peer {
    pub(super) id: NodeId,
    /// The id of the disk that this progress applies to, if known.
    pub(super) store: Option<StoreId>,
    /// The slots above the leader's commit index in which the peer has durably accepted this
    /// ballot's proposals.
    pub(super) acked: Slots,
    /// The next slot to send.
    pub(super) next: Index,
    /// True from the request for a range of proposals until the node reports whether it sent the
    /// range.
    pub(super) loading: bool,
    /// Flow control for the frames in flight.
    pub(super) window: Window,
    /// The first slot of the oldest frame in flight at the last heartbeat.
    oldest_at_heartbeat: Option<Index>,
    /// True if the oldest frame in flight was unacknowledged at the last two heartbeats.
    stalled: bool,
    /// True while the peer is unreachable. No entries are sent until the peer responds to a
    /// heartbeat.
    paused: bool,
    /// The peer's commit index.
    pub(super) commit: Index,
    /// Progress of the peer's catch-up on entries that were chosen before this ballot.
    pub(super) past: PastEntries,
    /// The commit index last sent to the peer.
    pub(super) commit_sent: Index,
    /// The newest read confirmation round that the peer has acknowledged.
    pub(super) round: ReadRound,
    /// The commit index that the peer has persisted.
    pub(super) durable_commit: Index,
    /// Arrival time of the peer's last message or of its last host heartbeat, whichever is later.
    pub(super) contact: UnhashedTime,
    /// The time at which arriving bytes last counted as contact, which only check-quorum uses.
    pub(super) transmission: UnhashedTime,
    /// Arrival time of the peer's last message.
    pub(super) last_response: UnhashedTime,
    /// How poor a leader the peer would be, as the node has reported it. Zero for no known reason.
    pub(super) impairment: u8,
    /// Set for a removed member, which stays a peer until it has learnt of its removal.
    pub(super) leaving: Option<Removal>,
}

/// The removal of a peer from the membership.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct Removal {
    /// The time of the removal.
    pub(super) at: UnhashedTime,
    /// The commit index at which the peer knows of its removal.
    pub(super) commit: Index,
}

/// Progress of a peer's catch-up on entries that were chosen before the leader's ballot.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum PastEntries {
    /// The peer has not reported its commit index yet.
    Unknown,
    /// The peer has reported its commit index.
    Reported,
    /// The peer lacked entries, and the leader has sent them.
    Sent,
}

impl Peer {
    /// Creates the progress of a peer whose replication starts at slot `next`.
    pub(super) fn new(id: NodeId, store: Option<StoreId>, next: Index, now: Time) -> Self {
        Self {
            id,
            store,
            acked: Slots::default(),
            next,
            loading: false,
            window: Window::default(),
            oldest_at_heartbeat: None,
            stalled: false,
            paused: false,
            commit: Index::ZERO,
            past: PastEntries::Unknown,
            commit_sent: Index::ZERO,
            round: ReadRound::default(),
            durable_commit: Index::ZERO,
            contact: UnhashedTime(now),
            transmission: UnhashedTime(now),
            last_response: UnhashedTime(now),
            impairment: 0,
            leaving: None,
        }
    }

    /// Returns true if this progress belongs to a known disk other than `store`.
    pub(super) fn has_another_disk(&self, store: Option<StoreId>) -> bool {
        self.store.is_some() && self.store != store
    }

    /// Records that a message from the peer has arrived at `now`.
    pub(super) fn record_response(&mut self, now: Time) {
        self.contact = UnhashedTime(now);
        self.last_response = UnhashedTime(now);
    }

    /// Returns true if the peer is reachable and flow control allows another frame.
    pub(super) fn may_send(&self, limits: &FlowLimits) -> bool {
        !self.paused && !self.window.is_full(limits)
    }

    /// Returns the next range of this ballot's entries to send. Slots up to the peer's commit index
    /// are skipped, because the peer may have compacted them and would never acknowledge them.
    pub(super) fn next_range(
        &self,
        log: &TrackedLog,
        ballot: Generation,
    ) -> Option<(Index, Index)> {
        log.range_at_ballot(
            self.next
                .max(self.commit.next())
                .max(log.compacted().next()),
            ballot,
        )
    }

    /// Returns true if `commit` has not been sent to the peer, and no pending proposals will carry
    /// it.
    pub(super) fn lacks_commit(&self, commit: Index) -> bool {
        self.commit_sent < commit && !self.loading
    }

    /// Returns true if proposals up to `last` still have to be requested from the log for this
    /// peer.
    pub(super) fn lacks_proposals(&self, last: Index) -> bool {
        self.next <= last && !self.loading
    }

    /// Records that the entries `first..=last` were sent.
    pub(super) fn record_sent(&mut self, first: Index, last: Index, bytes: usize) {
        self.window.push(first, last, bytes);
        self.next = last.next();
    }

    /// Records the peer's acceptance of `first..=last`. Only slots above the leader's `commit` are
    /// kept.
    pub(super) fn record_accepted(&mut self, mut first: Index, last: Index, commit: Index) {
        if mutated("paxos/ack-over-a-gap") {
            first = commit.next();
        }
        self.acked.insert(first.max(commit.next()), last);
        // The peer does not acknowledge the slots of a frame that it knows to be chosen.
        let freed_from = if first <= self.commit.next() {
            Index::ZERO
        } else {
            first
        };
        self.window.free_range(freed_from, last);
    }

    /// Records the peer's commit index. Slots up to that index need no acknowledgement.
    pub(super) fn update_commit(&mut self, commit: Index) {
        if self.past == PastEntries::Unknown {
            self.past = PastEntries::Reported;
        }
        if commit > self.commit {
            self.commit = commit;
            self.next = self.next.max(commit.next());
            self.window.free_upto(commit);
        }
    }

    /// Returns the slot after the peer's commit index, unless that index is unknown or catch-up
    /// entries were already sent.
    pub(super) fn past_from(&self) -> Option<Index> {
        match self.past {
            PastEntries::Reported => Some(self.commit.next()),
            PastEntries::Unknown | PastEntries::Sent => None,
        }
    }

    /// Records that a periodic heartbeat is being sent.
    pub(super) fn expect_response(&mut self) {
        let oldest = self.oldest_in_flight();
        self.stalled = oldest.is_some() && oldest == self.oldest_at_heartbeat;
        self.oldest_at_heartbeat = oldest;
    }

    fn oldest_in_flight(&self) -> Option<Index> {
        self.window.frames().next().map(|frame| frame.first)
    }

    /// Handles a heartbeat response. The peer is reachable, so a frame that is unacknowledged for a
    /// whole heartbeat interval counts as lost. A younger frame may wait for the peer's disk, or
    /// the response may belong to a read round that began before the frame was sent.
    pub(super) fn on_heartbeat_response(&mut self) {
        self.paused = false;
        if self.stalled && self.oldest_in_flight() == self.oldest_at_heartbeat {
            self.rewind();
        }
    }

    /// Pauses replication to an unreachable peer, and treats the entries in flight as lost.
    pub(super) fn on_unreachable(&mut self) {
        self.paused = true;
        self.rewind();
    }

    /// Treats all frames in flight as lost, so that their slots are sent again.
    fn rewind(&mut self) {
        if let Some(first_lost) = self.window.lose_all() {
            self.next = first_lost.min(self.next);
        }
        self.oldest_at_heartbeat = None;
        self.stalled = false;
    }

    /// Returns true if the peer was removed, and either knows that or has had `timeout` to learn
    /// it.
    pub(super) fn may_be_dropped(&self, now: Time, timeout: Duration) -> bool {
        let Some(removal) = self.leaving else {
            return false;
        };
        self.commit >= removal.commit || now.since(removal.at.0) >= timeout
    }

    /// Returns true if the peer is reachable and holds all of this ballot's proposals below `next`.
    pub(super) fn has_all(&self, next: Index) -> bool {
        !self.paused && self.window.is_empty() && self.next >= next
    }

    /// Returns true if the peer has acknowledged `slot`, and knows that all lower slots are chosen.
    /// A peer with a gap below `slot` needs heartbeats, at which it requests the missing entries.
    pub(super) fn is_complete_upto(&self, slot: Index) -> bool {
        let is_acknowledged =
            self.next > slot && self.oldest_in_flight().is_none_or(|first| first > slot);
        is_acknowledged && self.commit.next() >= slot
    }

    /// Returns the match index: the last slot up to which the peer's log is known to match the
    /// leader's log.
    pub(super) fn matched(&self, commit: Index) -> Index {
        self.commit
            .max(self.acked.contiguous_end(self.commit.min(commit)))
    }

    /// Converts this progress into the type that all engines report.
    pub(super) fn report(&self, commit: Index, compacted: Index) -> PeerProgress {
        PeerProgress {
            peer: self.id,
            matched: self.matched(commit),
            next: self.next,
            inflight_bytes: self.window.bytes(),
            needs_snapshot: self.commit < compacted && self.acked.is_empty(),
        }
    }
}
