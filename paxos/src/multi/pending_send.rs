//! Sending of entries that other members have requested: phase 1 reports and chosen entries. A
//! leader's proposals have separate flow control, in [`super::accepts`].

use quorate_consensus_api::{Effects, EntryRange, Generation, Index, NodeId, Sent};

use super::{Body, Message, MultiPaxos};
use crate::chosen::{PendingSend, Purpose};

/// A proposer's phase 1 request for the values that this member has accepted.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct ReportRequest {
    /// The proposer's ballot.
    pub(super) ballot: Generation,
    /// The first slot to report.
    pub(super) from: Index,
}

impl MultiPaxos {
    /// Records that the node has sent a requested range.
    pub(super) fn on_sent(&mut self, sent: &Sent) {
        if self.pending_sends.record_sent(sent.to) == Some(Purpose::Proposed)
            && let Some(peer) = self.peer_mut(sent.to)
        {
            peer.loading = false;
            peer.record_sent(sent.first, sent.last, sent.bytes);
        }
    }

    /// Records that the node did not send a requested range. The end of this step requests the
    /// range again if it is still needed.
    pub(super) fn on_loaded(&mut self, to: NodeId) {
        self.pending_sends.get_or_insert(to).loading = None;
        if let Some(peer) = self.peer_mut(to) {
            peer.loading = false;
        }
    }

    /// Asks the node to send the ranges that other members are waiting for.
    #[inline]
    pub(super) fn send_requested_entries(&mut self, effects: &mut Effects<Message>) {
        if self.pending_sends.has_requests() {
            self.request_ranges(effects);
        }
    }

    /// Requests one range for each waiting member: a part of a report, or else chosen entries.
    #[cold]
    fn request_ranges(&mut self, effects: &mut Effects<Message>) {
        let mut pending_sends = std::mem::take(&mut self.pending_sends);
        for pending in pending_sends.idle() {
            let report = self.send_report(pending, effects);
            let learn = |ballot| Message {
                ballot,
                body: Body::Learn {
                    commit: self.commit,
                },
            };
            let bytes_max = self.limits.frame_bytes_max;
            pending.loading = report
                .or_else(|| pending.send_chosen(&self.log, self.commit, bytes_max, learn, effects));
        }
        self.pending_sends = pending_sends;
    }

    /// Asks the node to send the requested part of this member's report. Returns `None` if no part
    /// is requested, or the part cannot be sent now.
    fn send_report(
        &self,
        pending: &mut PendingSend<ReportRequest>,
        effects: &mut Effects<Message>,
    ) -> Option<Purpose> {
        let ReportRequest { ballot, from } = pending.accepted?;
        let part = self.report(from);
        let nothing_left = part.accepted == Generation::ZERO;
        if ballot != self.acceptor.promised() || self.acceptor.unsynced().is_some() || nothing_left
        {
            pending.accepted = None; // the proposer asks again if it still needs this part
            return None;
        }
        let bytes_max = self.limits.frame_bytes_max;
        let range = EntryRange {
            first: part.from,
            last: part.upto,
            bytes_max,
        };
        effects.send_entries(pending.to, self.promise_message(ballot, part), range);
        Some(Purpose::Accepted)
    }
}
