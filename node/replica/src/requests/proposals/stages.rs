//! Follows the entries of this node through the [`Stage`]s. No decision depends on a stage.

use std::collections::VecDeque;

use quorate_consensus_api::{Batch, Index, Op, Time, WriteSeq};

use super::{PendingBatch, Proposals};
use crate::requests::stage::{Stage, StageObserver};
use crate::requests::waiting_list::WaitingList;

/// The progress of a batch in its current attempt.
#[derive(Default, Debug)]
pub(super) struct Progress {
    /// The newest write that the batch waits for, until that write is durable.
    write: Option<WriteSeq>,
    is_committed: bool,
}

/// The events that the entries in flight wait for. They are ordered, so that an event costs nothing
/// for the entries that it does not concern. An entry is named by its sequence number.
#[derive(Debug)]
pub(super) struct AwaitedEvents {
    writes: VecDeque<(WriteSeq, u64)>,
    commits: WaitingList<Index, (Index, u64)>,
    /// Whether a batch that waits for a retry may not be in [`Stage::Queue`] yet.
    pub(super) has_new_retries: bool,
}

impl AwaitedEvents {
    pub(super) const fn new() -> Self {
        Self {
            writes: VecDeque::new(),
            commits: WaitingList::new(),
            has_new_retries: false,
        }
    }

    /// Frees the unused capacity.
    pub(super) fn shrink(&mut self) {
        self.writes.shrink_to_fit();
        if self.commits.is_empty() {
            self.commits = WaitingList::new();
        }
    }
}

impl<P> PendingBatch<P> {
    /// Reports `stage` to `observer`, unless the batch is in that stage already.
    pub(super) fn enter(&mut self, stage: Stage, now: Time, observer: StageObserver<P>) {
        if self.stage != stage {
            self.stage = stage;
            observer(&mut self.batch.tickets, stage, now);
        }
    }
}

impl<P> Proposals<P> {
    /// Records that the entry `sequence` is proposed. It is in `stage` until it waits for a write.
    pub(crate) fn mark_proposed(&mut self, sequence: u64, stage: Stage, now: Time) {
        if let Some(pending) = self.in_flight.get_mut(sequence)
            && pending.progress.write.is_none()
        {
            pending.enter(stage, now, self.observer);
        }
    }

    /// Records that the entries of this node in `batch` wait for its write `seq`. On an engine
    /// without a leader, the newest entry also waits for the write of a promise.
    pub(crate) fn mark_writing(
        &mut self,
        seq: WriteSeq,
        batch: &Batch,
        has_leader: bool,
        now: Time,
    ) {
        if self.in_flight.is_empty() {
            return;
        }
        for op in batch.ops() {
            match op {
                Op::Put(entry) => {
                    // Another entry may have had this index.
                    self.awaited.commits.remove(entry.index);
                    let sequence = entry.proposal.sequence;
                    if self.is_own_proposal(entry.proposal) && self.await_write(sequence, seq, now)
                    {
                        let commit = (entry.index, sequence);
                        self.awaited.commits.insert(entry.index, commit);
                    }
                }
                Op::HardState(_) if !has_leader => {
                    self.await_write(self.sequence, seq, now);
                }
                _ => {}
            }
        }
    }

    /// Makes the entry `sequence` wait for the write `seq`. Returns false, and does nothing, if the
    /// entry is committed or no caller waits for it.
    fn await_write(&mut self, sequence: u64, seq: WriteSeq, now: Time) -> bool {
        let Some(pending) = self.in_flight.get_mut(sequence) else {
            return false;
        };
        if pending.progress.is_committed || pending.batch.tickets.is_empty() {
            return false;
        }
        pending.progress.write = Some(seq);
        pending.enter(Stage::Sync, now, self.observer);
        self.awaited.writes.push_back((seq, sequence));
        true
    }

    /// Returns whether [`update_stages`](Self::update_stages) may have work.
    #[inline]
    pub(crate) fn awaits_events(&self) -> bool {
        let awaited = &self.awaited;
        awaited.has_new_retries || !awaited.writes.is_empty() || !awaited.commits.is_empty()
    }

    /// Moves the batches that are committed, durable or rejected to their next stages.
    /// `may_run_ahead` says whether the state machine may get entries that are not durable here.
    pub(crate) fn update_stages(
        &mut self,
        now: Time,
        commit: Index,
        is_durable: impl Fn(WriteSeq) -> bool,
        may_run_ahead: bool,
    ) {
        loop {
            let first = self.awaited.commits.values().next().copied();
            let Some((index, sequence)) = first.filter(|(index, _)| *index <= commit) else {
                break;
            };
            self.awaited.commits.remove(index);
            if let Some(pending) = self.in_flight.get_mut(sequence) {
                pending.progress.is_committed = true;
                if may_run_ahead || pending.progress.write.is_none() {
                    pending.enter(Stage::Apply, now, self.observer);
                }
            }
        }
        while let Some(&(seq, sequence)) = self.awaited.writes.front()
            && is_durable(seq)
        {
            self.awaited.writes.pop_front();
            if let Some(pending) = self.in_flight.get_mut(sequence)
                && pending.progress.write == Some(seq)
            {
                pending.progress.write = None;
                let stage = if pending.progress.is_committed {
                    Stage::Apply
                } else {
                    Stage::Quorum
                };
                pending.enter(stage, now, self.observer);
            }
        }
        if std::mem::take(&mut self.awaited.has_new_retries) {
            for pending in self.retries.values_mut() {
                pending.enter(Stage::Queue, now, self.observer);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use quorate_consensus_api::{Entry, Generation, LogTime};

    use super::*;
    use crate::fixtures::{entry, identity};
    use crate::requests::queue::QueuedCommand;

    /// Proposals whose tickets list their stages, each with the time at which it began.
    type Observed = Proposals<Vec<(Stage, u64)>>;

    /// Returns proposals with an entry that is forwarded at time 1, and that entry at index 5.
    fn forwarded() -> (Observed, Entry) {
        let mut proposals = Observed::new(identity(), Duration::from_secs(1), 1024);
        proposals.observer = |tickets, stage, now| tickets[0].push((stage, now.0));
        proposals.push(Time::ZERO, QueuedCommand::Command(Bytes::new()), Vec::new());
        let entry = forward(&mut proposals, 1);
        (proposals, entry)
    }

    fn forward(proposals: &mut Observed, now: u64) -> Entry {
        let mut entry = proposals
            .next_entry(LogTime::ZERO, Generation::ZERO)
            .unwrap();
        proposals.mark_proposed(entry.proposal.sequence, Stage::Forward, Time(now));
        entry.index = Index(5);
        entry
    }

    fn write(proposals: &mut Observed, now: u64, entry: &Entry) {
        let batch = [Op::Put(entry.clone())].into_iter().collect();
        proposals.mark_writing(WriteSeq(now), &batch, true, Time(now));
    }

    /// Dispatches `entry` at time 9, and returns its stages.
    fn stages(mut proposals: Observed, entry: &Entry) -> Vec<(Stage, u64)> {
        let mut tickets = proposals.take(Time(9), entry.proposal);
        assert!(!proposals.awaits_events());
        tickets.next().flatten().unwrap()
    }

    #[test]
    fn committed_entry_waits_for_sync_only_if_it_cannot_run_ahead() {
        for (may_run_ahead, applies_at) in [(true, 3), (false, 4)] {
            let (mut proposals, own) = forwarded();
            write(&mut proposals, 2, &own);
            proposals.update_stages(Time(3), Index(5), |_| false, may_run_ahead);
            proposals.update_stages(Time(4), Index(5), |_| true, may_run_ahead);
            let expected = [
                (Stage::Forward, 1),
                (Stage::Sync, 2),
                (Stage::Apply, applies_at),
            ];
            assert_eq!(stages(proposals, &own), expected);
        }
    }

    #[test]
    fn overwritten_entry_is_not_committed_and_its_retry_is_queued() {
        let (mut proposals, own) = forwarded();
        write(&mut proposals, 2, &own);
        write(&mut proposals, 3, &entry(5, Bytes::new()));
        proposals.update_stages(Time(4), Index(5), |_| true, true);
        proposals.retry_rejected(own.proposal.sequence);
        proposals.update_stages(Time(5), Index(5), |_| true, true);
        let retried = forward(&mut proposals, 6);
        let expected = [
            (Stage::Forward, 1),
            (Stage::Sync, 2),
            (Stage::Quorum, 4),
            (Stage::Queue, 5),
            (Stage::Forward, 6),
            (Stage::Apply, 9),
        ];
        assert_eq!(stages(proposals, &retried), expected);
    }
}
