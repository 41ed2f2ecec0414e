//! [`Fetch`]: gets the state from a peer, for a node that starts with a damaged snapshot, or with a
//! database that does not fit its log. It also replaces a state that has diverged.
//!
//! The log is intact, so the node keeps its votes and entries, and takes part in the consensus
//! protocol as before. Only its state machine waits, as during a long restore. The node requests a
//! snapshot with the message that delegates a transfer, and names itself as the receiver. A peer
//! whose snapshot is too old takes a new snapshot, and responds to a later request.

use quorate_consensus_api::health::{Condition, Findings, ProblemKind};
use quorate_consensus_api::{Index, Membership, NodeId, Time};

use crate::apply::Apply;
use crate::context::Context;
use crate::message::peer_message::PeerMessage;
use crate::requests::Requests;
use crate::transfer::SnapshotTransfers;

/// Number of consecutive requests that go to the same peer. The first request may only make the
/// peer take a snapshot.
const REQUESTS_PER_PEER: usize = 4;
/// Time without a chunk after which the node requests a snapshot again, as a multiple of the
/// minimum election timeout.
const CHUNK_TIMEOUT_FACTOR: u32 = 8;

/// The wait for a snapshot from a peer.
#[derive(Debug)]
pub(crate) struct Fetch {
    /// The minimum index of the snapshot.
    least: Index,
    /// The time of the next request.
    request_at: Time,
    requests_sent: usize,
}

impl Fetch {
    /// Returns whether a chunk of the snapshot at `index` is needed. If so, postpones the next
    /// request.
    pub(super) fn accept_chunk(&mut self, index: Index, cx: &Context) -> bool {
        let is_needed = index >= self.least;
        if is_needed {
            self.request_at = cx.now + cx.config.election_timeout_min * CHUNK_TIMEOUT_FACTOR;
        }
        is_needed
    }
}

impl SnapshotTransfers {
    /// Makes the state machine wait for a peer's snapshot, because this node's state at `damaged`
    /// cannot be used.
    pub(crate) fn fetch_state(&mut self, damaged: Index, apply: &mut Apply) {
        apply.queue.forget_applied();
        self.replace_state(damaged, apply);
    }

    /// Makes the state machine wait for a peer's snapshot of an entry after `last`.
    pub(crate) fn replace_state(&mut self, last: Index, apply: &mut Apply) {
        let least = last.max(apply.snapshot()).next();
        apply.queue.await_restore(least);
        self.fetch = Some(Box::new(Fetch {
            least,
            request_at: Time::ZERO,
            requests_sent: 0,
        }));
    }

    /// Returns whether the state machine waits for a snapshot that this node requests.
    pub(crate) const fn is_fetching(&self) -> bool {
        self.fetch.is_some()
    }

    /// Returns whether the state machine waits for a snapshot: for its request, its transfer or its
    /// restore.
    pub(crate) fn lacks_snapshot(&self, commit: Index, apply: &Apply) -> bool {
        apply.queue.is_restoring() || commit < self.incoming
    }

    /// Adds the condition of a node that waits for its state.
    pub(crate) fn check_state(&self, findings: &mut Findings) {
        let Some(fetch) = &self.fetch else {
            return;
        };
        let cause = format!(
            "its state is damaged, has diverged or does not fit its log, so it serves no requests until another member \
             has sent it a snapshot of entry {} or later",
            fetch.least
        );
        let remedy = "keep a majority running, including a member with an intact state; if no member has an intact state, restore a backup";
        findings
            .conditions
            .push(Condition::error(ProblemKind::DataDamaged, cause, remedy).subject("state"));
    }

    /// Requests a snapshot from the next peer, if a request is due.
    #[cold]
    pub(crate) fn request_state<P, R>(
        &mut self,
        commit: Index,
        effective: &Membership,
        requests: &mut Requests<P, R>,
        cx: &mut Context,
    ) {
        let Some(fetch) = self
            .fetch
            .as_mut()
            .filter(|fetch| cx.now >= fetch.request_at)
        else {
            return;
        };
        fetch.request_at = cx.now + cx.config.election_timeout_min / 2;
        if commit < fetch.least {
            // An idle cluster has no entry for the snapshot.
            requests.propose_time_tick(cx.now);
        }
        let node = cx.identity.node;
        let peers: Vec<NodeId> = effective.members().filter(|peer| *peer != node).collect();
        if let Some(position) = (fetch.requests_sent / REQUESTS_PER_PEER).checked_rem(peers.len()) {
            fetch.requests_sent += 1;
            cx.send(
                peers[position],
                PeerMessage::SnapshotDelegated {
                    to: node,
                    least: fetch.least,
                },
            );
        }
    }

    /// Ends the wait if the received snapshot at `index` can be restored, and returns whether it
    /// has. Call it after the engine has seen the snapshot.
    pub(crate) fn end_fetch(&mut self, index: Index, cx: &Context) -> bool {
        let commit = cx.engine_status.commit;
        self.fetch
            .take_if(|fetch| (fetch.least..=commit).contains(&index))
            .is_some()
    }
}
