//! [`Peer`]: the leader's replication progress and flow control for another member.

use consensus_api::{
    FlowLimits, Index, NodeId, PeerProgress, ReadRound, StoreId, Time, UnhashedTime, Window,
};

/// The leader's replication progress for another member, like `Progress` in etcd. The [`ProgressState`] changes as follows:
///
/// ```text
///            accepted                         next entry compacted
///   Probe ──────────────► Replicate   Probe, Replicate ──────────► Snapshot
///     ▲                      │                                        │
///     └──────────────────────┘                                        │
///      rejected, unreachable          Probe ◄─────────────────────────┘ sent, failed
/// ```
#[derive(Clone, Hash, Debug)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    /// The store that this progress refers to, if known.
    pub(crate) store: Option<StoreId>,
    /// The match index: the peer has durably stored the leader's log up to this index.
    pub(crate) matched: Index,
    /// The index of the next entry to send.
    pub(crate) next: Index,
    pub(crate) flow: Flow,
    /// Whether the engine has asked the node to send entries, and still awaits `Event::Sent` or `Event::Loaded`. Prevents a second request.
    pub(crate) filling: bool,
    /// Whether an acknowledgement was outstanding at the last heartbeat and has not arrived since.
    pub(crate) stalled: bool,
    /// The commit index last sent.
    pub(crate) commit_sent: Index,
    /// The newest read round that the peer has echoed.
    pub(crate) round: ReadRound,
    /// The newest read round that was sent to the peer.
    pub(crate) asked: ReadRound,
    /// The time of the peer's last message or host heartbeat.
    pub(crate) contact: UnhashedTime,
    /// The time of the peer's last message.
    pub(crate) answered: UnhashedTime,
    /// The leadership priority that the peer reported.
    pub(crate) priority: u8,
    /// The time at which the peer was removed from the membership. The peer receives messages until it learns of its removal.
    pub(crate) leaving: Option<UnhashedTime>,
}

/// The replication mode of a peer.
#[derive(Clone, Hash, Debug)]
pub(crate) enum Flow {
    /// The match index is unknown. The leader sends 1 append at a time until the peer accepts an append.
    Probe {
        /// Whether a probe is in flight.
        waiting: bool,
    },
    /// The leader pipelines appends, as far as the window allows.
    Stream(Window),
    /// The peer lacks compacted entries, and waits for a snapshot.
    Snapshot,
}

impl Peer {
    /// Creates the progress of a peer whose log is unknown. Probing starts at `next`.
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

    /// Returns whether this progress refers to a known store other than `store`.
    pub(crate) fn has_another_disk(&self, store: Option<StoreId>) -> bool {
        self.store.is_some() && self.store != store
    }

    /// Returns whether the leader, whose log ends at `last`, may now send entries or a probe.
    pub(crate) fn may_send(&self, last: Index, limits: &FlowLimits) -> bool {
        !self.filling
            && match &self.flow {
                Flow::Probe { waiting } => !waiting,
                Flow::Stream(window) => self.next <= last && !window.is_full(limits),
                Flow::Snapshot => false,
            }
    }

    /// Records that the entries up to `last` were sent.
    pub(crate) fn sent(&mut self, last: Index, bytes: usize) {
        match &mut self.flow {
            // `next` advances only when the probe is accepted, so that the entries of a rejected probe are sent again.
            Flow::Probe { waiting } => *waiting = true,
            Flow::Stream(window) => {
                window.push(self.next, last, bytes);
                self.next = last.next();
            }
            Flow::Snapshot => {}
        }
    }

    /// Records an acknowledgement up to `matched`. Acknowledgements are cumulative, so earlier acknowledgements may have been lost.
    pub(crate) fn accepted(&mut self, matched: Index, compacted: Index) {
        if matched > self.matched {
            self.matched = matched;
            self.stalled = false;
        }
        self.next = self.next.max(self.matched.next());
        match &mut self.flow {
            Flow::Probe { .. } => self.stream(),
            Flow::Stream(window) => window.free_upto(matched),
            // The peer caught up in another way, for example from a snapshot that was reported as failed but arrived.
            Flow::Snapshot if self.matched >= compacted => self.stream(),
            Flow::Snapshot => {}
        }
    }

    /// Switches to probing at `next`. Frames in flight count as lost.
    pub(crate) fn probe(&mut self, next: Index, waiting: bool) {
        self.next = next.max(self.matched.next());
        self.flow = Flow::Probe { waiting };
        self.stalled = false;
    }

    fn stream(&mut self) {
        self.next = self.matched.next();
        self.flow = Flow::Stream(Window::default());
    }

    /// Returns whether an append is in flight.
    pub(crate) fn expects_answer(&self) -> bool {
        match &self.flow {
            Flow::Probe { waiting } => *waiting,
            Flow::Stream(window) => !window.is_empty(),
            Flow::Snapshot => false,
        }
    }

    /// Returns the window of frames in flight, or `None` unless the state is `Replicate`.
    pub(crate) fn window(&self) -> Option<&Window> {
        if let Flow::Stream(window) = &self.flow { Some(window) } else { None }
    }

    /// Converts the progress to the type that [`Engine::progress`](consensus_api::Engine::progress) reports.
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
