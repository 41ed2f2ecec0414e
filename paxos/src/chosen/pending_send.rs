//! [`PendingSends`]: log entries that are waiting to be sent to other members. The engine requests
//! one range per member at a time from the node, because the range may have to be read from disk.

use quorate_consensus_api::{Effects, EntryRange, Generation, Index, NodeId};
use quorate_engine::TrackedLog;

use crate::log::Ballots as _;

/// The pending sends of all members, sorted by node id. `A` identifies a proposer's request for
/// accepted values.
#[derive(Clone, Hash, Debug)]
pub(crate) struct PendingSends<A>(Vec<PendingSend<A>>);

/// The entries that are waiting to be sent to one member.
#[derive(Clone, Hash, Debug)]
pub(crate) struct PendingSend<A> {
    pub(crate) to: NodeId,
    /// True if this member's current proposal is to be sent. Only leaderless Paxos sets this.
    pub(crate) proposed: bool,
    /// The request of a proposer with a higher ballot for values that were accepted here.
    pub(crate) accepted: Option<A>,
    /// The first of the chosen slots to send.
    pub(crate) chosen: Option<Index>,
    /// Set from the request for a range until the node reports whether it sent the range.
    pub(crate) loading: Option<Purpose>,
}

/// The kind of entries in a requested range.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Purpose {
    /// This member's own proposals, for phase 2.
    Proposed,
    /// Values that this member has accepted, for a proposer's phase 1.
    Accepted,
    /// Chosen values, for a member that catches up.
    Chosen,
}

impl<A> Default for PendingSends<A> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<A> PendingSends<A> {
    /// Returns the pending send for member `to`, creating it if necessary.
    pub(crate) fn get_or_insert(&mut self, to: NodeId) -> &mut PendingSend<A> {
        let at = self
            .0
            .iter()
            .position(|pending| pending.to == to)
            .unwrap_or_else(|| self.add(to));
        &mut self.0[at]
    }

    /// Inserts an empty pending send for member `to`, and returns its position.
    #[cold]
    fn add(&mut self, to: NodeId) -> usize {
        let at = self.0.partition_point(|pending| pending.to < to);
        self.0.insert(
            at,
            PendingSend {
                to,
                proposed: false,
                accepted: None,
                chosen: None,
                loading: None,
            },
        );
        at
    }

    /// Returns true if any member waits for entries.
    pub(crate) fn has_requests(&self) -> bool {
        self.0.iter().any(|pending| {
            pending.proposed || pending.accepted.is_some() || pending.chosen.is_some()
        })
    }

    /// Returns the pending sends for which no range is being loaded.
    pub(crate) fn idle(&mut self) -> impl Iterator<Item = &mut PendingSend<A>> {
        self.0
            .iter_mut()
            .filter(|pending| pending.loading.is_none())
    }

    /// Records that the requested range was sent to member `to`, and returns the kind of that
    /// range.
    pub(crate) fn record_sent(&mut self, to: NodeId) -> Option<Purpose> {
        let pending = self.get_or_insert(to);
        let purpose = pending.loading.take();
        match purpose {
            Some(Purpose::Proposed) => pending.proposed = false,
            Some(Purpose::Accepted) => pending.accepted = None,
            Some(Purpose::Chosen) => pending.chosen = None,
            None => {}
        }
        purpose
    }

    /// Handles a request for the chosen entries from `slot` on. Any member responds. Compacted
    /// entries are replaced by a snapshot.
    pub(crate) fn on_ask<M>(
        &mut self,
        from: NodeId,
        slot: Index,
        log: &TrackedLog,
        commit: Index,
        effects: &mut Effects<M>,
    ) {
        if slot > commit || slot == Index::ZERO {
            return;
        }
        if slot <= log.compacted() {
            effects.snapshots_needed.push(from);
        } else {
            self.get_or_insert(from).chosen = Some(slot);
        }
    }
}

impl<A> PendingSend<A> {
    /// Requests the next run of chosen entries with the same ballot, if the member lacks any.
    /// `message` builds the message for that ballot.
    pub(crate) fn send_chosen<M>(
        &mut self,
        log: &TrackedLog,
        commit: Index,
        bytes_max: usize,
        message: impl FnOnce(Generation) -> M,
        effects: &mut Effects<M>,
    ) -> Option<Purpose> {
        let first = self.chosen.take()?;
        let run = log
            .run_from(first)
            .filter(|run| run.first <= first && first <= commit)?;
        self.chosen = Some(first); // cleared once the node reports the range as sent
        let range = EntryRange {
            first,
            last: run.last.min(commit),
            bytes_max,
        };
        effects.send_entries(self.to, message(run.generation), range);
        Some(Purpose::Chosen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The model checker would take each order for another state.
    #[test]
    fn requests_in_any_order_are_served_in_order_of_node_id() {
        let mut sends = PendingSends::<()>::default();
        assert!(!sends.has_requests());
        for to in [2, 3, 1] {
            sends.get_or_insert(NodeId(to)).proposed = true;
        }
        assert!(sends.has_requests());
        assert!(sends.idle().map(|pending| pending.to.0).eq([1, 2, 3]));
    }
}
