//! Rejoin: a member that has lost its disk regains its vote.
//!
//! A new disk starts a rejoin when the other members have recorded a different disk for its node.
//! The new disk asks **every** other member to record it. It can vote once each of those members
//! has durably done so and has transferred its registers. For each register, the new disk adopts
//! the highest promised ballot and the highest accepted ballot of any member. That is sufficient
//! for two reasons:
//!
//! * An acceptance of the lost disk matters only if the proposer counted it before recording the
//!   new disk. That proposer had durably accepted the same state before sending it, and transfers
//!   the state. If the proposer was the lost disk itself, the other members of its quorum transfer
//!   the state.
//! * A promise of the lost disk went to a proposer that has promised the same ballot itself, and
//!   transfers that promise. If the proposer had not proposed yet, it never will at that ballot,
//!   because a member that records a new disk restarts all its attempts. So the new disk can safely
//!   adopt states that other members accepted below that ballot.
//!
//! Rejoins are numbered, like ballots: if two disks claim one node, at most one is recorded by all
//! other members under the same number. All members that transfer state must also agree on each
//! other's disks. A member that was replaced without knowing it would transfer outdated registers.
//!
//! A rejoining member transfers no state. If two members lose their disks at the same time, neither
//! can rejoin.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_consensus_api::{After, Effects, Generation, NodeId, StoreId};
use quorate_mutation::mutated;

use super::acceptor::Cell;
use super::admission::Stage;
use super::messages::cell_bytes;
use super::{Body, Message, Registers};

/// The progress of the state transfer from one other member.
#[derive(Clone, Default, Debug)]
pub(super) struct TransferProgress {
    /// The store ids that the sender has recorded for the members, including its own.
    stores: Vec<(NodeId, StoreId)>,
    /// The first key that has not arrived yet.
    next: Bytes,
    done: bool,
}

impl TransferProgress {
    pub(super) const fn is_done(&self) -> bool {
        self.done
    }

    /// Returns the first key to request.
    pub(super) fn next(progress: Option<&Self>) -> Bytes {
        progress.map_or_default(|progress| progress.next.clone())
    }

    pub(super) fn stores(&self) -> impl Iterator<Item = (NodeId, StoreId)> + '_ {
        self.stores.iter().copied()
    }
}

/// Size in bytes after which no further cell is added to a state transfer message.
const TRANSFER_BYTES_MAX: usize = 256 << 10;

impl Registers {
    /// Starts a rejoin with a sequence number above `newest`, the newest rejoin that the other
    /// members know of.
    pub(super) fn begin_rejoin(&mut self, newest: u64, effects: &mut Effects<Message>) {
        self.admission.stage = Stage::Rejoining(BTreeMap::new());
        self.admission.rejoin_number = newest.saturating_add(1);
        self.write_stage(effects);
        self.admission.retry_at = self.now;
        self.retry_admission(effects);
    }

    /// Handles a new disk's request to replace a lost disk, and sends this member's registers from
    /// `key` on.
    pub(super) fn on_rejoin(
        &mut self,
        from: NodeId,
        store: StoreId,
        number: u64,
        key: Bytes,
        effects: &mut Effects<Message>,
    ) {
        if !self.admission.knows_others() {
            return;
        }
        let known = self.membership.store(from);
        if number > self.admission.rejoin_number {
            let Ok(members) = self.membership.clone().with_store(from, store) else {
                return;
            };
            self.membership = members;
            self.admission.rejoin_number = number;
            self.write_members(effects);
            if known != Some(store) {
                self.on_disk_replaced(from, store, known, effects);
            }
        } else if known != Some(store) {
            return self.send_known(from, store, effects);
        }
        let others = self
            .membership
            .voters()
            .iter()
            .filter(|member| **member != from);
        let stores = others
            .filter_map(|member| Some((*member, self.membership.store(*member)?)))
            .collect();
        let ballot = Generation::new(number, from);
        let cells = self.cells_from(&key);
        let body = Body::Supply {
            asked: store,
            keepers: stores,
            cells,
        };
        effects.send(
            from,
            After::Durable(effects.newest_write()),
            Message { key, ballot, body },
        );
    }

    /// Restarts all attempts and raises a warning, after a new disk was recorded for a member.
    fn on_disk_replaced(
        &mut self,
        member: NodeId,
        store: StoreId,
        lost: Option<StoreId>,
        effects: &mut Effects<Message>,
    ) {
        if !mutated("paxos/register-attempts-outlive-a-return") {
            self.restart_attempts(effects);
        }
        let lost = lost.unwrap_or_default();
        self.admission.warnings.push(format!(
            "node {member} has lost its disk (store {lost}), and rejoins with a new disk (store {store})"
        ));
    }

    /// Returns the registers for one state transfer message, starting at `key`.
    fn cells_from(&self, key: &Bytes) -> Vec<(Bytes, Cell)> {
        let mut bytes = 0;
        let fits = |(key, cell): &(&Bytes, &Cell)| {
            let has_space = bytes < TRANSFER_BYTES_MAX;
            bytes += cell_bytes(key, cell);
            has_space
        };
        let cells = self.cells.range(key.clone()..).take_while(fits);
        cells
            .map(|(key, cell)| (key.clone(), cell.clone()))
            .collect()
    }

    /// Merges one state transfer message, which starts at `key`. Empty `cells` end the transfer
    /// from that member.
    pub(super) fn on_state_transfer(
        &mut self,
        from: NodeId,
        number: u64,
        key: Bytes,
        stores: Vec<(NodeId, StoreId)>,
        cells: Vec<(Bytes, Cell)>,
        effects: &mut Effects<Message>,
    ) {
        let Stage::Rejoining(transfers) = &mut self.admission.stage else {
            return;
        };
        if number != self.admission.rejoin_number {
            return;
        }
        let differs = |(node, store)| {
            stores
                .iter()
                .any(|&(known_node, known_store)| known_node == node && known_store != store)
        };
        let before = transfers.len();
        transfers.retain(|_, progress| !progress.stores().any(differs));
        if transfers.len() < before {
            transfers.remove(&from); // one of the senders was replaced, so both are asked again
            return;
        }
        let progress = transfers.entry(from).or_default();
        if progress.done || progress.next != key {
            return;
        }
        progress.stores = stores;
        match cells.last() {
            // Appending a zero byte gives the lowest key above `last`.
            Some((last, _)) => progress.next = [last, &[0][..]].concat().into(),
            None => progress.done = true,
        }
        let is_done = progress.done;
        for (key, remote) in cells {
            let cell = self.cells.entry(key.clone()).or_default();
            if cell.merge(remote) {
                let seq = self.journal.write(&key, cell, effects);
                self.unsynced.insert(key, seq);
            }
        }
        if !is_done {
            self.send_admission_request(from, effects);
        }
        self.advance_stage(effects);
    }
}
