//! Sending of entries to other members: this member's proposal, fetched values, and chosen entries.

use quorate_consensus_api::{Effects, EntryRange, Generation, Index};

use super::proposer::{Accepting, Stage};
use super::{Body, Message, Paxos};
use crate::chosen::{PendingSend, Purpose};
use crate::log::Ballots as _;

/// A proposer's request for the value that this member has reported in its promise.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct FetchRequest {
    /// The proposer's ballot.
    pub(super) ballot: Generation,
    pub(super) slot: Index,
    /// The ballot at which the value was accepted.
    pub(super) accepted: Generation,
}

/// The entries that are waiting to be sent to one member.
type SlotSend = PendingSend<FetchRequest>;

impl Paxos {
    /// Asks the node to send the ranges that other members are waiting for.
    pub(super) fn send_requested_entries(&mut self, effects: &mut Effects<Message>) {
        let mut pending_sends = std::mem::take(&mut self.pending_sends);
        for pending in pending_sends.idle() {
            let loading = self.send_proposed(pending, effects);
            let loading = loading.or_else(|| self.send_accepted(pending, effects));
            let learn = |ballot| {
                self.message(
                    ballot,
                    Body::Learn {
                        commit: self.commit,
                    },
                )
            };
            let bytes_max = self.limits.frame_bytes_max;
            pending.loading = loading
                .or_else(|| pending.send_chosen(&self.log, self.commit, bytes_max, learn, effects));
        }
        self.pending_sends = pending_sends;
    }

    /// Asks the node to send this member's current proposal, if the receiver has not accepted it.
    fn send_proposed(
        &self,
        pending: &mut SlotSend,
        effects: &mut Effects<Message>,
    ) -> Option<Purpose> {
        let lacks = |accepting: &Accepting| !accepting.acks.contains(&pending.to);
        let unacknowledged = self.attempt.as_ref().filter(
            |attempt| matches!(&attempt.stage, Stage::Accepting(accepting) if lacks(accepting)),
        );
        if !pending.proposed {
            return None;
        }
        let Some(attempt) = unacknowledged else {
            pending.proposed = false;
            return None;
        };
        let message = self.message(
            attempt.ballot,
            Body::Accept {
                won: self.won_at(attempt.ballot),
            },
        );
        effects.send_entries(pending.to, message, self.range(attempt.slot));
        Some(Purpose::Proposed)
    }

    /// Asks the node to send the value that a proposer has requested, if the log still holds it.
    fn send_accepted(
        &self,
        pending: &mut SlotSend,
        effects: &mut Effects<Message>,
    ) -> Option<Purpose> {
        let FetchRequest {
            ballot,
            slot,
            accepted,
        } = pending.accepted?;
        if self.log.ballot_at(slot) != Some(accepted) {
            pending.accepted = None; // the value was overwritten at a higher ballot, or compacted
            return None;
        }
        effects.send_entries(
            pending.to,
            self.message(ballot, Body::Value { slot }),
            self.range(slot),
        );
        Some(Purpose::Accepted)
    }

    const fn range(&self, slot: Index) -> EntryRange {
        EntryRange {
            first: slot,
            last: slot,
            bytes_max: self.limits.frame_bytes_max,
        }
    }
}
