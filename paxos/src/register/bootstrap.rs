//! Bootstrap: the members record each other's store ids.
//!
//! First, every other member has to respond to *this disk*, and none may have recorded another disk
//! for this node. This member then persists the store ids of the responders. It can vote once each
//! responder reports that it has recorded this disk too. So a member that was ever part of a quorum
//! knows the disks of all other members, and they know its disk. A disk that replaces a lost disk
//! therefore learns of the loss, however early the loss happened.
//!
//! A majority is not enough: to a member that was offline all the time, a lost disk looks like a
//! disk that never existed. Responses alone are not enough either: two new disks under one node id
//! could each bootstrap with half of the other members.

use quorate_consensus_api::{Effects, NodeId, StoreId};

use super::admission::Stage;
use super::{Message, Registers};

impl Registers {
    /// Handles a disk's request for the store id that is recorded for its node.
    pub(super) fn on_introduce(
        &mut self,
        from: NodeId,
        store: StoreId,
        effects: &mut Effects<Message>,
    ) {
        if self.admission.knows_others() {
            return self.send_known(from, store, effects);
        }
        if let Stage::Discovering(discovered) = &mut self.admission.stage
            && discovered
                .get(&from)
                .is_some_and(|discovered| *discovered != store)
        {
            discovered.remove(&from); // the member's new disk has to respond again
        }
        self.send_new(from, store, effects);
    }

    /// Handles a response from a member that has recorded no other disk for this node.
    pub(super) fn on_discovered(
        &mut self,
        from: NodeId,
        store: StoreId,
        effects: &mut Effects<Message>,
    ) {
        if let Stage::Discovering(discovered) = &mut self.admission.stage {
            discovered.insert(from, store);
            self.advance_stage(effects);
        }
    }

    /// Handles a member's report that it has recorded disk `known` for this node, as of rejoin
    /// `number`.
    pub(super) fn on_known_by(
        &mut self,
        from: NodeId,
        store: StoreId,
        known: StoreId,
        number: u64,
        effects: &mut Effects<Message>,
    ) {
        let is_own_store = known == self.admission.store || known == StoreId::default();
        let is_newer_rejoin = number > self.admission.rejoin_number;
        let is_current_or_newer = number >= self.admission.rejoin_number;
        match &mut self.admission.stage {
            Stage::Discovering(_) if is_own_store => self.on_discovered(from, store, effects),
            Stage::Confirming(known_by) if is_own_store => {
                known_by.insert(from);
                self.advance_stage(effects);
            }
            Stage::Discovering(_) | Stage::Confirming(_) => {
                self.admission.warnings.push(format!(
                    "node {} has lost its disk (store {known}): it restores its registers from all other members",
                    self.node
                ));
                self.begin_rejoin(number, effects);
            }
            // Another member rejoined, or another disk claims this node. Members that sent their
            // state may have recorded that disk since.
            Stage::Rejoining(_) if is_newer_rejoin || is_current_or_newer && !is_own_store => {
                self.begin_rejoin(number, effects);
            }
            Stage::Member if is_current_or_newer && !is_own_store => {
                self.admission.stage = Stage::Replaced(known);
                self.admission.warnings.extend(self.non_voting_reason());
            }
            Stage::Rejoining(_) | Stage::Member | Stage::Replaced(_) => {}
        }
    }
}
