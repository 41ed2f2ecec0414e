//! [`RollbackGuard`]: detects that a member runs on an older state of its disk, from what the other
//! members have seen.
//!
//! Votes, promises and acknowledgements assert a [`DurableState`]. Each node keeps, in memory, the
//! highest state that it has seen of each peer's store. Each node also knows its own [`History`].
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
//!
//! A *store* is a node's disk, identified by a random ID. An *incarnation* is one run of a node.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{
    DurableState, Engine, Index, LogTime, Message, NodeId, Role, StartError, StoreId, Time, Wire,
};

use crate::context::Context;
use crate::health::Problem;
use crate::message::attachment::Attachment;
use crate::message::peer_message::NodeMessage;
use crate::replica::Replica;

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

impl History {
    /// Returns whether this incarnation has recovered or asserted `state`.
    fn explains(&self, state: DurableState) -> bool {
        state <= self.recovered || (self.first..=self.last).contains(&state)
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
    pub(crate) fn new(engine: &impl Engine, store: StoreId, restored: Index) -> Self {
        let history = match engine.recovered_state() {
            Some(state) if store != StoreId::default() => Some(History {
                recovered: DurableState::new(state.generation, state.index.max(restored)),
                first: DurableState::default(),
                last: DurableState::default(),
            }),
            _ => None,
        };
        Self {
            history,
            peers: BTreeMap::default(),
            witness: None,
        }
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
            send_states(peer, known.store, &[known.seen], cx);
        }
    }
}

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Records the state that an outgoing engine message asserts. Sends the history first, if it is
    /// due.
    #[inline]
    pub(super) fn record_assertion(&mut self, to: NodeId, message: &E::Message) {
        let Some(history) = &mut self.rollback.history else {
            return;
        };
        if let Some(state) = message.asserts() {
            history.extend(state);
        }
        let proposes = matches!(self.cx.engine_status.role, Role::Leader | Role::Peer);
        let is_due = match self.rollback.peers.get(&to) {
            // A node that proposes acknowledges no entries, so it repeats its history.
            Some(peer) if peer.has_history => {
                proposes
                    && self.cx.now >= peer.report_at
                    && self.log.durable_commit() > peer.reported_commit
            }
            _ => true,
        };
        if is_due {
            self.send_history(to);
        }
    }

    /// Records the state that an incoming engine message asserts. Returns whether the engine may
    /// get the message.
    #[inline]
    pub(super) fn record_asserted_state(
        &mut self,
        from: NodeId,
        store: StoreId,
        message: &E::Message,
    ) -> bool {
        let now = self.cx.now;
        let peer = self.peer_with_store(from, store);
        if now < peer.suspected_until {
            let seen = peer.seen;
            send_states(from, store, &[seen], &mut self.cx);
            return false;
        }
        peer.suspected_until = Time::ZERO;
        if let Some(state) = message.asserts() {
            peer.seen = peer.seen.max(state);
        }
        true
    }

    /// Handles the history that a member sends of its store.
    #[cold]
    pub(super) fn history_received(&mut self, from: NodeId, store: StoreId, body: Attachment) {
        let Some([recovered, first, last]) = decode_states(body.into_bytes()) else {
            return self
                .cx
                .warn(format!("node {from} sent an invalid history of its disk"));
        };
        let suspected_until =
            self.cx.now + self.cx.config.election_timeout_max * SUSPICION_TIMEOUTS;
        let peer = self.peer_with_store(from, store);
        let history = History {
            recovered,
            first,
            last,
        };
        if history.explains(peer.seen) {
            peer.seen = peer.seen.max(last);
            peer.suspected_until = Time::ZERO;
        } else {
            peer.suspected_until = suspected_until;
            let seen = peer.seen;
            send_states(from, store, &[seen], &mut self.cx);
        }
    }

    /// Handles the highest state that `peer` has seen of `store`. Stops this node if its history
    /// does not explain that state.
    #[cold]
    pub(super) fn seen_state_received(&mut self, peer: NodeId, store: StoreId, body: Attachment) {
        // The peer may have seen an earlier disk of this node.
        if store != self.cx.identity.store || self.stopped.is_some() {
            return;
        }
        let Some(history) = self.rollback.history else {
            return;
        };
        let Some([seen]) = decode_states(body.into_bytes()) else {
            return self.cx.warn(format!(
                "node {peer} sent an invalid state of this node's disk"
            ));
        };
        if history.explains(seen) {
            return self.send_history(peer);
        }
        // No vote or acknowledgement may be sent from now on.
        self.cx.frames.clear();
        self.log.writes.drop_held();
        self.rollback.witness = Some(peer);
        self.announce_rollback();
        self.effects.write(self.cx.origin.rollback_write());
        self.log.take_writes(&mut self.effects, &mut self.cx.origin);
        self.out.write = Some(self.log.writes.last_write(self.out.write.take()));
        self.stop(rollback_cause(
            self.cx.identity.node,
            history.recovered,
            peer,
            seen,
        ));
    }

    /// Returns whether the node has stopped because its disk was rolled back.
    pub const fn is_rolled_back(&self) -> bool {
        self.rollback.witness.is_some()
    }

    /// Sends the history to the peer that has proved the rollback, so that the peer can report the
    /// rollback while this node is down.
    pub fn announce_rollback(&mut self) {
        if let Some(peer) = self.rollback.witness {
            self.send_history(peer);
        }
    }

    /// Returns whether the member `node` has not explained its seen state within an election timeout.
    pub(super) fn is_peer_rolled_back(&self, node: NodeId) -> bool {
        let remaining_max = self.cx.config.election_timeout_max * (SUSPICION_TIMEOUTS - 1);
        self.rollback.peers.get(&node).is_some_and(|peer| {
            peer.suspected_until != Time::ZERO
                && peer.suspected_until <= self.cx.now + remaining_max
                && self.engine.membership().store(node) == Some(peer.store)
        })
    }

    /// Returns a problem for each member whose disk was rolled back.
    pub(crate) fn rollback_problems(&self, wall: LogTime) -> Vec<Problem> {
        let witness = self.cx.identity.node;
        let problem = |node| {
            let cause = format!(
                "the disk of node {node} was rolled back: node {witness} has seen a later state of that disk"
            );
            let condition =
                Condition::warning(ProblemKind::StoreRefused, cause, rollback_remedy(node));
            Problem::new(Some(node), condition, wall)
        };
        let peers = self.rollback.peers.keys().copied();
        peers
            .filter(|node| self.is_peer_rolled_back(*node))
            .map(problem)
            .collect()
    }

    /// Sends this node's history to `to`, after extending it to the durable commit index.
    #[cold]
    fn send_history(&mut self, to: NodeId) {
        let Some(history) = &mut self.rollback.history else {
            return;
        };
        // Entries that are committed and durable are never truncated.
        let commit = self.log.durable_commit();
        history.extend(DurableState::new(
            history.recovered.max(history.last).generation,
            commit,
        ));
        let states = [history.recovered, history.first, history.last];
        send_states(to, self.cx.identity.store, &states, &mut self.cx);
        // A host has too many groups to add a message for each heartbeat.
        let timing = self.cx.config.timing();
        let report_at = self.cx.now
            + if self.cx.is_hosted {
                timing.election_timeout_min
            } else {
                timing.heartbeat
            };
        let peer = self.rollback_peer(to);
        peer.has_history = true;
        peer.reported_commit = commit;
        peer.report_at = report_at;
    }

    /// Returns the record of `node`, and resets it if the node sends from another store than
    /// before.
    #[inline]
    fn peer_with_store(&mut self, node: NodeId, store: StoreId) -> &mut ObservedPeer {
        let peer = self.rollback_peer(node);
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
    fn rollback_peer(&mut self, node: NodeId) -> &mut ObservedPeer {
        let peers = &mut self.rollback.peers;
        if !peers.contains_key(&node) {
            let members = self.engine.membership();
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

/// Decodes `N` states. Ignores the bytes that a later release may append.
fn decode_states<const N: usize>(mut body: Bytes) -> Option<[DurableState; N]> {
    let mut states = [DurableState::default(); N];
    for state in &mut states {
        *state = DurableState::take(&mut body).ok()?;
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
pub(super) fn rollback_error(node: NodeId) -> StartError {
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
        assert_eq!(decode_states(body.clone()), Some([state]));
        assert_eq!(decode_states::<2>(body), None);
    }
}
