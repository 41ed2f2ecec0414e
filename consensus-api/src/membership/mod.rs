//! [`Membership`]: the voters and learners of a cluster, with their addresses and stores.

use std::sync::Arc;

use smallvec::SmallVec;
use thiserror::Error;

use crate::{Index, NodeId, StoreId, quorum};

mod encoding;

/// The cluster configuration: voters and learners. Stored in
/// [`EntryKind::Membership`](crate::EntryKind::Membership) entries and in snapshots.
///
/// During a change, [`outgoing`](Self::outgoing) holds the old voters. An engine uses the old
/// voters in either of two ways:
/// * Joint consensus: a quorum needs a majority of both the old and the new voters (Ongaro's
///   thesis, section 4.3).
/// * Activation at an index: the old voters decide the entries before
///   [`effective_from`](Self::effective_from).
///
/// For each member, a membership can also hold an **address**, which only the transport interprets,
/// and the **store** on which the member persists its votes. A member that comes back with a
/// different store has lost its votes.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct Membership {
    /// The member sets. Shared, because every part of a node has a copy that it compares with the
    /// engine's membership.
    sets: Arc<Members>,
    /// The first index that the outgoing voters do not decide, if the change takes effect at an
    /// index.
    effective_from: Option<Index>,
}

/// The member sets and details. A cluster of three voters needs a single allocation.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
struct Members {
    voters: SmallVec<[NodeId; 3]>,
    outgoing: Box<[NodeId]>,
    learners: Box<[NodeId]>,
    /// The details of the members that have any, in ascending order of node ID.
    infos: SmallVec<[MemberInfo; 3]>,
}

/// The address, store and promotion flag of a member.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct MemberInfo {
    node: NodeId,
    /// The member's address, or an empty string if unknown.
    address: Box<str>,
    /// The member's store, or 0 if unknown.
    store: StoreId,
    /// Whether the member is a learner that is promoted back to voter once it has caught up.
    returns: bool,
}

/// The separator between a member's new address and its current address during a move. A version
/// that does not know the separator fails to connect until the member has moved and the separator
/// is removed.
const MOVES_FROM: char = '\u{1f}';

/// The error for an invalid membership, or for bytes that do not encode a membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("not a membership: {0}")]
pub struct MembershipError(&'static str);

impl Membership {
    /// The maximum number of members in each set. Bounds the allocation that a corrupt count can
    /// cause.
    pub const MEMBERS_MAX: usize = 1024;
    /// The maximum length of an address, in bytes.
    pub const ADDRESS_BYTES_MAX: usize = 255;
    /// The maximum size of an encoded membership, in bytes.
    pub const BYTES_MAX: usize =
        1 + 5 * 4 + 8 + 3 * Self::MEMBERS_MAX * (8 + 8 + 8 + 16 + 1 + Self::ADDRESS_BYTES_MAX);

    /// Creates a membership that has only voters. The IDs are sorted and deduplicated.
    ///
    /// # Errors
    /// Returns a [`MembershipError`] if there are more than [`MEMBERS_MAX`](Self::MEMBERS_MAX)
    /// voters.
    pub fn of_voters(voters: impl IntoIterator<Item = NodeId>) -> Result<Self, MembershipError> {
        Self::new(voters, [], [])
    }

    /// Creates a membership from its three sets, each of which is sorted and deduplicated. A node
    /// in both `voters` and `learners` is a voter. An outgoing voter may also be in `learners`, and
    /// then becomes a learner when the change ends.
    ///
    /// # Errors
    /// Returns [`MembershipError`] if a set exceeds [`MEMBERS_MAX`](Self::MEMBERS_MAX).
    pub fn new(
        voters: impl IntoIterator<Item = NodeId>,
        outgoing: impl IntoIterator<Item = NodeId>,
        learners: impl IntoIterator<Item = NodeId>,
    ) -> Result<Self, MembershipError> {
        let voters = sorted(voters)?;
        let outgoing = sorted(outgoing)?;
        let learners = sorted(learners.into_iter().filter(|node| !voters.contains(node)))?;
        let sets = Members {
            voters: SmallVec::from_slice(&voters),
            outgoing,
            learners,
            infos: SmallVec::new(),
        };
        Ok(Self {
            sets: Arc::new(sets),
            effective_from: None,
        })
    }

    /// Sets the address of `node`. An empty string removes the address.
    ///
    /// # Errors
    /// Returns [`MembershipError`] if the node is no member, or the address exceeds
    /// [`ADDRESS_BYTES_MAX`](Self::ADDRESS_BYTES_MAX).
    pub fn with_address(mut self, node: NodeId, address: &str) -> Result<Self, MembershipError> {
        if address.len() > Self::ADDRESS_BYTES_MAX {
            return Err(MembershipError("an address is longer than 255 bytes"));
        }
        self.update_info(node, |info| info.address = address.into())?;
        Ok(self)
    }

    /// Sets the address that `node` is about to move to. `former` is its current address, empty if
    /// unknown.
    ///
    /// # Errors
    /// Returns [`MembershipError`] if the node is no member, or both addresses together are too
    /// long.
    pub fn with_move(
        self,
        node: NodeId,
        address: &str,
        former: &str,
    ) -> Result<Self, MembershipError> {
        self.with_address(node, &format!("{address}{MOVES_FROM}{former}"))
    }

    /// Sets the store of `node`; [`StoreId::default`] removes it.
    ///
    /// # Errors
    /// Returns [`MembershipError`] if the node is no member.
    pub fn with_store(mut self, node: NodeId, store: StoreId) -> Result<Self, MembershipError> {
        self.update_info(node, |info| info.store = store)?;
        Ok(self)
    }

    /// Demotes `voter` to a learner that is [promoted back](Self::returns) once it has caught up.
    ///
    /// # Errors
    /// Returns a [`MembershipError`] if the node is not a voter.
    pub fn with_return_of(self, voter: NodeId) -> Result<Self, MembershipError> {
        if !self.sets.voters.contains(&voter) {
            return Err(MembershipError(
                "a node is to have a vote back that has none to lose",
            ));
        }
        let others = self
            .sets
            .voters
            .iter()
            .copied()
            .filter(|node| *node != voter);
        let learners = self.sets.learners.iter().copied().chain([voter]);
        let mut changed = Self::new(others, self.sets.outgoing.iter().copied(), learners)?
            .with_member_info_of(&self);
        changed.effective_from = self.effective_from;
        changed.update_info(voter, |info| info.returns = true)?;
        Ok(changed)
    }

    /// Copies from `other` the member details (address, store, promotion flag) that this membership
    /// lacks.
    #[must_use]
    pub fn with_member_info_of(mut self, other: &Self) -> Self {
        for details in &other.sets.infos {
            // The error only means that the node is not a member here.
            let _ = self.update_info(details.node, |info| {
                if info.address.is_empty() {
                    info.address.clone_from(&details.address);
                }
                if info.store == StoreId::default() {
                    info.store = details.store;
                }
                info.returns |= details.returns;
            });
        }
        self
    }

    /// Makes this membership take effect at an index: `outgoing` decide the entries before
    /// `effective_from`, and the voters decide the rest.
    ///
    /// # Errors
    /// Returns a [`MembershipError`] if `outgoing` has more than [`MEMBERS_MAX`](Self::MEMBERS_MAX)
    /// members.
    pub fn with_effect_from(
        mut self,
        outgoing: impl IntoIterator<Item = NodeId>,
        effective_from: Index,
    ) -> Result<Self, MembershipError> {
        Arc::make_mut(&mut self.sets).outgoing = sorted(outgoing)?;
        self.effective_from = Some(effective_from);
        Ok(self)
    }

    /// Removes the outgoing voters, which ends a change.
    #[must_use]
    pub fn without_outgoing(mut self) -> Self {
        let Members {
            voters,
            outgoing,
            learners,
            infos,
        } = Arc::make_mut(&mut self.sets);
        *outgoing = Box::default();
        self.effective_from = None;
        infos.retain(|details| voters.contains(&details.node) || learners.contains(&details.node));
        self
    }

    /// Returns the first index that the new voters decide, for a change that takes effect at an
    /// index. Returns `None` under joint consensus, and if there are no outgoing voters.
    pub const fn effective_from(&self) -> Option<Index> {
        self.effective_from
    }

    /// Applies `change` to the details of `node`, and drops details that become empty. Fails if
    /// `node` is not a member.
    fn update_info(
        &mut self,
        node: NodeId,
        change: impl FnOnce(&mut MemberInfo),
    ) -> Result<(), MembershipError> {
        if !self.contains(node) {
            return Err(MembershipError(
                "a node that is not a member has a description",
            ));
        }
        let Members {
            infos, learners, ..
        } = Arc::make_mut(&mut self.sets);
        let found = infos.binary_search_by_key(&node, |details| details.node);
        let at = found.unwrap_or_else(|at| {
            let unknown = MemberInfo {
                node,
                address: Box::default(),
                store: StoreId::default(),
                returns: false,
            };
            infos.insert(at, unknown);
            at
        });
        change(&mut infos[at]);
        infos[at].returns &= learners.contains(&node);
        if infos[at].is_empty() {
            infos.remove(at);
        }
        Ok(())
    }

    fn info(&self, node: NodeId) -> Option<&MemberInfo> {
        let at = self
            .sets
            .infos
            .binary_search_by_key(&node, |details| details.node)
            .ok()?;
        Some(&self.sets.infos[at])
    }

    /// Returns the address of `node`, if known.
    pub fn address(&self, node: NodeId) -> Option<&str> {
        let address = self.info(node)?.address.split(MOVES_FROM).next();
        address.filter(|address| !address.is_empty())
    }

    /// Returns the previous address of `node` while its move to [`address`](Self::address) is
    /// unconfirmed. The string is empty if the previous address was unknown.
    pub fn moves_from(&self, node: NodeId) -> Option<&str> {
        self.info(node)?
            .address
            .split_once(MOVES_FROM)
            .map(|(_, former)| former)
    }

    /// Returns the store on which `node` persists its votes, if known.
    pub fn store(&self, node: NodeId) -> Option<StoreId> {
        self.info(node)
            .map(|details| details.store)
            .filter(|store| *store != StoreId::default())
    }

    /// Returns whether `node` was demoted to learner because it lost its disk, and is promoted back
    /// once it holds the whole log again.
    pub fn returns(&self, node: NodeId) -> bool {
        self.info(node).is_some_and(|details| details.returns)
    }

    /// Returns the voters, in ascending order.
    pub fn voters(&self) -> &[NodeId] {
        &self.sets.voters
    }

    /// Returns the voters from before the current change. The slice is empty if no change is in
    /// progress.
    pub fn outgoing(&self) -> &[NodeId] {
        &self.sets.outgoing
    }

    /// Returns the members that receive the log but do not vote. During a change, includes the
    /// outgoing voters that become learners.
    pub fn learners(&self) -> &[NodeId] {
        &self.sets.learners
    }

    /// Returns whether a change is in progress.
    pub fn is_joint(&self) -> bool {
        !self.sets.outgoing.is_empty()
    }

    /// Returns whether `node` is a voter or an outgoing voter.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.sets.voters.contains(&node) || self.sets.outgoing.contains(&node)
    }

    /// Returns whether `node` is a member.
    pub fn contains(&self, node: NodeId) -> bool {
        self.is_voter(node) || self.sets.learners.contains(&node)
    }

    /// Returns each member once: first the voters, then the outgoing voters, then the learners.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        let leaving = self
            .sets
            .outgoing
            .iter()
            .filter(|node| !self.sets.voters.contains(node));
        let learning = self
            .sets
            .learners
            .iter()
            .filter(|node| !self.sets.outgoing.contains(node));
        self.sets
            .voters
            .iter()
            .chain(leaving)
            .chain(learning)
            .copied()
    }

    /// Returns whether `holds` is true of a quorum: a majority of the voters and, during a change,
    /// also of the outgoing voters.
    pub fn quorum_holds(&self, mut holds: impl FnMut(NodeId) -> bool) -> bool {
        quorum::majority_holds(&self.sets.voters, &mut holds)
            && (self.sets.outgoing.is_empty() || quorum::majority_holds(&self.sets.outgoing, holds))
    }

    /// Returns whether [`quorum::includes_every_commit`] holds for the voters, of which
    /// `commit_quorum` commit an entry, and for the outgoing voters.
    pub fn includes_every_commit(
        &self,
        commit_quorum: usize,
        vote: impl Fn(NodeId) -> quorum::Vote,
    ) -> bool {
        let outgoing = self.outgoing();
        quorum::includes_every_commit(self.voters(), commit_quorum, &vote)
            && (!self.is_joint()
                || quorum::includes_every_commit(outgoing, quorum::majority(outgoing.len()), vote))
    }

    /// Returns the largest value that a quorum has reached, such as a match index, or `None`
    /// without voters. `reached` returns each member's value. `scratch` is a reusable buffer.
    pub fn quorum_reached<V: Ord + Copy>(
        &self,
        scratch: &mut Vec<V>,
        mut reached: impl FnMut(NodeId) -> V,
    ) -> Option<V> {
        let incoming = quorum::majority_reached(&self.sets.voters, scratch, &mut reached)?;
        if self.sets.outgoing.is_empty() {
            return Some(incoming);
        }
        let outgoing = quorum::majority_reached(&self.sets.outgoing, scratch, reached)?;
        Some(incoming.min(outgoing))
    }

    /// Returns whether `other` is an unmodified clone of this membership. Unlike `==`, this method
    /// compares no members.
    #[inline]
    pub fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.sets, &other.sets) && self.effective_from == other.effective_from
    }

    /// Returns whether both memberships have the same voters, outgoing voters and learners.
    /// Addresses and stores are ignored.
    pub fn has_same_members(&self, other: &Self) -> bool {
        self.sets.voters == other.sets.voters
            && self.sets.outgoing == other.sets.outgoing
            && self.sets.learners == other.sets.learners
    }
}

impl MemberInfo {
    fn is_empty(&self) -> bool {
        self.address.is_empty() && self.store == StoreId::default() && !self.returns
    }
}

const TOO_MANY: &str = "it has too many members; 1024 of a kind are the most";

fn sorted(nodes: impl IntoIterator<Item = NodeId>) -> Result<Box<[NodeId]>, MembershipError> {
    let mut nodes: Vec<NodeId> = nodes.into_iter().collect();
    nodes.sort_unstable();
    nodes.dedup();
    if nodes.len() > Membership::MEMBERS_MAX {
        return Err(MembershipError(TOO_MANY));
    }
    Ok(nodes.into())
}

#[cfg(test)]
mod tests;
