//! [`Membership`]: the voters and learners, their addresses, and their disks.

use std::sync::Arc;

use smallvec::SmallVec;
use thiserror::Error;

use crate::{Index, NodeId, StoreId, quorum};

mod byte_form;

/// The members of a cluster. Recorded in entries of kind [`EntryKind::Membership`](crate::EntryKind::Membership) and in snapshots.
///
/// During a change [`outgoing`](Self::outgoing) holds the old voters. An engine uses them in one of two ways. Either the old and the new
/// voters must both agree (joint consensus; Ongaro's thesis, section 4.3). Or the change takes effect at an index
/// ([`effective_from`](Self::effective_from)), and the old voters decide about the entries before it.
///
/// For each member it may also hold an **address**, which only the transport interprets, and the **store** that the member voted from. A
/// member that returns with another store has forgotten its votes.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct Membership {
    /// Shared, because every part of a node has a copy, and compares it with that of the engine.
    all: Arc<Members>,
    /// The first entry that the outgoing voters do not decide about, if the change takes effect at an index.
    effective_from: Option<Index>,
}

/// One allocation for the usual three.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
struct Members {
    voters: SmallVec<[NodeId; 3]>,
    outgoing: Box<[NodeId]>,
    learners: Box<[NodeId]>,
    /// Of members with known details only, in ascending order. Shared, so that a comparison with a copy is fast.
    infos: SmallVec<[MemberInfo; 3]>,
}

/// What is known of one member.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct MemberInfo {
    node: NodeId,
    /// Empty when unknown.
    address: Box<str>,
    /// Zero when unknown.
    store: StoreId,
    /// Only ever true of a learner.
    returns: bool,
}

/// Separates a member's new address from the one it is about to leave. A version that does not know this separator fails to connect until
/// the member has moved and the separator is gone.
const MOVES_FROM: char = '\u{1f}';

/// The sets form no membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("not a membership: {0}")]
pub struct MembershipError(&'static str);

impl Membership {
    /// The most members of one kind. Limits what a damaged count can allocate.
    pub const MEMBERS_MAX: usize = 1024;
    /// The longest address, in bytes.
    pub const ADDRESS_BYTES_MAX: usize = 255;
    /// The longest byte form.
    pub const BYTES_MAX: usize =
        1 + 5 * 4 + 8 + 3 * Self::MEMBERS_MAX * (8 + 8 + 8 + 16 + 1 + Self::ADDRESS_BYTES_MAX);

    /// A membership of voters only. Sorted and deduplicated.
    ///
    /// # Errors
    /// [`MembershipError`] beyond [`MEMBERS_MAX`](Self::MEMBERS_MAX).
    pub fn of_voters(voters: impl IntoIterator<Item = NodeId>) -> Result<Self, MembershipError> {
        Self::new(voters, [], [])
    }

    /// A membership from its three sets, each sorted and deduplicated. A learner that is also a voter counts as a voter. An outgoing
    /// voter may also be a learner: it becomes one when the change ends.
    ///
    /// # Errors
    /// [`MembershipError`] when a set exceeds [`MEMBERS_MAX`](Self::MEMBERS_MAX).
    pub fn new(
        voters: impl IntoIterator<Item = NodeId>,
        outgoing: impl IntoIterator<Item = NodeId>,
        learners: impl IntoIterator<Item = NodeId>,
    ) -> Result<Self, MembershipError> {
        let (voters, outgoing) = (sorted(voters)?, sorted(outgoing)?);
        let learners = sorted(learners.into_iter().filter(|node| !voters.contains(node)))?;
        let all =
            Members { voters: SmallVec::from_slice(&voters), outgoing, learners, infos: SmallVec::new() };
        Ok(Self { all: Arc::new(all), effective_from: None })
    }

    /// Sets the address of `node`; an empty one removes it.
    ///
    /// # Errors
    /// [`MembershipError`] when the node is no member, or the address exceeds
    /// [`ADDRESS_BYTES_MAX`](Self::ADDRESS_BYTES_MAX).
    pub fn with_address(mut self, node: NodeId, address: &str) -> Result<Self, MembershipError> {
        if address.len() > Self::ADDRESS_BYTES_MAX {
            return Err(MembershipError("an address is longer than 255 bytes"));
        }
        self.describe(node, |info| info.address = address.into())?;
        Ok(self)
    }

    /// Sets the address that `node` is about to move to. `former` is its current address, empty if unknown.
    ///
    /// # Errors
    /// [`MembershipError`] when the node is no member, or both addresses together are too long.
    pub fn with_move(self, node: NodeId, address: &str, former: &str) -> Result<Self, MembershipError> {
        self.with_address(node, &format!("{address}{MOVES_FROM}{former}"))
    }

    /// Sets the store of `node`; [`StoreId::default`] removes it.
    ///
    /// # Errors
    /// [`MembershipError`] when the node is no member.
    pub fn with_store(mut self, node: NodeId, store: StoreId) -> Result<Self, MembershipError> {
        self.describe(node, |info| info.store = store)?;
        Ok(self)
    }

    /// Makes this voter a learner that [returns](Self::returns).
    ///
    /// # Errors
    /// [`MembershipError`] when the node has no vote.
    pub fn with_return_of(self, voter: NodeId) -> Result<Self, MembershipError> {
        if !self.all.voters.contains(&voter) {
            return Err(MembershipError("a node is to have a vote back that has none to lose"));
        }
        let others = self.all.voters.iter().copied().filter(|node| *node != voter);
        let learners = self.all.learners.iter().copied().chain([voter]);
        let mut changed =
            Self::new(others, self.all.outgoing.iter().copied(), learners)?.with_member_info_of(&self);
        changed.effective_from = self.effective_from;
        changed.describe(voter, |info| info.returns = true)?;
        Ok(changed)
    }

    /// Adds the details that `other` has of these members and this membership lacks.
    #[must_use]
    pub fn with_member_info_of(mut self, other: &Self) -> Self {
        for known in &other.all.infos {
            // Skips nodes that are no members here.
            let _ = self.describe(known.node, |info| {
                if info.address.is_empty() {
                    info.address.clone_from(&known.address);
                }
                if info.store == StoreId::default() {
                    info.store = known.store;
                }
                info.returns |= known.returns;
            });
        }
        self
    }

    /// For an engine whose changes take effect at an index: `outgoing` decide about the entries before `effective_from`, and these voters
    /// about the rest.
    ///
    /// # Errors
    /// [`MembershipError`] beyond [`MEMBERS_MAX`](Self::MEMBERS_MAX).
    pub fn with_effect_from(
        mut self,
        outgoing: impl IntoIterator<Item = NodeId>,
        effective_from: Index,
    ) -> Result<Self, MembershipError> {
        Arc::make_mut(&mut self.all).outgoing = sorted(outgoing)?;
        self.effective_from = Some(effective_from);
        Ok(self)
    }

    /// Ends a change: removes the outgoing voters.
    #[must_use]
    pub fn without_outgoing(mut self) -> Self {
        let Members { voters, outgoing, learners, infos } = Arc::make_mut(&mut self.all);
        (*outgoing, self.effective_from) = (Box::default(), None);
        infos.retain(|known| voters.contains(&known.node) || learners.contains(&known.node));
        self
    }

    /// The first entry that these voters decide about, if the outgoing ones decide about those before. `None` if both must agree, and if
    /// there are no outgoing voters.
    pub const fn effective_from(&self) -> Option<Index> {
        self.effective_from
    }

    fn describe(
        &mut self,
        node: NodeId,
        change: impl FnOnce(&mut MemberInfo),
    ) -> Result<(), MembershipError> {
        if !self.contains(node) {
            return Err(MembershipError("a node is described that is no member"));
        }
        let Members { infos, learners, .. } = Arc::make_mut(&mut self.all);
        let found = infos.binary_search_by_key(&node, |known| known.node);
        let at = found.unwrap_or_else(|at| {
            let unknown =
                MemberInfo { node, address: Box::default(), store: StoreId::default(), returns: false };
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
        let at = self.all.infos.binary_search_by_key(&node, |known| known.node).ok()?;
        Some(&self.all.infos[at])
    }

    /// The address of `node`, if known.
    pub fn address(&self, node: NodeId) -> Option<&str> {
        let address = self.info(node)?.address.split(MOVES_FROM).next();
        address.filter(|address| !address.is_empty())
    }

    /// The address of `node` before its announced move to [`address`](Self::address), until the move is confirmed. Empty if it was
    /// unknown.
    pub fn moves_from(&self, node: NodeId) -> Option<&str> {
        self.info(node)?.address.split_once(MOVES_FROM).map(|(_, former)| former)
    }

    /// The store that `node` voted from, if known.
    pub fn store(&self, node: NodeId) -> Option<StoreId> {
        self.info(node).map(|known| known.store).filter(|store| *store != StoreId::default())
    }

    /// Whether `node` is a learner that lost its vote together with its disk, and gets it back once it holds the whole log again.
    pub fn returns(&self, node: NodeId) -> bool {
        self.info(node).is_some_and(|known| known.returns)
    }

    /// The voters, in ascending order.
    pub fn voters(&self) -> &[NodeId] {
        &self.all.voters
    }

    /// During a change: the voters before it. Otherwise empty.
    pub fn outgoing(&self) -> &[NodeId] {
        &self.all.outgoing
    }

    /// The members that receive the log but do not vote. During a change also the voters that it turns into learners.
    pub fn learners(&self) -> &[NodeId] {
        &self.all.learners
    }

    /// Whether a change is under way.
    pub fn is_joint(&self) -> bool {
        !self.all.outgoing.is_empty()
    }

    /// Whether `node` has a vote, in the old set or the new.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.all.voters.contains(&node) || self.all.outgoing.contains(&node)
    }

    /// Whether `node` is a member.
    pub fn contains(&self, node: NodeId) -> bool {
        self.is_voter(node) || self.all.learners.contains(&node)
    }

    /// All members, each once: voters, then outgoing voters, then learners.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        let leaving = self.all.outgoing.iter().filter(|node| !self.all.voters.contains(node));
        let learning = self.all.learners.iter().filter(|node| !self.all.outgoing.contains(node));
        self.all.voters.iter().chain(leaving).chain(learning).copied()
    }

    /// Whether `holds` is true of a quorum: a majority of the voters and, during a change, also of the outgoing voters.
    pub fn quorum_holds(&self, mut holds: impl FnMut(NodeId) -> bool) -> bool {
        quorum::majority_holds(&self.all.voters, &mut holds)
            && (self.all.outgoing.is_empty() || quorum::majority_holds(&self.all.outgoing, holds))
    }

    /// The largest value that a quorum has reached. `None` without voters. `scratch` is working space.
    pub fn quorum_reached<V: Ord + Copy>(
        &self,
        scratch: &mut Vec<V>,
        mut reached: impl FnMut(NodeId) -> V,
    ) -> Option<V> {
        let incoming = quorum::majority_reached(&self.all.voters, scratch, &mut reached)?;
        if self.all.outgoing.is_empty() {
            return Some(incoming);
        }
        Some(incoming.min(quorum::majority_reached(&self.all.outgoing, scratch, reached)?))
    }

    /// Whether one is an unchanged clone of the other. Unlike `==`, it reads none of the members.
    #[doc(hidden)]
    #[inline]
    pub fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.all, &other.all) && self.effective_from == other.effective_from
    }

    /// Whether both have the same voters, outgoing voters and learners, regardless of details.
    pub fn has_same_members(&self, other: &Self) -> bool {
        (&self.all.voters, &self.all.outgoing, &self.all.learners)
            == (&other.all.voters, &other.all.outgoing, &other.all.learners)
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
