//! [`Peer`]: what a leader knows of one other member, and how it may send to it.

use consensus_api::{
    FlowLimits, Index, NodeId, PeerProgress, ReadRound, StoreId, Time, UnhashedTime, Window,
};

/// What a leader knows of one other member.
///
/// ```text
///            accepted                      next entry compacted
///   Probe ──────────────► Stream      Probe, Stream ──────────► Snapshot
///     ▲                      │                                     │
///     └──────────────────────┘                                     │
///      rejected, unreachable          Probe ◄──────────────────────┘ sent, failed
/// ```
#[derive(Clone, Hash, Debug)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    /// The disk whose log is described here, if it is known.
    pub(crate) store: Option<StoreId>,
    /// Its log agrees up to here, durably.
    pub(crate) matched: Index,
    /// The next entry to send.
    pub(crate) next: Index,
    pub(crate) flow: Flow,
    /// Entries were requested from the log, and it is not yet known whether they were sent. At most one such request at a time.
    pub(crate) filling: bool,
    /// An answer was expected when the last heartbeat left, and has not come since.
    pub(crate) stalled: bool,
    /// The commit index last sent.
    pub(crate) commit_sent: Index,
    /// The newest read it has confirmed the leadership for.
    pub(crate) round: ReadRound,
    /// The newest read it was asked to confirm.
    pub(crate) asked: ReadRound,
    /// When its last message came, or the last pulse of its host.
    pub(crate) contact: UnhashedTime,
    /// When its last message came.
    pub(crate) answered: UnhashedTime,
    /// Its priority, as it reports.
    pub(crate) priority: u8,
    /// Since when it is removed; it gets messages until it knows.
    pub(crate) leaving: Option<UnhashedTime>,
}

/// How a leader may send to a peer.
#[derive(Clone, Hash, Debug)]
pub(crate) enum Flow {
    /// It is not known where the logs agree: one message at a time, until one is accepted.
    Probe {
        /// A message is on its way.
        waiting: bool,
    },
    /// Entries are sent ahead of their acknowledgement, as far as the window allows.
    Stream(Window),
    /// The log no longer holds what the peer lacks: it waits for a snapshot.
    Snapshot,
}

impl Peer {
    /// A peer of a new leader, whose log ends before `next`.
    pub(crate) fn new((id, store): (NodeId, Option<StoreId>), next: Index, now: Time) -> Self {
        Self {
            id,
            store,
            matched: Index::ZERO,
            next,
            flow: Flow::Probe { waiting: false },
            filling: false,
            stalled: false,
            commit_sent: Index::ZERO,
            round: ReadRound::default(),
            asked: ReadRound::default(),
            contact: UnhashedTime(now),
            answered: UnhashedTime(now),
            priority: 0,
            leaving: None,
        }
    }

    /// Whether it has another disk than the one described here.
    pub(crate) fn has_another_disk(&self, store: Option<StoreId>) -> bool {
        self.store.is_some() && self.store != store
    }

    /// Whether something may be sent: entries up to `last`, or in their absence a probe.
    pub(crate) fn may_send(&self, last: Index, limits: &FlowLimits) -> bool {
        !self.filling
            && match &self.flow {
                Flow::Probe { waiting } => !waiting,
                Flow::Stream(window) => self.next <= last && !window.is_full(limits),
                Flow::Snapshot => false,
            }
    }

    /// Entries up to `last` were sent.
    pub(crate) fn sent(&mut self, last: Index, bytes: usize) {
        match &mut self.flow {
            // A probe's entries are sent again if it is rejected: `next` moves when it is accepted.
            Flow::Probe { waiting } => *waiting = true,
            Flow::Stream(window) => {
                window.push(self.next, last, bytes);
                self.next = last.next();
            }
            Flow::Snapshot => {}
        }
    }

    /// The peer's log agrees up to `matched`. Acknowledgements are cumulative: one makes up for all lost before it.
    pub(crate) fn accepted(&mut self, matched: Index, compacted: Index) {
        if matched > self.matched {
            self.matched = matched;
            self.stalled = false;
        }
        self.next = self.next.max(self.matched.next());
        match &mut self.flow {
            Flow::Probe { .. } => self.stream(),
            Flow::Stream(window) => window.free_upto(matched),
            // It got what it lacked in another way, such as by a snapshot that arrived although it was thought lost.
            Flow::Snapshot if self.matched >= compacted => self.stream(),
            Flow::Snapshot => {}
        }
    }

    /// Goes back to probing, from `next`. What is on its way counts as lost.
    pub(crate) fn probe(&mut self, next: Index, waiting: bool) {
        self.next = next.max(self.matched.next());
        self.flow = Flow::Probe { waiting };
        self.stalled = false;
    }

    fn stream(&mut self) {
        self.next = self.matched.next();
        self.flow = Flow::Stream(Window::default());
    }

    /// Whether something is on its way that will be answered.
    pub(crate) fn expects_answer(&self) -> bool {
        match &self.flow {
            Flow::Probe { waiting } => *waiting,
            Flow::Stream(window) => !window.is_empty(),
            Flow::Snapshot => false,
        }
    }

    /// The frames on their way.
    pub(crate) fn window(&self) -> Option<&Window> {
        if let Flow::Stream(window) = &self.flow { Some(window) } else { None }
    }

    /// The same in the form that all engines report.
    pub(crate) fn report(&self) -> PeerProgress {
        PeerProgress {
            peer: self.id,
            matched: self.matched,
            next: self.next,
            inflight_bytes: self.window().map_or(0, Window::bytes),
            needs_snapshot: matches!(self.flow, Flow::Snapshot),
        }
    }
}
