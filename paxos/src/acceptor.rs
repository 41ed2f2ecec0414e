//! [`Acceptor`]: the durable promise. The accepted values are in the log.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Effects, Generation, NodeId, Op, Time, Wire, WriteSeq};
use quorate_engine::TrackedLog;
use quorate_mutation::mutated;

use crate::quorum_config::QuorumConfig;

/// The acceptor state of a member. The member rejects every ballot below its promised ballot, in
/// every slot (Lamport 2001, "Paxos Made Simple", section 2.2, P1a).
///
/// Accepting a value also promises its ballot. Otherwise an acceptor could accept at ballot 7 and
/// then at ballot 6.
#[derive(Clone, Copy, Hash, Debug)]
pub(crate) struct Acceptor {
    promised: Generation,
    /// Settings that must be equal on all members. They are persisted with the promise, because
    /// they must never change.
    quorum_config: QuorumConfig,
    /// The write that persists the promise. `None` once that write is durable.
    unsynced: Option<WriteSeq>,
    /// The highest round observed, promised or not. This member's next ballot has a higher round.
    round_seen: u64,
}

/// Version of the hard state encoding. Version 1 held only the promise, and version 2 added the
/// window. Neither records the quorum sizes, so both are rejected.
const VERSION: u8 = 3;

impl Acceptor {
    /// Restores the acceptor from its hard state. `accepted_max`, the highest ballot in the log,
    /// counts as promised even if the hard state is older. Returns `None` if the hard state is not
    /// a promise in the current encoding.
    pub(crate) fn recover(
        hard_state: Option<&Bytes>,
        accepted_max: Generation,
        configured: QuorumConfig,
    ) -> Option<Self> {
        let (written, quorum_config) = match hard_state {
            Some(bytes) => decode(bytes)?,
            None => (Generation::ZERO, configured),
        };
        let promised = written.max(accepted_max);
        Some(Self {
            promised,
            quorum_config,
            unsynced: None,
            round_seen: promised.round,
        })
    }

    pub(crate) const fn quorum_config(&self) -> QuorumConfig {
        self.quorum_config
    }

    pub(crate) const fn promised(&self) -> Generation {
        self.promised
    }

    /// Returns true if `ballot` is not below the promised ballot.
    pub(crate) fn allows(&self, ballot: Generation) -> bool {
        let mut allows = ballot >= self.promised;
        allows |= mutated("paxos/ballots-tie") && ballot.round == self.promised.round;
        allows |= mutated("paxos/accept-below-the-promise");
        allows
    }

    /// Promises `ballot`, and writes the promise to the log.
    pub(crate) fn promise<M>(
        &mut self,
        ballot: Generation,
        now: Time,
        log: &mut TrackedLog,
        effects: &mut Effects<M>,
    ) {
        assert!(ballot > self.promised, "promises only grow");
        self.promised = ballot;
        self.observe(ballot);
        if !mutated("paxos/promise-not-written") {
            let seq = log.write(now, Op::HardState(self.encoded_promise()), effects);
            self.unsynced = Some(seq);
        }
        if mutated("paxos/promise-before-sync") {
            self.unsynced = None;
        }
    }

    /// Returns the hard state: the encoding version, the promised ballot and the quorum
    /// configuration.
    pub(crate) fn encoded_promise(&self) -> Bytes {
        let mut out = BytesMut::new();
        VERSION.put(&mut out);
        (self.promised, self.quorum_config).put(&mut out);
        out.freeze()
    }

    pub(crate) const fn round_seen(&self) -> u64 {
        self.round_seen
    }

    /// Records the round of `ballot` without promising the ballot.
    pub(crate) fn observe(&mut self, ballot: Generation) {
        self.round_seen = self.round_seen.max(ballot.round);
    }

    /// Returns a ballot for this member, `node`, above all observed ballots. Returns `None` on
    /// overflow, which only corruption can cause.
    pub(crate) fn next_ballot(&self, node: NodeId) -> Option<Generation> {
        self.round_seen
            .checked_add(1)
            .map(|round| Generation::new(round, node))
    }

    /// Handles a rejection by a member that has promised the ballot `promised`.
    ///
    /// # Errors
    /// A fatal error message if `promised` belongs to this member, `node`, but this member has no
    /// record of starting it.
    pub(crate) fn on_nack(&mut self, node: NodeId, promised: Generation) -> Result<(), String> {
        if promised.node == node && promised.round > self.round_seen {
            return Err(format!(
                "ballot {promised} has this node's id, but this node has no record of it: its disk was restored \
                to an earlier state, or two nodes share an id"
            ));
        }
        self.observe(promised);
        Ok(())
    }

    /// Records that all writes up to `seq` are durable.
    pub(crate) fn made_durable(&mut self, seq: WriteSeq) {
        if self.unsynced.is_some_and(|written| written <= seq) {
            self.unsynced = None;
        }
    }

    /// Returns the write that must be durable before the promise is sent, if that write is still
    /// pending.
    pub(crate) const fn unsynced(&self) -> Option<WriteSeq> {
        self.unsynced
    }
}

/// Decodes the hard state into the promised ballot and the quorum configuration.
fn decode(bytes: &Bytes) -> Option<(Generation, QuorumConfig)> {
    let version = bytes.first()?;
    let promise = bytes.slice(1..);
    if *version == VERSION {
        Wire::take_all(promise).ok()
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Quorums;

    #[test]
    fn rejection_is_fatal_only_for_own_ballot_of_unseen_round() {
        let config = QuorumConfig {
            window: 0,
            quorums: Quorums::default(),
        };
        let node = NodeId(1);
        let own = |round| Generation::new(round, node);
        let mut acceptor = Acceptor::recover(None, own(3), config).expect("no hard state");
        assert_eq!(acceptor.on_nack(node, own(3)), Ok(()));
        assert!(acceptor.on_nack(node, own(4)).is_err());
        assert_eq!(
            acceptor.on_nack(node, Generation::new(7, NodeId(2))),
            Ok(())
        );
        assert_eq!(acceptor.round_seen(), 7);
        assert_eq!(acceptor.next_ballot(node), Some(own(8)));
    }
}
