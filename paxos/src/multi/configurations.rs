//! [`Configurations`]: which voters decide about which slot (Lamport, Malkhi, Zhou 2009, "Reconfiguring a State Machine",
//! section 2: the configuration chosen at a slot governs from a fixed number of slots later).
//!
//! A membership chosen in slot `s` decides about the slots from `s + window` on, and the one before it about all below. No member proposes
//! in a slot further than `window` above the slots that it knows to be chosen. So a member that proposes in a slot knows everything that is
//! chosen up to `window` below it, and with it the one membership that decides there: by induction over slots, all proposers of a slot
//! count quorums of the same voters, and each slot is ordinary Paxos.

use consensus_api::mutation::mutated;
use consensus_api::{Index, Membership, MembershipError, NodeId};

/// The newest chosen membership and, as long as there are slots for it to decide about, the one before.
#[derive(Clone, Hash, Debug)]
pub(super) struct Configurations {
    newest: Membership,
    /// The first slot that it decides about; zero if it has the voters of the one before.
    effective_from: Index,
    /// The membership that is being replaced.
    earlier: Option<Box<Membership>>,
    /// The newest membership; with the outgoing voters, as the log has it, while there is an earlier one.
    in_force: Membership,
    /// Whether this member is a voter of the one in force. Every step asks that.
    has_vote: bool,
    /// Whether it is a voter of the newest.
    keeps_vote: bool,
}

impl Configurations {
    /// The memberships in use at `node`. `chosen` is the newest chosen one, as the log has it.
    pub(super) fn new(node: NodeId, chosen: Membership, commit: Index) -> Result<Self, MembershipError> {
        let effective_from = chosen.effective_from().unwrap_or_default();
        let newest = match chosen.effective_from() {
            Some(_) => chosen.clone().without_outgoing(),
            None => chosen.clone(),
        };
        let membership = Membership::of_voters(chosen.outgoing().iter().copied())?;
        let earlier = (effective_from > commit).then(|| Box::new(membership));
        let in_force = if earlier.is_some() { chosen } else { newest.clone() };
        let (has_vote, keeps_vote) = (in_force.is_voter(node), newest.is_voter(node));
        Ok(Self { newest, effective_from, earlier, in_force, has_vote, keeps_vote })
    }

    /// The newest membership, without the outgoing voters.
    pub(super) const fn newest(&self) -> &Membership {
        &self.newest
    }

    /// All members, outgoing voters included.
    pub(super) const fn in_force(&self) -> &Membership {
        &self.in_force
    }

    /// The membership that decides about a slot, which must be open or the newest chosen one.
    pub(super) fn at(&self, slot: Index) -> &Membership {
        let mut decide = slot < self.effective_from;
        decide &= !mutated("paxos/change-in-force-at-once");
        self.earlier.as_deref().filter(|_| decide).unwrap_or(&self.newest)
    }

    /// The last slot that the same membership decides about, as far as is known.
    pub(super) fn last_alike(&self, slot: Index) -> Index {
        if slot < self.effective_from { self.effective_from.prev() } else { Index(u64::MAX) }
    }

    /// The first slot that the newest membership decides about; zero if the one before had the same voters.
    pub(super) const fn effective_from(&self) -> Index {
        self.effective_from
    }

    /// As [`effective_from`](Self::effective_from), as long as that slot or one before it is not known to be chosen.
    pub(super) fn takes_effect_at(&self) -> Option<Index> {
        self.earlier.as_ref().map(|_| self.effective_from)
    }

    /// Takes note that everything up to `commit` is chosen. Returns whether the earlier membership no longer decides about any open slot.
    pub(super) fn committed(&mut self, commit: Index) -> bool {
        let is_over = self.earlier.is_some() && self.effective_from <= commit;
        if is_over {
            (self.earlier, self.in_force) = (None, self.newest.clone());
            self.has_vote = self.keeps_vote;
        }
        is_over
    }

    /// The memberships that decide about open slots.
    pub(super) fn in_use(&self) -> impl Iterator<Item = &Membership> {
        self.earlier.as_deref().into_iter().chain([&self.newest])
    }

    /// Whether this member has a vote about any open slot.
    pub(super) const fn has_vote(&self) -> bool {
        self.has_vote
    }

    /// Whether this member is a voter of the newest membership.
    pub(super) const fn keeps_vote(&self) -> bool {
        self.keeps_vote
    }

    /// Whether `node` has a vote about any open slot.
    pub(super) fn is_voter(&self, node: NodeId) -> bool {
        self.in_force.is_voter(node)
    }

    /// All members, outgoing voters included, in ascending order.
    pub(super) fn members(&self) -> Vec<NodeId> {
        sorted(self.in_use().flat_map(Membership::members))
    }

    /// All voters of any open slot, in ascending order.
    pub(super) fn voters(&self) -> Vec<NodeId> {
        sorted(self.members().into_iter().filter(|member| self.is_voter(*member)))
    }
}

fn sorted(nodes: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = nodes.collect();
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}
