//! Which membership is in force, and what follows from it for this member.

use consensus_api::mutation::mutated;
use consensus_api::{
    Effects, Entry, EntryKind, Generation, Index, LogTime, Membership, NodeId, ProposalId, TrackedLog,
    UnhashedTime,
};

use crate::Message;
use crate::log::Terms as _;
use crate::progress::Peer;
use crate::raft::{Raft, State};

/// The newest membership in the log, committed or not; else the snapshot's; else the initial one. An uncommitted one is rolled back by
/// truncating its entry.
pub(crate) fn in_force(log: &TrackedLog, initial_members: &Membership) -> Result<Membership, String> {
    log.membership_as_of(log.last(), initial_members)
}

/// The entry that holds that membership, or the last one of the snapshot.
pub(crate) fn recorded_at(log: &TrackedLog) -> (Index, Generation) {
    match (log.memberships().last(), log.snapshot()) {
        (Some(entry), _) => (entry.index, entry.generation),
        (None, Some(mark)) => (mark.index, mark.generation),
        (None, None) => (Index::ZERO, Generation::ZERO),
    }
}

impl Raft {
    /// Whether this member is a quorum by itself.
    pub(crate) fn is_only_voter(&self) -> bool {
        self.membership.quorum_holds(|member| member == self.node)
    }

    /// Whether this member may start an election: it is a voter, or was one before a membership that is not known to be committed. The
    /// voters that such a membership removes may be the only ones that hold it, and then no other member could be elected (thesis, section
    /// 4.2.2).
    pub(crate) fn may_campaign(&self) -> bool {
        self.membership.is_voter(self.node)
            || self.is_membership_open()
                && self
                    .log
                    .membership_as_of(self.membership_at.0.prev(), &self.initial_members)
                    .is_ok_and(|before| before.is_voter(self.node))
    }

    /// Whether a membership is committed but not yet applied. Until it is, this member starts no election: it might lead under one
    /// configuration while the program around it still uses another (tikv/raft-rs#226).
    pub(crate) fn has_unapplied_membership(&self) -> bool {
        let newest_committed = self.log.memberships().iter().rev().find(|entry| entry.index <= self.commit);
        newest_committed.is_some_and(|entry| entry.index > self.applied)
    }

    /// Brings the membership in force up to date after a change of the log, for which a configuration counts from the
    /// moment it is appended, and no longer once it is truncated (thesis, section 4.1).
    pub(crate) fn refresh_membership(&mut self, effects: &mut Effects<Message>) {
        let at = recorded_at(&self.log);
        if at == self.membership_at {
            return;
        }
        match in_force(&self.log, &self.initial_members) {
            Ok(membership) => self.membership = membership,
            Err(problem) => effects.fatal = Some(problem),
        }
        self.membership_at = at;
        self.refresh_peers();
        // A quorum may be smaller now, and have what a larger one still lacked (raft-rs#363).
        self.advance_leader_commit(effects);
        self.answer_reads(effects);
    }

    /// Appends a membership to the log of this leader. From now on it counts.
    pub(crate) fn append_membership(
        &mut self,
        proposal: ProposalId,
        membership: &Membership,
        effects: &mut Effects<Message>,
    ) {
        let mut entry = Entry::new(EntryKind::Membership, 0, proposal, LogTime::ZERO, membership.encode());
        (entry.generation, entry.index) = (self.generation(), self.log.last().next());
        self.log.append(self.timers.now, entry, effects);
        self.refresh_membership(effects);
    }

    /// A leader sends to every member; and for a while to removed ones, so that they learn of their removal and start no elections.
    fn refresh_peers(&mut self) {
        let Self { node, membership, log, timers, state: State::Leader(leading), .. } = self else { return };
        let peers = &mut leading.peers;
        for id in membership.members().filter(|member| member != node) {
            let store = membership.store(id);
            let anew = Peer::new((id, store), log.last(), timers.now);
            match peers.binary_search_by_key(&id, |peer| peer.id) {
                Ok(at) => {
                    let mut is_replaced = peers[at].has_another_disk(store);
                    is_replaced &= !mutated("raft/peer-outlives-its-disk");
                    // If it was added again it may have another disk, too, and then nothing that was known of it holds.
                    if is_replaced || peers[at].leaving.is_some() {
                        peers[at] = anew;
                    }
                    peers[at].store = store;
                }
                Err(at) => peers.insert(at, anew),
            }
        }
        for peer in peers.iter_mut().filter(|peer| !membership.contains(peer.id)) {
            peer.leaving = peer.leaving.or(Some(UnhashedTime(timers.now)));
        }
    }

    /// Forgets removed members that know of their removal, or have had the time to learn of it.
    pub(crate) fn forget_leaving_peers(&mut self) {
        let Self { membership_at, timers, state: State::Leader(leading), .. } = self else { return };
        let patience = timers.timing.election_timeout_max;
        let knows = |peer: &Peer| peer.matched >= membership_at.0 && peer.commit_sent >= membership_at.0;
        let late = |since: UnhashedTime| timers.now.since(since.0) >= patience;
        leading.peers.retain(|peer| peer.leaving.is_none_or(|since| !knows(peer) && !late(since)));
    }

    /// The best successor of this leader, among the voters that answered lately: by priority, then by log.
    pub(crate) fn transfer_target(&self) -> Option<NodeId> {
        let State::Leader(leading) = &self.state else { return None };
        let alive = |peer: &&Peer| !self.timers.is_long_ago(peer.contact.0);
        let voters = leading.peers.iter().filter(|peer| self.membership.voters().contains(&peer.id));
        let best =
            voters.filter(alive).max_by_key(|peer| (peer.priority, peer.matched, u64::MAX - peer.id.0));
        best.map(|peer| peer.id)
    }
}
