//! [`Configurations`]: the voters of each slot (Lamport, Malkhi, Zhou 2009, "Reconfiguring a State
//! Machine", section 2: the configuration chosen at a slot governs from a fixed number of slots
//! later).
//!
//! A membership chosen in slot `s` governs the slots from `s + window` on, and the previous
//! membership governs all lower slots. No member proposes more than `window` slots above its commit
//! index. So a proposer knows every value chosen `window` or more slots below its proposal, and
//! therefore the membership that governs the proposal's slot. By induction over slots, all
//! proposers of a slot count quorums of the same voters, and each slot is ordinary Paxos.

use quorate_consensus_api::{Index, Membership, MembershipError, NodeId};
use quorate_mutation::mutated;

/// The newest chosen membership and, while it still governs open slots, the previous membership.
#[derive(Clone, Hash, Debug)]
pub(super) struct Configurations {
    newest: Membership,
    /// The first slot that `newest` governs. Zero if `newest` has the same voters as the previous
    /// membership.
    effective_from: Index,
    /// The membership that is being replaced.
    previous: Option<Box<Membership>>,
    /// The newest membership. While `previous` is set, it includes the outgoing voters, as in the
    /// log entry.
    in_force: Membership,
    /// True if this member is a voter of `in_force`. Cached, because every step reads it.
    has_vote: bool,
    /// True if this member is a voter of `newest`.
    keeps_vote: bool,
}

impl Configurations {
    /// Derives the configurations of `node` from `chosen`, the newest chosen membership as stored
    /// in the log.
    pub(super) fn new(
        node: NodeId,
        chosen: Membership,
        commit: Index,
    ) -> Result<Self, MembershipError> {
        let effective_from = chosen.effective_from().unwrap_or_default();
        let newest = match chosen.effective_from() {
            Some(_) => chosen.clone().without_outgoing(),
            None => chosen.clone(),
        };
        let membership = Membership::of_voters(chosen.outgoing().iter().copied())?;
        let previous = (effective_from > commit).then(|| Box::new(membership));
        let in_force = if previous.is_some() {
            chosen
        } else {
            newest.clone()
        };
        let has_vote = in_force.is_voter(node);
        let keeps_vote = newest.is_voter(node);
        Ok(Self {
            newest,
            effective_from,
            previous,
            in_force,
            has_vote,
            keeps_vote,
        })
    }

    /// Returns the newest membership, without the outgoing voters.
    pub(super) const fn newest(&self) -> &Membership {
        &self.newest
    }

    /// Returns the membership that includes the outgoing voters.
    pub(super) const fn in_force(&self) -> &Membership {
        &self.in_force
    }

    /// Returns the membership that governs `slot`. The slot must be open, or be the newest chosen
    /// slot.
    pub(super) fn at(&self, slot: Index) -> &Membership {
        let mut is_before_change = slot < self.effective_from;
        is_before_change &= !mutated("paxos/change-in-force-at-once");
        match self.previous.as_deref() {
            Some(previous) if is_before_change => previous,
            _ => &self.newest,
        }
    }

    /// Returns the last slot that is known to be governed by the same membership as `slot`.
    pub(super) fn last_with_same_voters(&self, slot: Index) -> Index {
        if slot < self.effective_from {
            self.effective_from.prev()
        } else {
            Index(u64::MAX)
        }
    }

    /// Returns the first slot that the newest membership governs, or zero if the voters did not
    /// change.
    pub(super) const fn effective_from(&self) -> Index {
        self.effective_from
    }

    /// Returns [`effective_from`](Self::effective_from) until the commit index has reached that
    /// slot.
    pub(super) fn takes_effect_at(&self) -> Option<Index> {
        self.previous.as_ref().map(|_| self.effective_from)
    }

    /// Records a new commit index. Returns true if the previous membership has thereby stopped
    /// governing open slots.
    pub(super) fn advance_commit(&mut self, commit: Index) -> bool {
        let is_over = self.previous.is_some() && self.effective_from <= commit;
        if is_over {
            self.previous = None;
            self.in_force = self.newest.clone();
            self.has_vote = self.keeps_vote;
        }
        is_over
    }

    /// Returns the memberships that govern open slots.
    pub(super) fn in_use(&self) -> impl Iterator<Item = &Membership> {
        self.previous.as_deref().into_iter().chain([&self.newest])
    }

    /// Returns true if this member is a voter for any open slot.
    pub(super) const fn has_vote(&self) -> bool {
        self.has_vote
    }

    /// Returns true if this member is a voter of the newest membership.
    pub(super) const fn keeps_vote(&self) -> bool {
        self.keeps_vote
    }

    /// Returns true if `node` is a voter for any open slot.
    pub(super) fn is_voter(&self, node: NodeId) -> bool {
        self.in_force.is_voter(node)
    }

    /// Returns all members, including outgoing voters, in ascending order.
    pub(super) fn members(&self) -> Vec<NodeId> {
        sorted(self.in_use().flat_map(Membership::members))
    }

    /// Returns the voters of all open slots, in ascending order.
    pub(super) fn voters(&self) -> Vec<NodeId> {
        sorted(
            self.members()
                .into_iter()
                .filter(|member| self.is_voter(*member)),
        )
    }
}

fn sorted(nodes: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = nodes.collect();
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}
