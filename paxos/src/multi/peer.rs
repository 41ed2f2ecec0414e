//! [`Peer`]: what a leader knows of one other member, and what is on its way there.

use std::time::Duration;

use consensus_api::mutation::mutated;
use consensus_api::{
    FlowLimits, Generation, Index, NodeId, PeerProgress, ReadRound, StoreId, Time, TrackedLog, UnhashedTime,
    Window,
};

use super::slots::Slots;
use crate::log::Ballots as _;

/// What a leader knows of one other member.
#[derive(Clone, Hash, Debug)]
pub(super) struct Peer {
    pub(super) id: NodeId,
    /// The disk whose log is described here, if it is known.
    pub(super) store: Option<StoreId>,
    /// The slots above the chosen prefix in which it has accepted what this ballot proposes, durably.
    pub(super) acked: Slots,
    /// The next slot to send.
    pub(super) next: Index,
    /// Proposals were requested for it, and it is not yet known whether they were sent.
    pub(super) filling: bool,
    /// What is on its way.
    pub(super) window: Window,
    /// Entries were on their way when the last heartbeat was sent, and nothing has been acknowledged since.
    stalled: bool,
    /// It is unreachable: no entries are sent until it answers.
    paused: bool,
    /// Everything up to here is chosen, as far as it knows.
    pub(super) commit: Index,
    /// Whether it lacks what was chosen before this ballot.
    pub(super) past: Past,
    /// The chosen prefix last sent.
    pub(super) commit_sent: Index,
    /// The newest read it has confirmed the leadership for.
    pub(super) round: ReadRound,
    /// Everything up to here is chosen, according to its disk.
    pub(super) remembered: Index,
    /// When its last message came, or the last pulse of its host.
    pub(super) contact: UnhashedTime,
    /// When its last message came.
    pub(super) answered: UnhashedTime,
    /// Set if it was removed: since when, and the chosen prefix with which it knows that.
    pub(super) leaving: Option<(UnhashedTime, Index)>,
}

/// Whether a member has the entries that were chosen before the leader's ballot.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Past {
    Unknown,
    /// It has reported its chosen prefix.
    Reported,
    /// It lacked some, which were sent.
    Sent,
}

impl Peer {
    /// A peer of a new leader, which proposes from `next` on.
    pub(super) fn new((id, store): (NodeId, Option<StoreId>), next: Index, now: Time) -> Self {
        Self {
            id,
            store,
            acked: Slots::default(),
            next,
            filling: false,
            window: Window::default(),
            stalled: false,
            paused: false,
            commit: Index::ZERO,
            past: Past::Unknown,
            commit_sent: Index::ZERO,
            round: ReadRound::default(),
            remembered: Index::ZERO,
            contact: UnhashedTime(now),
            answered: UnhashedTime(now),
            leaving: None,
        }
    }

    /// Whether it has another disk than the one described here.
    pub(super) fn has_another_disk(&self, store: Option<StoreId>) -> bool {
        self.store.is_some() && self.store != store
    }

    /// Whether more may be on its way.
    pub(super) fn may_send(&self, limits: &FlowLimits) -> bool {
        !self.paused && !self.window.is_full(limits)
    }

    /// The next entries of this ballot to send to it. Slots that it knows to be chosen are left out: it may have
    /// compacted them, and would never acknowledge them.
    pub(super) fn due(&self, log: &TrackedLog, ballot: Generation) -> Option<(Index, Index)> {
        log.of_ballot(self.next.max(self.commit.next()).max(log.compacted().next()), ballot)
    }

    /// Whether it does not know this chosen prefix, and no proposals are about to carry it.
    pub(super) fn lacks_news(&self, commit: Index) -> bool {
        self.commit_sent < commit && !self.filling
    }

    /// Whether proposals up to `last` have yet to be requested for it.
    pub(super) fn lacks_proposals(&self, last: Index) -> bool {
        self.next <= last && !self.filling
    }

    /// Entries were sent.
    pub(super) fn sent(&mut self, first: Index, last: Index, bytes: usize) {
        self.window.push(first, last, bytes);
        self.next = last.next();
    }

    /// It accepted these slots. Only those above the chosen prefix still count.
    pub(super) fn accepted(&mut self, mut first: Index, last: Index, commit: Index) {
        if mutated("paxos/ack-over-a-gap") {
            first = commit.next();
        }
        self.acked.insert(first.max(commit.next()), last);
        self.stalled = false;
        let open = self.commit.next();
        self.window.free_where(|frame| frame.first.max(open) >= first && frame.last <= last);
    }

    /// It knows that everything up to `commit` is chosen: these slots need no acknowledgement.
    pub(super) fn knows(&mut self, commit: Index) {
        if self.past == Past::Unknown {
            self.past = Past::Reported;
        }
        if commit > self.commit {
            self.commit = commit;
            self.next = self.next.max(commit.next());
            self.window.free_where(|frame| frame.last <= commit);
        }
    }

    /// The first slot that it does not know to be chosen, as long as entries from before this ballot were not sent.
    pub(super) fn past_from(&self) -> Option<Index> {
        (self.past == Past::Reported).then_some(self.commit.next())
    }

    /// A heartbeat is sent: entries on their way should be acknowledged before the next.
    pub(super) fn expect_answer(&mut self) {
        self.stalled = !self.window.is_empty();
    }

    /// It answered a heartbeat, so messages reach it: entries that were not acknowledged since the one before are lost.
    pub(super) fn heard(&mut self) {
        self.paused = false;
        if self.stalled {
            self.rewind();
        }
    }

    /// It is unreachable; entries on their way count as lost.
    pub(super) fn lost(&mut self) {
        self.paused = true;
        self.rewind();
    }

    fn rewind(&mut self) {
        self.next = self.window.lose_all().map_or(self.next, |first| first.min(self.next));
        self.stalled = false;
    }

    /// Whether it was removed, and knows that or had the time to learn of it.
    pub(super) fn is_gone(&self, now: Time, patience: Duration) -> bool {
        self.leaving.is_some_and(|(since, news)| self.commit >= news || now.since(since.0) >= patience)
    }

    /// Whether it holds all that this ballot has proposed below `next`, and is reachable.
    pub(super) fn has_all(&self, next: Index) -> bool {
        !self.paused && self.window.is_empty() && self.next >= next
    }

    /// The last entry up to which its log is known to match this leader's.
    pub(super) fn matched(&self, commit: Index) -> Index {
        self.commit.max(self.acked.reach(self.commit.min(commit)))
    }

    /// The same in the form that all engines report.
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
