//! [`Queues`]: the FIFO queues of coordinators that wait for contended keys.
//!
//! While a key has a queue, only the first ticket may write the key. A queue only rejects requests:
//! it never replaces a lock or a validation, so a ticket may be lost or expire at any time.
//!
//! Tickets do not expire by log time, which may stall or jump. Each renewal gets the next number of
//! a sequence. A host that has observed a number for `lock_timeout` on its monotonic clock removes
//! the tickets with lower numbers.

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::mutation::mutated;
use crate::protocol::{Place, QueueAction, TicketUse};
use crate::tablet::ord_map;

/// Maximum number of keys with a queue in one tablet.
const QUEUES_MAX: usize = 1024;
/// Maximum number of tickets in one queue. A coordinator has one ticket for all its transactions.
const TICKETS_MAX: usize = 1024;

/// The queues of all contended keys of a tablet.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Queues {
    /// The non-empty queues.
    #[serde(deserialize_with = "ord_map::deserialize")]
    by_key: OrdMap<Bytes, Vec<Ticket>>,
    /// The number of the last renewal.
    sequence: u64,
}

/// A coordinator's entry in the queue of a key.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
struct Ticket {
    id: u64,
    /// If true, the ticket also rejects new read locks while it is first, so that overlapping
    /// readers cannot starve its write.
    is_writer: bool,
    /// The number of the ticket's last renewal.
    renewal: u64,
}

impl Queues {
    fn tickets(&self, key: &Bytes) -> &[Ticket] {
        self.by_key.get(key).map_or(&[], Vec::as_slice)
    }

    /// Returns true if a request with `tickets` may not write `key`, or may not take a read lock on
    /// it if `is_write` is false.
    pub(super) fn rejects(&self, key: &Bytes, is_write: bool, tickets: &[TicketUse]) -> bool {
        let is_foreign = |first: &Ticket| tickets.iter().all(|ticket| ticket.id != first.id);
        self.tickets(key)
            .first()
            .is_some_and(|first| (is_write || first.is_writer) && is_foreign(first))
    }

    /// Returns the place of the ticket `id` in the queue of `key`.
    pub(super) fn place(&self, key: &Bytes, id: u64) -> Place {
        let tickets = self.tickets(key);
        let position = tickets
            .iter()
            .position(|ticket| ticket.id == id)
            .map(|position| position as u32);
        Place {
            position,
            len: tickets.len() as u32,
            sequence: self.sequence,
        }
    }

    /// Renews the ticket `id` if it exists, applies `action`, and returns the place of the ticket.
    pub(super) fn apply(&mut self, key: &Bytes, id: u64, action: QueueAction) -> Place {
        let mut tickets = self.by_key.remove(key).unwrap_or_default();
        self.sequence = self.sequence.saturating_add(1);
        for ticket in tickets.iter_mut().filter(|ticket| ticket.id == id) {
            ticket.renewal = self.sequence;
        }
        match action {
            QueueAction::Join {
                is_writer,
                replaces,
            } => {
                tickets.retain(|ticket| Some(ticket.id) != replaces);
                let has_room = tickets.len() < TICKETS_MAX && self.by_key.len() < QUEUES_MAX;
                if has_room && tickets.iter().all(|ticket| ticket.id != id) {
                    tickets.push(Ticket {
                        id,
                        is_writer,
                        renewal: self.sequence,
                    });
                }
            }
            QueueAction::Renew { expire_before } => remove_expired(&mut tickets, expire_before),
            QueueAction::Leave => tickets.retain(|ticket| ticket.id != id),
        }
        if !tickets.is_empty() {
            self.by_key.insert(key.clone(), tickets);
        }
        self.place(key, id)
    }

    /// Removes the tickets of all keys whose last renewal has a number below `before`.
    pub(super) fn expire(&mut self, before: u64) {
        for (key, mut tickets) in std::mem::take(&mut self.by_key) {
            remove_expired(&mut tickets, before);
            if !tickets.is_empty() {
                self.by_key.insert(key, tickets);
            }
        }
    }

    pub(super) const fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Returns the number of each ticket's last renewal.
    pub(super) fn renewals(&self) -> impl Iterator<Item = u64> {
        self.by_key.values().flatten().map(|ticket| ticket.renewal)
    }

    pub(super) fn split_off(&mut self, at: &[u8]) -> Self {
        Self {
            by_key: ord_map::take_where(&mut self.by_key, |key| **key >= *at),
            sequence: self.sequence,
        }
    }
}

fn remove_expired(tickets: &mut Vec<Ticket>, before: u64) {
    if !mutated("queues/dead-ticket-stays") {
        tickets.retain(|ticket| ticket.renewal >= before);
    }
}
