//! The checks that a [`Tablet`], the state machine of a partition, applies to a prepare or a commit
//! of two-phase commit. Serializability depends only on these checks and on the locks.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_partitions::KeyRange;

use crate::mutation::mutated;
use crate::name::Attempt;
use crate::protocol::{Access, Answer, Conditions, HeldKey, Probe, Refusal, Reply, Write};
use crate::range::successor;
use crate::tablet::Tablet;
use crate::tablet::version_map::version_bytes;
use crate::time::HybridTime;

/// The kind of step that is validated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The step locks the keys and ranges that it has read.
    Prepare,
    /// The step applies its writes at once, and takes no locks.
    Commit,
}

impl Tablet {
    /// Checks that everything that the attempt has read is current, and that no lock, queue or
    /// limit rejects the attempt. A conflict with a lock names that lock.
    pub(super) fn validate(
        &self,
        phase: Phase,
        attempt: &Attempt,
        accesses: &[Access],
        conditions: &Conditions,
    ) -> Result<(), Reply> {
        if self.is_loading() {
            return Err(Reply::Refused(Refusal::Loading));
        }
        for access in accesses {
            self.validate_access(phase, attempt, access, conditions)?;
        }
        let mut has_changed = conditions
            .values
            .iter()
            .any(|(key, value)| self.newest_value(key) != *value);
        has_changed &= !mutated("tablet/values-unchecked");
        if has_changed {
            return Err(Reply::Conflict(None));
        }
        if !conditions.ranges.is_empty() {
            self.validate_ranges(phase, attempt, accesses, conditions)?;
        }
        self.check_growth(accesses)
    }

    fn newest_value(&self, key: &Bytes) -> Option<Bytes> {
        self.versions.at(key, HybridTime::MAX).value
    }

    /// Returns true if the newest version of `key` is not the version with the timestamp `read`.
    fn has_changed(&self, key: &Bytes, read: Option<HybridTime>) -> bool {
        read.is_some_and(|read| read != self.versions.at(key, HybridTime::MAX).time)
    }

    /// Returns a lock of another attempt that conflicts with a read or a write of `key`.
    fn conflicting_lock(&self, attempt: &Attempt, key: &Bytes, is_write: bool) -> Option<HeldKey> {
        let on_key = self.locks.conflicting_lock(attempt, key, is_write);
        // Range locks are read locks, so they conflict only with writes.
        if on_key.is_some() || !is_write {
            return on_key;
        }
        self.range_locks.conflicting_lock(attempt, key)
    }

    /// Checks one key against its locks, its newest version, and its queue. Transactions queue for
    /// a contended key, and `conditions.tickets` has this attempt's places in such queues.
    fn validate_access(
        &self,
        phase: Phase,
        attempt: &Attempt,
        Access { key, read, write }: &Access,
        conditions: &Conditions,
    ) -> Result<(), Reply> {
        if mutated("tablet/blind-write-ignores-locks") {
            let Some(_) = read else { return Ok(()) };
        }
        // A read that is validated at the commit takes no lock, so it cannot delay the queue.
        let mut is_out_of_turn = (write.is_some() || phase == Phase::Prepare)
            && self
                .queues
                .rejects(key, write.is_some(), &conditions.tickets);
        is_out_of_turn &= !mutated("tablet/queue-ignored");
        if is_out_of_turn {
            return Err(Reply::Conflict(None));
        }
        if let Some(held_key) = self.conflicting_lock(attempt, key, write.is_some()) {
            return Err(Reply::Conflict(Some(held_key)));
        }
        let mut has_changed = self.has_changed(key, *read);
        has_changed &= !mutated("tablet/reads-unchecked");
        if has_changed {
            Err(Reply::Conflict(None))
        } else {
            Ok(())
        }
    }

    /// Checks for phantoms. A scan records each key that it returns as a read, and those reads are
    /// validated separately. So a range is unchanged if the attempt has read every key that exists
    /// in the range, and no other attempt has prepared a write there.
    fn validate_ranges(
        &self,
        phase: Phase,
        attempt: &Attempt,
        accesses: &[Access],
        conditions: &Conditions,
    ) -> Result<(), Reply> {
        let read = accesses
            .iter()
            .filter(|access| access.read.is_some())
            .map(|access| &access.key);
        let read: BTreeSet<&Bytes> = read
            .chain(conditions.values.iter().map(|(key, _)| key))
            .collect();
        for part in &conditions.ranges {
            let mut writer = self.locks.writer_in(&part.range, attempt);
            if mutated("tablet/prepared-insert-ignored") {
                writer = None;
            }
            if writer.is_some() {
                return Err(Reply::Conflict(writer));
            }
            let mut has_phantom = self.live_keys(&part.range).any(|key| !read.contains(key));
            has_phantom &= !mutated("tablet/phantoms-unchecked");
            if has_phantom {
                return Err(Reply::Conflict(None));
            }
        }
        if phase == Phase::Prepare
            && let Some(held_key) = self.range_locks.excess_lock(attempt)
        {
            return Err(Reply::Conflict(Some(held_key)));
        }
        Ok(())
    }

    /// Returns the keys in `range` that currently have a value.
    pub(super) fn live_keys<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a Bytes> {
        let first = self.versions.next_key(&range.start.0);
        std::iter::successors(first, |key| self.versions.next_key(&successor(key)))
            .take_while(|key| range.contains(key))
            .filter(|key| self.newest_value(key).is_some())
    }

    /// While a host is full, rejects writes that add more bytes than they remove.
    fn check_growth(&self, accesses: &[Access]) -> Result<(), Reply> {
        let Err(refusal) = self.check_alarms() else {
            return Ok(());
        };
        let bytes =
            |key, value: Option<&Bytes>| value.map_or(0, |value| version_bytes(key, Some(value)));
        let mut added = 0;
        let mut removed = 0;
        for access in accesses {
            if let Some(Write(value)) = &access.write {
                added += bytes(&access.key, value.as_ref());
                removed += bytes(&access.key, self.newest_value(&access.key).as_ref());
            }
        }
        if added > removed {
            Err(refusal)
        } else {
            Ok(())
        }
    }

    /// Fails while a host with a replica of this tablet is full.
    pub(super) fn check_alarms(&self) -> Result<(), Reply> {
        match self.alarms.keys().next() {
            Some(host) => Err(Reply::Refused(Refusal::Full(*host))),
            None => Ok(()),
        }
    }

    /// Returns the keys of a failed attempt that would fail it again.
    pub(super) fn contended(&self, probes: Vec<Probe>, attempt: Option<u64>) -> Answer {
        let mut queued = Vec::new();
        let mut changed = Vec::new();
        for Probe {
            key,
            read,
            is_write,
        } in probes
        {
            if self.queues.rejects(&key, is_write, &[]) {
                queued.push(key);
            } else if self.has_changed(&key, read)
                || self.locks.is_locked_against(&key, is_write, attempt)
            {
                changed.push(key);
            }
        }
        Answer::Contended { queued, changed }
    }
}
