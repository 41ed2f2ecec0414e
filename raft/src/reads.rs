//! Linearizable reads without a log write: read index and leader lease (thesis, section 6.4).

use quorate_consensus_api::{Effects, Index, ReadId, Refusal};
use quorate_engine::ReadRound;
use quorate_mutation::mutated;

use crate::Message;
use crate::raft::{Raft, State};

impl Raft {
    /// Queues a read until a quorum confirms this leader. Rejects the read on any other member.
    pub(crate) fn on_read(&mut self, id: ReadId, effects: &mut Effects<Message>) {
        let State::Leader(leading) = &mut self.state else {
            effects.reads.push((id, Err(Refusal::NotLeader)));
            return;
        };
        // A new leader does not know the commit index until its first entry is committed, so the
        // read waits for that entry (etcd#7331).
        let mut start = leading.start;
        if mutated("raft/read-before-an-own-entry") {
            start = Index::ZERO;
        }
        leading.reads.push(id, self.commit.max(start));
        self.complete_reads(effects);
    }

    /// Serves a read from the lease if the lease is valid, and otherwise falls back to
    /// [`on_read`](Self::on_read).
    pub(crate) fn on_lease_read(&mut self, id: ReadId, effects: &mut Effects<Message>) {
        if self.has_lease() {
            effects.reads.push((id, Ok(self.commit)));
        } else {
            self.on_read(id, effects);
        }
    }

    /// Returns whether this leader holds a lease: a quorum has responded to a recent round of
    /// heartbeats (thesis, section 6.4.1).
    ///
    /// After starting a transfer, the leader has no lease for the rest of the term, because its
    /// `TimeoutNow` may arrive at any later time (raft-rs#234).
    fn has_lease(&mut self) -> bool {
        let Self {
            node,
            timers,
            options,
            membership,
            commit,
            transfer,
            state,
            scratch,
            ..
        } = self;
        let State::Leader(leading) = state else {
            return false;
        };
        let Some(lease) = timers.timing.lease(options.lease_drift_ppm_max) else {
            return false;
        };
        let mut began_transfer = transfer.began().is_some();
        began_transfer &= !mutated("raft/lease-after-handing-over");
        if *commit < leading.start || began_transfer {
            return false;
        }
        if mutated("raft/lease-from-the-answer") {
            return self.has_quorum_contact();
        }
        let confirmed =
            membership.quorum_reached(scratch, |member| leading.round_of(*node, member));
        leading
            .reads
            .proves_lease(ReadRound(confirmed.unwrap_or_default()), timers.now, lease)
    }

    /// Responds to the reads for which a quorum has confirmed this leader.
    pub(crate) fn complete_reads(&mut self, effects: &mut Effects<Message>) {
        let Self {
            node,
            membership,
            commit,
            state: State::Leader(leading),
            scratch,
            ..
        } = self
        else {
            return;
        };
        if leading.reads.is_empty() {
            return;
        }
        let confirmed =
            membership.quorum_reached(scratch, |member| leading.round_of(*node, member));
        let mut confirmed = ReadRound(confirmed.unwrap_or_default());
        if mutated("raft/read-without-a-quorum") {
            confirmed = leading.reads.newest();
        }
        leading.reads.answer(confirmed, *commit, effects);
    }
}
