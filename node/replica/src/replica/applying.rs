//! What is committed goes to the state machine, in order; and snapshots of its state take the place of the log.

use consensus_api::{
    Engine, Entry, EntryKind, Error, Event, Index, LogTime, Membership, SnapshotMark, StorageError, Time,
};

use crate::cluster_version::ClusterVersion;
use crate::replica::apply::Apply;
use crate::replica::apply::retention::NOWHERE;
use crate::replica::{ApplyWork, Load, LoadPurpose, Replica};
use crate::status::SNAPSHOT_FAILED;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Gives committed entries to the state machine, within its budgets: those that are durable here, and others if it may run ahead.
    pub(crate) fn apply_committed(&mut self) {
        let durable = self.log.durable_commit();
        self.apply.queue.durable_upto(durable);
        while self.apply.queue.next() <= self.log.commit && self.apply.queue.has_room() {
            let next = self.apply.queue.next();
            let is_ahead = next > durable;
            if is_ahead && !self.apply.queue.may_run_ahead() {
                break;
            }
            let entry = self.apply.queue.take_loaded().or_else(|| self.log.cache.get(next).cloned());
            let Some(entry) = entry else {
                if is_ahead {
                    break;
                }
                return self.apply.queue.read_upto(durable, self.log.blocks.epoch(), &mut self.cx);
            };
            if next == Index(1)
                && let Err(cause) = self.members.before_log.check(&self.cx)
            {
                return self.stop(cause);
            }
            self.apply.queue.hand_over(entry.record_len(), durable);
            if let Some(members) = membership_in(&entry) {
                self.members.learn(self.cx.now, entry.index, members);
            }
            if !self.members.is_steady() {
                self.members.removal.reached(self.cx.now, next);
            }
            self.requests.forwarding.clocks.pass_entry(self.cx.now, &entry);
            if let Some(version) = ClusterVersion::agreed_in(&entry) {
                ClusterVersion::cluster_id_in(&entry)
                    .into_iter()
                    .for_each(|id| self.cluster_id_committed(id));
                self.version_agreed(version);
            }
            let tickets = self.requests.proposals.take(entry.proposal);
            self.out.apply.push(ApplyWork::Entry { entry, tickets });
        }
        self.requests.given_before(self.apply.queue.next());
        // A node that waits to be added does not know yet which members a snapshot would have to record.
        let is_due = self.apply.queue.is_snapshot_due() && !self.engine.membership().voters().is_empty();
        // Nor may a snapshot hold what this node's log does not.
        if is_due && self.apply.queue.next() <= durable.next() && self.apply.queue.snapshot_due() {
            self.out.apply.push(ApplyWork::Snapshot);
        }
    }

    /// The driver has carried out an [`Action::Load`](crate::Action::Load), or could not.
    pub fn loaded(&mut self, now: Time, load: &Load, entries: Result<Vec<Entry>, StorageError>) {
        self.cx.now = now;
        let entries = match entries {
            Ok(entries) => entries,
            Err(error) => return self.stop(format!("the log cannot be read: {error}")),
        };
        match load.purpose {
            LoadPurpose::Peer(to) => {
                self.log.blocks.loaded(to, load.epoch, entries);
                self.step(Event::Loaded { to });
            }
            LoadPurpose::Apply => {
                let first = load.range.start;
                if first == self.apply.queue.next()
                    && entries.first().is_none_or(|entry| entry.index != first)
                {
                    return self.stop(format!("the log lacks entry {first}, which is committed"));
                }
                self.apply.queue.loaded(first, entries);
            }
        }
    }

    /// The state machine has applied everything up to `index`.
    pub fn applied(&mut self, index: Index) {
        self.apply.queue.applied_upto(index);
    }

    /// The agreed version, according to the snapshot that the state machine was restored from. Entries need no such report.
    pub fn version_agreed(&mut self, version: ClusterVersion) {
        self.members.versions.agree(version);
        self.store_origin();
    }

    /// The log has reached this time, according to an entry or a snapshot.
    pub fn log_time_passes(&mut self, now: Time, time: LogTime) {
        self.requests.forwarding.clocks.pass(now, time);
    }

    /// Takes a snapshot of all that this node has handed to its state machine so far, unless there is one. `ticket` comes
    /// back in [`Action::AnswerSnapshot`](crate::Action::AnswerSnapshot).
    pub fn take_snapshot(&mut self, ticket: u64) {
        let is_member = self.members.bootstrap.is_none() && !self.engine.membership().voters().is_empty();
        self.apply.take_snapshot(ticket, is_member, &mut self.cx);
    }

    /// The snapshot that [`ApplyWork::Snapshot`] asked for is durable, or could not be taken.
    pub fn snapshot_taken(&mut self, now: Time, mark: Result<SnapshotMark, String>) {
        self.cx.now = now;
        self.apply.queue.snapshot_ended();
        self.cx.notes.clear_snapshot_failure();
        if self.is_saving_initial_state() {
            return self.initial_state_saved(mark.map(|mark| mark.index));
        }
        match mark {
            Ok(mark) => {
                self.apply.snapshot = self.apply.snapshot.max(mark.index);
                if mark.index <= self.cx.standing.commit {
                    self.trim_log(Some(mark));
                }
            }
            Err(cause) => {
                self.note(format!("{SNAPSHOT_FAILED}{cause}"));
                let error = Error::Refused { reason: format!("a snapshot could not be taken: {cause}") };
                self.apply.fail_snapshot_waiters(&error, &mut self.cx);
            }
        }
    }

    /// Has the log trimmed behind a new snapshot of this node, as far as other members allow. Without a new one: behind the last, once they
    /// need less.
    #[cold]
    pub(crate) fn trim_log(&mut self, new: Option<SnapshotMark>) {
        let Apply { queue, retention, .. } = &mut self.apply;
        // On a full disk, room comes first.
        let needed = if self.log.disk_space.is_full() {
            NOWHERE
        } else {
            retention.needed(self.cx.now).min(self.transfers.needed())
        };
        let is_free = |mark: &mut SnapshotMark| needed > mark.index;
        let Some(mark) = new.or_else(|| retention.kept_behind.take_if(is_free)) else { return };
        let keep_from = queue.keep_from(mark.index, needed);
        retention.kept_behind = (needed <= mark.index).then(|| mark.clone());
        self.step(Event::SnapshotTaken { mark, keep_from });
    }
}

fn membership_in(entry: &Entry) -> Option<Membership> {
    (entry.kind == EntryKind::Membership).then(|| Membership::decode(&entry.body).ok()).flatten()
}
