//! The follower's side of replication: the consistency check, conflicts, acknowledgements (thesis,
//! section 3.5).

use quorate_consensus_api::{
    After, Effects, Entry, EntryKind, Generation, Index, Membership, NodeId, Op,
};
use quorate_engine::ReadRound;
use quorate_mutation::mutated;

use crate::log::RaftLog as _;
use crate::raft::Raft;
use crate::{Body, Message};

impl Raft {
    /// Handles `AppendEntries` from the leader of the current term. Without entries, the message
    /// probes whether the logs match at `prev`.
    #[allow(clippy::too_many_arguments, reason = "the fields of the message")]
    pub(crate) fn on_append(
        &mut self,
        from: NodeId,
        prev: Index,
        prev_generation: Generation,
        commit: Index,
        round: ReadRound,
        entries: &mut [Entry],
        effects: &mut Effects<Message>,
    ) {
        if !self.is_well_formed(prev, prev_generation, entries) {
            return; // a correct leader never sends this message, so treat it as lost
        }
        let local_generation = self.log.generation_at(prev);
        if prev <= self.commit
            && local_generation.is_some_and(|local_generation| local_generation != prev_generation)
        {
            self.fail_on_committed_conflict(prev, effects);
            return;
        }
        // Up to the commit index, this log matches every leader's log (leader completeness), even
        // where it is compacted.
        if prev > self.commit && local_generation != Some(prev_generation) {
            let (hint, hint_term) = self.log.find_conflict_hint(
                prev.min(self.log.last()),
                crate::Term(prev_generation.round),
            );
            self.send(
                from,
                Body::Rejected {
                    prev,
                    hint,
                    hint_term,
                    round,
                },
                effects,
            );
            return;
        }
        if !self.append_new_entries(entries, effects) {
            return;
        }
        // Acknowledge only the entries that this message covers, never later entries that happen to
        // be in the local log.
        let covered = prev.plus(entries.len() as u64);
        let mut matched = covered.max(self.commit);
        if mutated("raft/ack-of-the-own-tail") {
            matched = matched.max(self.log.last());
        }
        let accepted = Message {
            term: self.term,
            body: Body::Accepted { matched, round },
        };
        let mut after = After::Durable(effects.newest_write());
        if mutated("raft/ack-before-sync") {
            after = After::Now;
        }
        effects.send(from, after, accepted);
        if mutated("raft/commit-of-a-stale-suffix") {
            matched = self.log.last();
        }
        self.commit_upto(commit.min(matched), effects);
    }

    /// Appends the entries that the log lacks, after truncating any conflict. Returns `false` if
    /// the leader contradicts a committed entry.
    fn append_new_entries(
        &mut self,
        entries: &mut [Entry],
        effects: &mut Effects<Message>,
    ) -> bool {
        let now = self.timers.now;
        let is_in_log = |entry: &&Entry| {
            let mut agrees = self.log.agrees_at(entry.index, entry.generation);
            agrees |= mutated("raft/conflict-kept") && entry.index <= self.log.last();
            agrees &= !mutated("raft/old-append-truncates") || entry.index <= self.commit;
            agrees || entry.index <= self.log.compacted()
        };
        let existing = entries.iter().take_while(is_in_log).count();
        let new = &mut entries[existing..];
        let Some(first) = new.first() else {
            return true;
        };
        if first.index <= self.commit {
            self.fail_on_committed_conflict(first.index, effects);
            return false;
        }
        // Truncate only on a conflict, so that a delayed message cannot remove the entries of newer
        // messages.
        let mut may_change_members = first.index <= self.log.last();
        if may_change_members {
            self.log.write(now, Op::TruncateFrom(first.index), effects);
        }
        for entry in new {
            may_change_members |= entry.kind == EntryKind::Membership;
            let body = std::mem::take(&mut entry.body);
            self.log.append(now, Entry { body, ..*entry }, effects);
        }
        if may_change_members {
            self.refresh_membership(effects);
        }
        true
    }

    /// Advances the commit index to the leader's `commit`, but only if the local entry at that
    /// index has `generation`.
    pub(crate) fn learn_commit(
        &mut self,
        commit: Index,
        generation: Generation,
        effects: &mut Effects<Message>,
    ) {
        if self.log.agrees_at(commit, generation) {
            self.commit_upto(commit, effects);
        }
    }

    /// Returns whether a correct leader could have sent `entries`: they have no gap, and their
    /// terms neither decrease nor exceed the current term.
    fn is_well_formed(&self, prev: Index, prev_generation: Generation, entries: &[Entry]) -> bool {
        let mut index = prev;
        let mut generation = prev_generation;
        for entry in entries {
            let follows = entry.index.0.checked_sub(1) == Some(index.0)
                && (entry.generation == generation || entry.generation.round > generation.round);
            if !follows {
                return false;
            }
            if entry.kind == EntryKind::Membership && Membership::decode(&entry.body).is_err() {
                return false;
            }
            index = entry.index;
            generation = entry.generation;
        }
        generation.round <= self.term.0
    }

    /// Stops the engine, because the leader has a different entry at the committed `index`.
    fn fail_on_committed_conflict(&self, index: Index, effects: &mut Effects<Message>) {
        let leader = self.leader.unwrap_or_default();
        effects.is_conflict = true;
        effects.fatal = Some(format!(
            "the leader, node {leader}, has another entry {index} than the one committed here: a member's disk was \
            restored to an earlier state, or two clusters share their ids"
        ));
    }
}
