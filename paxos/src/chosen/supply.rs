//! [`Supplies`]: entries to be sent to other members. For each member, one range at a time is requested from the log, because it may have to be read from disk.

use consensus_api::{Effects, EntryRange, Generation, Index, NodeId, TrackedLog};

use crate::log::Ballots as _;

/// What is to be sent to each member. `A` is the request of a proposer.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Supplies<A>(Vec<Supply<A>>);

/// What is to be sent to one member.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Supply<A> {
    pub(crate) to: NodeId,
    /// This member's proposal, in the engine that does not send it at once.
    pub(crate) proposed: bool,
    /// What was accepted here, for the proposer of a higher ballot.
    pub(crate) accepted: Option<A>,
    /// Chosen entries, from this slot on.
    pub(crate) chosen: Option<Index>,
    /// A range was requested, and it is not yet known whether it was sent.
    pub(crate) filling: Option<Purpose>,
}

/// What a range was requested for.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Purpose {
    Proposed,
    Accepted,
    Chosen,
}

impl<A> Default for Supplies<A> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<A> Supplies<A> {
    /// What is to be sent to this member.
    pub(crate) fn of(&mut self, to: NodeId) -> &mut Supply<A> {
        let at = self.0.iter().position(|supply| supply.to == to).unwrap_or_else(|| self.add(to));
        &mut self.0[at]
    }

    /// Returns the place of the new member: they are in ascending order.
    #[cold]
    fn add(&mut self, to: NodeId) -> usize {
        let at = self.0.partition_point(|supply| supply.to < to);
        self.0.insert(at, Supply { to, proposed: false, accepted: None, chosen: None, filling: None });
        at
    }

    /// Whether any member waits for entries.
    pub(crate) fn are_wanted(&self) -> bool {
        self.0.iter().any(|supply| supply.proposed || supply.accepted.is_some() || supply.chosen.is_some())
    }

    /// Those for which no range is being filled.
    pub(crate) fn idle(&mut self) -> impl Iterator<Item = &mut Supply<A>> {
        self.0.iter_mut().filter(|supply| supply.filling.is_none())
    }

    /// Requested entries were sent. Returns what they were requested for.
    pub(crate) fn sent(&mut self, to: NodeId) -> Option<Purpose> {
        let supply = self.of(to);
        let purpose = supply.filling.take();
        match purpose {
            Some(Purpose::Proposed) => supply.proposed = false,
            Some(Purpose::Accepted) => supply.accepted = None,
            Some(Purpose::Chosen) => supply.chosen = None,
            None => {}
        }
        purpose
    }

    /// A member lacks chosen entries, from `slot` on. Any member answers; what is compacted comes as a snapshot.
    pub(crate) fn on_ask<M>(
        &mut self,
        (from, slot): (NodeId, Index),
        (log, commit): (&TrackedLog, Index),
        effects: &mut Effects<M>,
    ) {
        if slot > commit || slot == Index::ZERO {
            return;
        }
        if slot <= log.compacted() {
            effects.snapshots_needed.push(from);
        } else {
            self.of(from).chosen = Some(slot);
        }
    }
}

impl<A> Supply<A> {
    /// Requests the next chosen entries, if the member lacks any: a run of one ballot, which `message` announces.
    pub(crate) fn supply_chosen<M>(
        &mut self,
        (log, commit): (&TrackedLog, Index),
        bytes_max: usize,
        message: impl FnOnce(Generation) -> M,
        effects: &mut Effects<M>,
    ) -> Option<Purpose> {
        let first = self.chosen.take()?;
        let run = log.run_from(first).filter(|run| run.first <= first && first <= commit)?;
        self.chosen = Some(first); // until it is known to be sent
        let range = EntryRange { first, last: run.last.min(commit), bytes_max };
        effects.send_entries(self.to, message(run.generation), range);
        Some(Purpose::Chosen)
    }
}
