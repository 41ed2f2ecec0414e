//! [`Peer`]: the leader's replication progress and flow control for another member.

use quorate_consensus_api::{FlowLimits, Index, NodeId, PeerProgress, StoreId, Time, UnhashedTime};
use quorate_engine::{ReadRound, Window};

/// The leader's replication progress for another member, like `Progress` in etcd. The
/// [`ProgressState`] changes as follows:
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
    pub(crate) state: ProgressState,
    /// Whether the engine has asked the node to send entries, and still awaits `Event::Sent` or
    /// `Event::Loaded`. Prevents a second request.
    pub(crate) is_send_pending: bool,
    /// Whether an acknowledgement was outstanding at the last heartbeat and has not arrived since.
    pub(crate) stalled: bool,
    /// The commit index last sent.
    pub(crate) commit_sent: Index,
    /// The newest read round that the peer has echoed.
    pub(crate) round: ReadRound,
    /// The time of the peer's last message or host heartbeat.
    pub(crate) contact: UnhashedTime,
    /// The time at which arriving bytes last counted as contact, which only check-quorum uses.
    pub(crate) transmission: UnhashedTime,
    /// The time of the peer's last message.
    pub(crate) last_response: UnhashedTime,
    /// The leadership priority that the peer reported.
    pub(crate) priority: u8,
    /// How poor a leader the peer would be, as the node has reported it. Zero for no known reason.
    pub(crate) impairment: u8,
    /// The time at which the peer was removed from the membership. The peer receives messages until
    /// it learns of its removal.
    pub(crate) removed_at: Option<UnhashedTime>,
}

/// The replication mode of a peer.
#[derive(Clone, Hash, Debug)]
pub(crate) enum ProgressState {
    /// The match index is unknown. The leader sends one append at a time until the peer accepts an
    /// append.
    Probe {
        /// Whether a probe is in flight.
        waiting: bool,
    },
    /// The leader pipelines appends, as far as the window allows.
    Replicate(Window),
    /// The peer lacks compacted entries, and waits for a snapshot.
    Snapshot,
}

impl Peer {
    /// Creates the progress of a peer whose log is unknown. Probing starts at `next`.
    pub(crate) fn new(id: NodeId, store: Option<StoreId>, next: Index, now: Time) -> Self {
        Self {
            id,
            store,
            matched: Index::ZERO,
            next,
            state: ProgressState::Probe { waiting: false },
            is_send_pending: false,
            stalled: false,
            commit_sent: Index::ZERO,
            round: ReadRound::default(),
            contact: UnhashedTime(now),
            transmission: UnhashedTime(now),
            last_response: UnhashedTime(now),
            priority: 0,
            impairment: 0,
            removed_at: None,
        }
    }

    /// Returns whether this progress refers to a known store other than `store`.
    pub(crate) fn has_other_store(&self, store: Option<StoreId>) -> bool {
        self.store.is_some() && self.store != store
    }

    /// Returns whether the leader, whose log ends at `last`, may now send entries or a probe.
    pub(crate) fn may_send(&self, last: Index, limits: &FlowLimits) -> bool {
        !self.is_send_pending
            && match &self.state {
                ProgressState::Probe { waiting } => !waiting,
                ProgressState::Replicate(window) => self.next <= last && !window.is_full(limits),
                ProgressState::Snapshot => false,
            }
    }

    /// Records that the entries up to `last` were sent.
    pub(crate) fn record_sent(&mut self, last: Index, bytes: usize) {
        match &mut self.state {
            // `next` advances only when the probe is accepted, so that the entries of a rejected
            // probe are sent again.
            ProgressState::Probe { waiting } => *waiting = true,
            ProgressState::Replicate(window) => {
                window.push(self.next, last, bytes);
                self.next = last.next();
            }
            ProgressState::Snapshot => {}
        }
    }

    /// Records an acknowledgement up to `matched`. Acknowledgements are cumulative, so earlier
    /// acknowledgements may have been lost.
    pub(crate) fn record_accepted(&mut self, matched: Index, compacted: Index) {
        if matched > self.matched {
            self.matched = matched;
            self.stalled = false;
        }
        self.next = self.next.max(self.matched.next());
        match &mut self.state {
            ProgressState::Probe { .. } => self.become_replicate(),
            ProgressState::Replicate(window) => window.free_upto(matched),
            // The peer caught up in another way, for example from a snapshot that was reported as
            // failed but arrived.
            ProgressState::Snapshot if self.matched >= compacted => self.become_replicate(),
            ProgressState::Snapshot => {}
        }
    }

    /// Switches to probing at `next`. Frames in flight count as lost. If `waiting`, no probe is
    /// sent until the peer responds or reconnects.
    pub(crate) fn become_probe(&mut self, next: Index, waiting: bool) {
        self.next = next.max(self.matched.next());
        self.state = ProgressState::Probe { waiting };
        self.stalled = false;
    }

    fn become_replicate(&mut self) {
        self.next = self.matched.next();
        self.state = ProgressState::Replicate(Window::default());
    }

    /// Returns whether an append is in flight.
    pub(crate) fn has_append_in_flight(&self) -> bool {
        match &self.state {
            ProgressState::Probe { waiting } => *waiting,
            ProgressState::Replicate(window) => !window.is_empty(),
            ProgressState::Snapshot => false,
        }
    }

    /// Returns the window of frames in flight, or `None` unless the state is `Replicate`.
    pub(crate) fn window(&self) -> Option<&Window> {
        if let ProgressState::Replicate(window) = &self.state {
            Some(window)
        } else {
            None
        }
    }

    /// Converts the progress to the type that [`Engine::progress`](quorate_consensus_api::Engine::progress)
    /// reports.
    pub(crate) fn report(&self) -> PeerProgress {
        PeerProgress {
            peer: self.id,
            matched: self.matched,
            next: self.next,
            inflight_bytes: self.window().map_or(0, Window::bytes),
            needs_snapshot: matches!(self.state, ProgressState::Snapshot),
        }
    }
}
