//! Bootstrap: how the keepers record each other's disks.
//!
//! First every other keeper has to answer *this disk*, and none may have another disk recorded for its node. This disk writes down the
//! disks of those that answered. It can vote once each of them reports that it has recorded this one, too. So a keeper that was ever part
//! of a quorum knows the disks of all others, and they know its disk. A new disk that replaces a lost one then learns of the lost one from
//! them, however early that was lost. (A majority is not enough: to a keeper that was away all the time, a lost disk looks like one that
//! never existed. Nor are answers alone: two new disks under one node id would bootstrap the registers with half of the others each.)

use consensus_api::{Effects, NodeId, StoreId};

use super::admission::Stage;
use super::{Message, Registers};

impl Registers {
    /// A disk asks which one is recorded for its keeper.
    pub(super) fn on_introduce(&mut self, from: NodeId, store: StoreId, effects: &mut Effects<Message>) {
        if self.admission.knows_others() {
            return self.send_known(from, store, effects);
        }
        if let Stage::Meeting(met) = &mut self.admission.stage
            && met.get(&from).is_some_and(|met| *met != store)
        {
            met.remove(&from); // it has another disk now, which has to answer
        }
        self.send_new(from, store, effects);
    }

    /// Another keeper has answered this disk, and has no other one recorded for this node.
    pub(super) fn on_met(&mut self, from: NodeId, store: StoreId, effects: &mut Effects<Message>) {
        if let Stage::Meeting(met) = &mut self.admission.stage {
            met.insert(from, store);
            self.continue_if_all_answered(effects);
        }
    }

    /// Another keeper reports the disk that it has recorded for this one, as of which return.
    pub(super) fn on_known_by(
        &mut self,
        (from, store): (NodeId, StoreId),
        (known, number): (StoreId, u64),
        effects: &mut Effects<Message>,
    ) {
        let is_own = known == self.admission.store || known == StoreId::default();
        let (is_later, is_newer) = (number > self.admission.number, number >= self.admission.number);
        match &mut self.admission.stage {
            Stage::Meeting(_) if is_own => self.on_met(from, store, effects),
            Stage::Met(known_by) if is_own => {
                known_by.insert(from);
                self.continue_if_all_answered(effects);
            }
            Stage::Meeting(_) | Stage::Met(_) => {
                self.admission.notes.push(format!(
                    "node {} has lost its disk (store {known}): this one is new, and every other keeper is asked for what \
                     it holds",
                    self.node
                ));
                self.begin_return(number, effects);
            }
            // Another keeper returned, or another disk claims this node: those that supplied this disk may have recorded that one now.
            Stage::Returning(_) if is_later || is_newer && !is_own => self.begin_return(number, effects),
            Stage::Member if is_newer && !is_own => {
                self.admission.stage = Stage::Replaced(known);
                self.admission.notes.extend(self.obstacle());
            }
            Stage::Returning(_) | Stage::Member | Stage::Replaced(_) => {}
        }
    }
}
