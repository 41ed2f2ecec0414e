//! Sending of entries that other members have requested: phase 1 reports and chosen entries. A leader's proposals have separate flow
//! control, in [`super::accepts`].

use consensus_api::{Effects, EntryRange, Generation, Index, NodeId, Sent};

use super::{Body, Message, MultiPaxos};
use crate::chosen::{Purpose, Supply};

impl MultiPaxos {
    /// Records that the node has sent a requested range.
    pub(super) fn on_sent(&mut self, sent: &Sent) {
        if self.supplies.sent(sent.to) == Some(Purpose::Proposed)
            && let Some(peer) = self.peer_mut(sent.to)
        {
            peer.filling = false;
            peer.sent(sent.first, sent.last, sent.bytes);
        }
    }

    /// Records that the node did not send a requested range. The end of this step requests the range again if it is still needed.
    pub(super) fn on_loaded(&mut self, to: NodeId) {
        self.supplies.of(to).filling = None;
        if let Some(peer) = self.peer_mut(to) {
            peer.filling = false;
        }
    }

    /// Asks the node to send the ranges that other members are waiting for.
    #[inline]
    pub(super) fn supply_what_is_wanted(&mut self, effects: &mut Effects<Message>) {
        if self.supplies.are_wanted() {
            self.supply(effects);
        }
    }

    #[cold]
    fn supply(&mut self, effects: &mut Effects<Message>) {
        let mut supplies = std::mem::take(&mut self.supplies);
        for supply in supplies.idle() {
            let report = self.supply_report(supply, effects);
            let learn = |ballot| Message { ballot, body: Body::Learn { commit: self.commit } };
            let (chosen, bytes_max) = ((&self.log, self.commit), self.limits.frame_bytes_max);
            supply.filling = report.or_else(|| supply.supply_chosen(chosen, bytes_max, learn, effects));
        }
        self.supplies = supplies;
    }

    fn supply_report(
        &self,
        supply: &mut Supply<(Generation, Index)>,
        effects: &mut Effects<Message>,
    ) -> Option<Purpose> {
        let (ballot, from) = supply.accepted?;
        let part = self.report(from);
        let nothing_left = part.accepted == Generation::ZERO;
        if ballot != self.acceptor.promised() || self.acceptor.unsynced().is_some() || nothing_left {
            supply.accepted = None; // the proposer asks again if it still needs this part
            return None;
        }
        let bytes_max = self.limits.frame_bytes_max;
        let range = EntryRange { first: part.from, last: part.upto, bytes_max };
        effects.send_entries(supply.to, self.promise_message(ballot, part), range);
        Some(Purpose::Accepted)
    }
}
