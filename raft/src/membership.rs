//! The active membership, and its consequences for campaigning and for the leader's peers.

use std::cmp::Reverse;

use quorate_consensus_api::{
    Effects, Entry, EntryKind, Generation, Index, LogTime, Membership, NodeId, ProposalId,
    UnhashedTime,
};
use quorate_engine::TrackedLog;
use quorate_mutation::mutated;

use crate::Message;
use crate::log::RaftLog as _;
use crate::progress::Peer;
use crate::raft::{Raft, State};

/// The position of a log entry. The generation tells an entry from its replacement at that index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct EntryPosition {
    pub(crate) index: Index,
    generation: Generation,
}

/// Returns the active membership: the newest membership in the log, committed or not, else the
/// snapshot's membership, else `initial_members`. Truncating an uncommitted membership entry
/// therefore rolls the membership back.
pub(crate) fn active(log: &TrackedLog, initial_members: &Membership) -> Result<Membership, String> {
    log.membership_as_of(log.last(), initial_members)
}

/// Returns the position of the active membership's entry, or of the snapshot's last entry, or 0 for
/// the initial membership.
pub(crate) fn recorded_at(log: &TrackedLog) -> EntryPosition {
    let (index, generation) = match (log.memberships().last(), log.snapshot()) {
        (Some(entry), _) => (entry.index, entry.generation),
        (None, Some(mark)) => (mark.index, mark.generation),
        (None, None) => (Index::ZERO, Generation::ZERO),
    };
    EntryPosition { index, generation }
}

impl Raft {
    /// Returns whether this member is a quorum by itself.
    pub(crate) fn is_only_voter(&self) -> bool {
        self.membership.quorum_holds(|member| member == self.node)
    }

    /// Returns whether this member may campaign: it is a voter, or an uncommitted membership
    /// removed it from the voters.
    ///
    /// The removed voters may be the only members that hold the uncommitted membership, and then no
    /// other member could be elected (thesis, section 4.2.2).
    pub(crate) fn may_campaign(&self) -> bool {
        self.membership.is_voter(self.node)
            || self.is_membership_uncommitted()
                && self
                    .log
                    .membership_as_of(self.membership_at.index.prev(), &self.initial_members)
                    .is_ok_and(|before| before.is_voter(self.node))
    }

    /// Returns whether a membership is committed but not yet applied. Until it is applied, this
    /// member does not campaign, because it could lead under a different membership than the
    /// application uses (tikv/raft-rs#226).
    pub(crate) fn has_unapplied_membership(&self) -> bool {
        let newest_committed = self
            .log
            .memberships()
            .iter()
            .rev()
            .find(|entry| entry.index <= self.commit);
        newest_committed.is_some_and(|entry| entry.index > self.applied)
    }

    /// Updates the active membership after a change of the log. A membership is active as soon as
    /// it is appended, and is rolled back if its entry is truncated (thesis, section 4.1).
    pub(crate) fn refresh_membership(&mut self, effects: &mut Effects<Message>) {
        let at = recorded_at(&self.log);
        if at == self.membership_at {
            return;
        }
        match active(&self.log, &self.initial_members) {
            Ok(membership) => self.membership = membership,
            Err(problem) => effects.fatal = Some(problem),
        }
        self.membership_at = at;
        self.refresh_peers();
        // A smaller quorum may already have the entries and confirmations that the old quorum
        // lacked (raft-rs#363).
        self.advance_leader_commit(effects);
        self.complete_reads(effects);
    }

    /// Appends a membership to this leader's log, which makes the membership active.
    pub(crate) fn append_membership(
        &mut self,
        proposal: ProposalId,
        membership: &Membership,
        effects: &mut Effects<Message>,
    ) {
        let mut entry = Entry::new(
            EntryKind::Membership,
            0,
            proposal,
            LogTime::ZERO,
            membership.encode(),
        );
        entry.generation = self.generation();
        entry.index = self.log.last().next();
        self.log.append(self.timers.now, entry, effects);
        self.refresh_membership(effects);
    }

    /// Updates the leader's peers to the active membership. Removed members remain peers for a
    /// while, so that they learn of their removal and do not campaign.
    fn refresh_peers(&mut self) {
        let Self {
            node,
            membership,
            log,
            timers,
            state: State::Leader(leading),
            ..
        } = self
        else {
            return;
        };
        let peers = &mut leading.peers;
        for id in membership.members().filter(|member| member != node) {
            let store = membership.store(id);
            let fresh = Peer::new(id, store, log.last(), timers.now);
            match peers.binary_search_by_key(&id, |peer| peer.id) {
                Ok(at) => {
                    let mut is_replaced = peers[at].has_other_store(store);
                    is_replaced &= !mutated("raft/peer-outlives-its-disk");
                    // A member that was added again may also have a different store, so its old
                    // progress is invalid.
                    if is_replaced || peers[at].removed_at.is_some() {
                        peers[at] = fresh;
                    }
                    peers[at].store = store;
                }
                Err(at) => peers.insert(at, fresh),
            }
        }
        for peer in peers
            .iter_mut()
            .filter(|peer| !membership.contains(peer.id))
        {
            peer.removed_at = peer.removed_at.or(Some(UnhashedTime(timers.now)));
        }
    }

    /// Drops the removed peers that have learned of their removal, or were removed at least the
    /// maximum election timeout ago.
    pub(crate) fn drop_removed_peers(&mut self) {
        let Self {
            membership_at,
            timers,
            state: State::Leader(leading),
            ..
        } = self
        else {
            return;
        };
        let timeout = timers.timing.election_timeout_max;
        let knows_removal = |peer: &Peer| {
            peer.matched >= membership_at.index && peer.commit_sent >= membership_at.index
        };
        let has_timed_out = |since: UnhashedTime| timers.now.since(since.0) >= timeout;
        leading.peers.retain(|peer| match peer.removed_at {
            None => true,
            Some(since) => !knows_removal(peer) && !has_timed_out(since),
        });
    }

    /// Returns the best target for a leadership transfer among the voters that responded recently,
    /// by impairment, then by priority, and then by match index.
    pub(crate) fn transfer_target(&self) -> Option<NodeId> {
        let State::Leader(leading) = &self.state else {
            return None;
        };
        let alive = |peer: &&Peer| !self.timers.is_long_ago(peer.contact.0);
        let voters = leading
            .peers
            .iter()
            .filter(|peer| self.membership.voters().contains(&peer.id));
        // Among equal voters, the lowest node ID wins.
        let best = voters.filter(alive).max_by_key(|peer| {
            (
                Reverse(peer.impairment),
                peer.priority,
                peer.matched,
                Reverse(peer.id),
            )
        });
        best.map(|peer| peer.id)
    }
}
