//! Sending of entries to other members: this member's proposal, fetched values, and chosen entries.

use consensus_api::{Effects, EntryRange, Generation, Index};

use super::proposer::{Accepting, Stage};
use super::{Body, Message, Paxos};
use crate::chosen::{Purpose, Supply};
use crate::log::Ballots as _;

type SlotSupply = Supply<(Generation, Index, Generation)>;

impl Paxos {
    /// Asks the node to send the ranges that other members are waiting for.
    pub(super) fn supply_what_is_wanted(&mut self, effects: &mut Effects<Message>) {
        let mut supplies = std::mem::take(&mut self.supplies);
        for supply in supplies.idle() {
            let filling = self.supply_proposed(supply, effects);
            let filling = filling.or_else(|| self.supply_accepted(supply, effects));
            let learn = |ballot| self.message(ballot, Body::Learn { commit: self.commit });
            let (chosen, bytes_max) = ((&self.log, self.commit), self.limits.frame_bytes_max);
            supply.filling = filling.or_else(|| supply.supply_chosen(chosen, bytes_max, learn, effects));
        }
        self.supplies = supplies;
    }

    fn supply_proposed(&self, supply: &mut SlotSupply, effects: &mut Effects<Message>) -> Option<Purpose> {
        let lacks = |accepting: &Accepting| !accepting.acks.contains(&supply.to);
        let proposed = self
            .attempt
            .as_ref()
            .filter(|attempt| matches!(&attempt.stage, Stage::Accepting(accepting) if lacks(accepting)));
        let Some(attempt) = proposed.filter(|_| supply.proposed) else {
            supply.proposed = false;
            return None;
        };
        let message = self.message(attempt.ballot, Body::Accept { won: self.won_at(attempt.ballot) });
        effects.send_entries(supply.to, message, self.range(attempt.slot));
        Some(Purpose::Proposed)
    }

    fn supply_accepted(&self, supply: &mut SlotSupply, effects: &mut Effects<Message>) -> Option<Purpose> {
        let (ballot, slot, accepted) = supply.accepted?;
        if self.log.ballot_at(slot) != Some(accepted) {
            supply.accepted = None; // the value was overwritten at a higher ballot, or compacted
            return None;
        }
        effects.send_entries(supply.to, self.message(ballot, Body::Value { slot }), self.range(slot));
        Some(Purpose::Accepted)
    }

    const fn range(&self, slot: Index) -> EntryRange {
        EntryRange { first: slot, last: slot, bytes_max: self.limits.frame_bytes_max }
    }
}
