//! [`RollbackGuard`]: detects that a member runs on an older state of its disk, from what the other
//! members have seen.
//!
//! Votes, promises and acknowledgements assert a [`DurableState`]. Each node keeps the highest
//! state that it has seen of each peer's store, and stores those states beside its log. Each node
//! also knows its own [`History`].
//!
//! 1. A node sends its history before its first engine message on a connection. A leader
//!    acknowledges no entries, so it repeats its history while its log grows.
//! 2. If the history does not explain the state that the receiver has seen, the receiver *suspects*
//!    the node: it drops the node's engine messages, and sends the seen state. It also sends that
//!    state on every new connection.
//! 3. A node whose history explains that state responds with the history, which ends the suspicion.
//!    Any other node records the rollback in its log, and stops. It must not start again: once it
//!    has reached a later term, its history would explain the lost states.
//!
//! Only the owner of the disk decides, and only about a state that its store has asserted. So a
//! delayed or duplicated message costs a round trip at most, and never stops a node.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{
    DurableState, Engine, Index, LogTime, LostTail, Membership, Message, NodeId, Note, Role,
    StartError, StoreId, Time, Wire,
};

use crate::context::Context;
use crate::context::outputs::Action;
use crate::health::Problem;
use crate::log::LogState;
use crate::message::attachment::Attachment;
use crate::message::peer_message::NodeMessage;

/// A suspicion ends after this number of election timeouts, because the peer may have been replaced
/// by a release that cannot respond.
const SUSPICION_TIMEOUTS: u32 = 10;

/// This node's history, and the states that it has seen of its peers.
#[derive(Debug)]
pub(crate) struct RollbackGuard {
    /// This node's history. `None` if the engine reports no durable state, or the store has no ID.
    history: Option<History>,
    peers: BTreeMap<NodeId, ObservedPeer>,
    /// The peer that has proved that this node's disk was rolled back.
    witness: Option<NodeId>,
    /// Whether a seen state has risen since the states were last stored.
    has_unstored: bool,
    /// The earliest time at which the states are stored again.
    next_store: Time,
}

/// The states of a store that one incarnation of its node accounts for.
#[derive(Clone, Copy, Debug)]
struct History {
    /// The state at startup.
    recovered: DurableState,
    /// The lowest and the highest state above `recovered` that this incarnation has asserted. Both
    /// are zero until it asserts such a state.
    first: DurableState,
    last: DurableState,
    /// The highest state that the node may have lost with the tail of its log, or zero.
    lost: DurableState,
}

/// The rollback state for one peer.
#[derive(Clone, Copy, Default, Debug)]
struct ObservedPeer {
    /// The peer's store.
    store: StoreId,
    /// The highest state that `store` has asserted.
    seen: DurableState,
    /// The end of a suspicion. It is zero once the peer has explained `seen`, or has sent an engine
    /// message after that end.
    suspected_until: Time,
    /// Whether the peer has been sent this node's history on the current connection.
    has_history: bool,
    /// The durable commit index when the history was last sent, and the earliest time to repeat it.
    reported_commit: Index,
    report_at: Time,
}

impl ObservedPeer {
    /// Records that the peer has asserted `state`. Returns whether that raises the seen state.
    #[inline]
    fn see(&mut self, state: DurableState) -> bool {
        let is_higher = state > self.seen;
        self.seen = self.seen.max(state);
        is_higher
    }

    /// Returns the highest state that the peer may have lost with the tail of its log, and may
    /// receive again. That is zero for the leader that has counted those entries, because a match
    /// index never decreases.
    fn recoverable(&self, cx: &Context) -> DurableState {
        let status = cx.engine_status;
        if status.role == Role::Leader && status.generation.round == self.seen.generation.round {
            DurableState::default()
        } else {
            self.seen
        }
    }

    /// Sends the seen state to its owner `to`.
    fn send_seen(&self, to: NodeId, cx: &mut Context) {
        send_states(to, self.store, &[self.seen, self.recoverable(cx)], cx);
    }
}

impl History {
    /// Returns whether this incarnation has recovered or asserted `state`, or knows that it may
    /// have lost it. The witness accepts such a loss up to `recoverable`.
    fn explains(&self, state: DurableState, recoverable: DurableState) -> bool {
        state <= self.recovered
            || (self.first..=self.last).contains(&state)
            || state <= self.lost.min(recoverable)
    }

    /// Extends the history to include `state`.
    fn extend(&mut self, state: DurableState) {
        if state > self.recovered {
            self.first = if self.first > self.recovered {
                self.first.min(state)
            } else {
                state
            };
            self.last = self.last.max(state);
        }
    }
}

impl RollbackGuard {
    /// Returns a guard for the recovered `engine`. `restored` is the last index of the newest
    /// snapshot, which the log may not record yet.
    pub(crate) fn new(
        engine: &impl Engine,
        store: StoreId,
        restored: Index,
        lost_tail: Option<LostTail>,
    ) -> Self {
        let history = match engine.recovered_state() {
            Some(state) if store != StoreId::default() => Some(History {
                recovered: DurableState::new(state.generation, state.index.max(restored)),
                first: DurableState::default(),
                last: DurableState::default(),
                lost: lost_tail
                    .map_or_default(|tail| DurableState::new(state.generation, tail.last)),
            }),
            _ => None,
        };
        Self {
            history,
            peers: BTreeMap::default(),
            witness: None,
            has_unstored: false,
            next_store: Time::ZERO,
        }
    }

    /// Restores the states that an earlier incarnation has stored.
    pub(crate) fn restore(&mut self, mut states: Bytes) {
        let stored = Vec::<(NodeId, (StoreId, DurableState))>::take(&mut states);
        for (node, (store, seen)) in stored.unwrap_or_default() {
            let peer = ObservedPeer {
                store,
                seen,
                ..ObservedPeer::default()
            };
            self.peers.entry(node).or_insert(peer);
        }
    }

    /// Returns the time at which [`store`](Self::store) is due.
    #[inline]
    pub(crate) const fn store_at(&self) -> Time {
        if self.has_unstored {
            self.next_store
        } else {
            Time::MAX
        }
    }

    /// Passes the seen states to the storage, if any has risen.
    #[cold]
    pub(crate) fn store(&mut self, cx: &mut Context) {
        if !std::mem::take(&mut self.has_unstored) {
            return;
        }
        self.next_store = cx.now + cx.config.election_timeout_min;
        let peers = self.peers.iter();
        let states = peers.map(|(node, peer)| (*node, (peer.store, peer.seen)));
        let mut out = BytesMut::new();
        states.collect::<Vec<_>>().put(&mut out);
        // A storage keeps each group's note in memory, so avoid unused capacity.
        let note = Note::PeerStates(Bytes::copy_from_slice(&out));
        cx.actions.push(Action::KeepNote(note));
    }

    /// Schedules sending the history again, because frames to `peer` may have been lost.
    pub(crate) fn resend_history(&mut self, peer: NodeId) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.has_history = false;
        }
    }

    /// Handles a new connection to `peer`, which may have restarted.
    pub(crate) fn peer_connected(&mut self, peer: NodeId, cx: &mut Context) {
        self.resend_history(peer);
        if let Some(known) = self
            .peers
            .get(&peer)
            .filter(|known| known.seen != DurableState::default())
        {
            known.send_seen(peer, cx);
        }
    }

    /// Records the state that an outgoing engine message asserts. Sends the history first, if it is
    /// due.
    #[inline]
    pub(crate) fn record_assertion<E: Engine>(
        &mut self,
        to: NodeId,
        message: &E::Message,
        engine: &E,
        log: &LogState<E::Message>,
        cx: &mut Context,
    ) {
        let Some(history) = &mut self.history else {
            return;
        };
        if let Some(state) = message.asserts() {
            history.extend(state);
        }
        let proposes = matches!(cx.engine_status.role, Role::Leader | Role::Peer);
        let is_due = match self.peers.get(&to) {
            // A node that proposes acknowledges no entries, so it repeats its history.
            Some(peer) if peer.has_history => {
                proposes && cx.now >= peer.report_at && log.durable_commit() > peer.reported_commit
            }
            _ => true,
        };
        if is_due {
            self.send_history(to, engine, log, cx);
        }
    }

    /// Records the state that an incoming engine message asserts. Returns whether the engine may
    /// get the message.
    #[inline]
    pub(crate) fn record_asserted_state<E: Engine>(
        &mut self,
        from: NodeId,
        store: StoreId,
        message: &E::Message,
        engine: &E,
        cx: &mut Context,
    ) -> bool {
        let now = cx.now;
        let peer = self.peer_with_store(from, store, engine);
        if now < peer.suspected_until {
            peer.send_seen(from, cx);
            return false;
        }
        peer.suspected_until = Time::ZERO;
        self.has_unstored |= message.asserts().is_some_and(|state| peer.see(state));
        true
    }

    /// Handles the history that a member sends of its store.
    #[cold]
    pub(crate) fn history_received(
        &mut self,
        from: NodeId,
        store: StoreId,
        body: Attachment,
        engine: &impl Engine,
        cx: &mut Context,
    ) {
        let from_body = &mut body.into_bytes();
        let Some([recovered, first, last]) = decode_states(from_body) else {
            return cx.warn(format!("node {from} sent an invalid history of its disk"));
        };
        let suspected_until = cx.now + cx.config.election_timeout_max * SUSPICION_TIMEOUTS;
        let peer = self.peer_with_store(from, store, engine);
        let history = History {
            recovered,
            first,
            last,
            lost: DurableState::take(from_body).unwrap_or_default(),
        };
        if history.explains(peer.seen, peer.recoverable(cx)) {
            peer.suspected_until = Time::ZERO;
            self.has_unstored |= peer.see(last);
        } else {
            peer.suspected_until = suspected_until;
            peer.send_seen(from, cx);
        }
    }

    /// Handles the highest state that `peer` has seen of `store`. If this node's history does not
    /// explain that state, returns the cause with which the node must stop.
    #[cold]
    pub(crate) fn seen_state_received<E: Engine>(
        &mut self,
        peer: NodeId,
        store: StoreId,
        body: Attachment,
        engine: &E,
        log: &mut LogState<E::Message>,
        cx: &mut Context,
    ) -> Option<String> {
        // The peer may have seen an earlier disk of this node.
        if store != cx.identity.store {
            return None;
        }
        let history = self.history?;
        let from_body = &mut body.into_bytes();
        let Some([seen]) = decode_states(from_body) else {
            cx.warn(format!(
                "node {peer} sent an invalid state of this node's disk"
            ));
            return None;
        };
        if history.explains(seen, DurableState::take(from_body).unwrap_or_default()) {
            self.send_history(peer, engine, log, cx);
            return None;
        }
        // No vote or acknowledgement may be sent from now on.
        cx.frames.clear();
        log.writes.drop_held();
        self.witness = Some(peer);
        self.announce(engine, log, cx);
        Some(rollback_cause(
            cx.identity.node,
            history.recovered,
            peer,
            seen,
        ))
    }

    /// Returns whether a peer has proved that this node's disk was rolled back.
    pub(crate) const fn is_rolled_back(&self) -> bool {
        self.witness.is_some()
    }

    /// Sends the history to the peer that has proved the rollback, if any.
    pub(crate) fn announce<E: Engine>(
        &mut self,
        engine: &E,
        log: &LogState<E::Message>,
        cx: &mut Context,
    ) {
        if let Some(peer) = self.witness {
            self.send_history(peer, engine, log, cx);
        }
    }

    /// Returns whether the member `node` has not explained its seen state within an election timeout.
    pub(crate) fn is_peer_rolled_back(
        &self,
        node: NodeId,
        effective: &Membership,
        cx: &Context,
    ) -> bool {
        let remaining_max = cx.config.election_timeout_max * (SUSPICION_TIMEOUTS - 1);
        self.peers.get(&node).is_some_and(|peer| {
            peer.suspected_until != Time::ZERO
                && peer.suspected_until <= cx.now + remaining_max
                && effective.store(node) == Some(peer.store)
        })
    }

    /// Returns a problem for each member whose disk was rolled back.
    pub(crate) fn problems(
        &self,
        wall: LogTime,
        effective: &Membership,
        cx: &Context,
    ) -> Vec<Problem> {
        let witness = cx.identity.node;
        let problem = |node| {
            let cause = format!(
                "the disk of node {node} was rolled back: node {witness} has seen a later state of that disk"
            );
            let condition =
                Condition::warning(ProblemKind::StoreRefused, cause, rollback_remedy(node));
            Problem::new(Some(node), condition, wall)
        };
        let peers = self.peers.keys().copied();
        peers
            .filter(|node| self.is_peer_rolled_back(*node, effective, cx))
            .map(problem)
            .collect()
    }

    /// Sends this node's history to `to`, after extending it to the durable commit index.
    #[cold]
    fn send_history<E: Engine>(
        &mut self,
        to: NodeId,
        engine: &E,
        log: &LogState<E::Message>,
        cx: &mut Context,
    ) {
        let Some(history) = &mut self.history else {
            return;
        };
        // Entries that are committed and durable are never truncated.
        let commit = log.durable_commit();
        history.extend(DurableState::new(
            history.recovered.max(history.last).generation,
            commit,
        ));
        let states = [history.recovered, history.first, history.last, history.lost];
        send_states(to, cx.identity.store, &states, cx);
        // A host has too many groups to add a message for each heartbeat.
        let timing = cx.config.timing();
        let report_at = cx.now
            + if cx.is_hosted {
                timing.election_timeout_min
            } else {
                timing.heartbeat
            };
        let peer = self.peer(to, engine);
        peer.has_history = true;
        peer.reported_commit = commit;
        peer.report_at = report_at;
    }

    /// Returns the record of `node`, and resets it if the node sends from another store than
    /// before.
    #[inline]
    fn peer_with_store(
        &mut self,
        node: NodeId,
        store: StoreId,
        engine: &impl Engine,
    ) -> &mut ObservedPeer {
        let peer = self.peer(node, engine);
        if peer.store != store {
            peer.store = store;
            peer.seen = DurableState::default();
            peer.suspected_until = Time::ZERO;
        }
        peer
    }

    /// Returns the record of `node`. Before it creates a record, it drops the records of former
    /// members.
    #[inline]
    fn peer(&mut self, node: NodeId, engine: &impl Engine) -> &mut ObservedPeer {
        let peers = &mut self.peers;
        if !peers.contains_key(&node) {
            let members = engine.membership();
            peers.retain(|peer, _| members.contains(*peer));
        }
        peers.entry(node).or_default()
    }
}

/// Sends a `DurableStates` message with `states` of `store`.
fn send_states(to: NodeId, store: StoreId, states: &[DurableState], cx: &mut Context) {
    let mut body = BytesMut::with_capacity(size_of_val(states));
    for state in states {
        state.put(&mut body);
    }
    cx.send_with(
        to,
        &NodeMessage::DurableStates { of: store },
        body.freeze().into(),
        None,
    );
}

/// Decodes `N` states from the front of `body`. A later release may append further bytes.
fn decode_states<const N: usize>(body: &mut Bytes) -> Option<[DurableState; N]> {
    let mut states = [DurableState::default(); N];
    for state in &mut states {
        *state = DurableState::take(body).ok()?;
    }
    Some(states)
}

/// Returns the stop cause for a node whose disk was rolled back.
fn rollback_cause(
    node: NodeId,
    recovered: DurableState,
    peer: NodeId,
    seen: DurableState,
) -> String {
    let describe = |DurableState { generation, index }| match index {
        Index::ZERO | Index(u64::MAX) => format!("term or ballot {}", generation.round),
        index => format!("entry {index} in term or ballot {}", generation.round),
    };
    format!(
        "the disk of node {node} was rolled back, or is an outdated copy: node {peer} has seen it at {}, but it started at {}, so it has \
         lost votes or acknowledged entries; {}",
        describe(seen),
        describe(recovered),
        rollback_remedy(node)
    )
}

/// Returns the error for a start on a disk that records its rollback.
pub(crate) fn rollback_error(node: NodeId) -> StartError {
    let finding = format!(
        "the disk of node {node} was rolled back, or is an outdated copy, as an earlier run has found"
    );
    StartError::Log {
        node,
        problem: format!("{finding}; {}", rollback_remedy(node)),
    }
}

fn rollback_remedy(node: NodeId) -> String {
    format!(
        "use the disk with its newest state, or remove node {node}, empty its data directory and add it again"
    )
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Generation;

    use super::*;
    use crate::fixtures::hex;

    #[test]
    fn states_decode_from_golden_bytes_with_further_bytes() {
        let state = DurableState::new(Generation::new(7, NodeId(2)), Index(5));
        let body = hex("0700000000000000 0200000000000000 0500000000000000 ff");
        assert_eq!(decode_states(&mut body.clone()), Some([state]));
        assert_eq!(decode_states::<2>(&mut body.clone()), None);
    }
}
