//! [`WritePipeline`]: log writes that are queued or in flight, and the messages that wait for them.
//!
//! The log receives the next write while it still syncs the previous write, so it is never idle
//! between syncs. All writes that it has received by then share the next sync (group commit). Once
//! a few writes are in flight, further writes are merged here until the log catches up.

use std::collections::VecDeque;

use quorate_consensus_api::{Batch, Index, Outgoing, WriteSeq};
use quorate_mutation::mutated;

/// Maximum number of writes in flight.
const IN_FLIGHT_MAX: usize = 8;
/// Bytes of entries in flight at which no further write is submitted, because the log may hold a
/// second copy of them.
const IN_FLIGHT_BYTES_MAX: usize = 1 << 20;
/// Bytes of queued entries at which the log counts as behind.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// Number of held messages at which the log counts as behind.
const HELD_MAX: usize = 1 << 14;

/// The log writes of a node that are not durable yet, and the messages that are held until they
/// are.
#[derive(Debug)]
pub struct WritePipeline<M> {
    /// The merged writes that are not submitted yet.
    queued: Batch,
    /// The sequence number of the newest write.
    queued_seq: WriteSeq,
    /// The bytes of the queued entries.
    queued_bytes: usize,
    /// The bytes of all entries that were ever queued.
    bytes_total: u64,
    /// Sequence number and entry bytes of each write in flight, oldest first.
    in_flight: VecDeque<(WriteSeq, usize)>,
    /// Total bytes of the entries in flight.
    in_flight_bytes: usize,
    /// The sequence number up to which all writes are durable.
    durable: WriteSeq,
    /// Monotonic queue of (write, lowest index in the write). A write is dropped when a later write
    /// has a lower or equal index, so the front has the lowest index.
    undurable: VecDeque<(WriteSeq, Index)>,
    /// The messages that must not be sent yet, each with the write that it waits for.
    held: VecDeque<(WriteSeq, Outgoing<M>)>,
}

impl<M> Default for WritePipeline<M> {
    fn default() -> Self {
        Self {
            queued: Batch::new(),
            queued_seq: WriteSeq(0),
            queued_bytes: 0,
            bytes_total: 0,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            durable: WriteSeq(0),
            undurable: VecDeque::new(),
            held: VecDeque::new(),
        }
    }
}

impl<M> WritePipeline<M> {
    /// Records that write `seq` contains entry `index`.
    pub fn put(&mut self, seq: WriteSeq, index: Index) {
        while self
            .undurable
            .back()
            .is_some_and(|(_, lowest)| *lowest >= index)
        {
            self.undurable.pop_back();
        }
        self.undurable.push_back((seq, index));
    }

    /// Appends a batch to the queued write.
    pub fn queue(&mut self, seq: WriteSeq, batch: Batch) {
        assert!(seq > self.queued_seq, "write sequence numbers increase");
        let bytes = batch.entry_bytes();
        self.queued_bytes += bytes;
        self.bytes_total += bytes as u64;
        self.queued.merge(batch);
        self.queued_seq = seq;
    }

    /// Takes the next batch to submit. Returns `None` if nothing is queued or too much is in
    /// flight.
    pub fn next_write(&mut self) -> Option<(WriteSeq, Batch)> {
        let is_saturated =
            self.in_flight.len() >= IN_FLIGHT_MAX || self.in_flight_bytes >= IN_FLIGHT_BYTES_MAX;
        if self.queued.is_empty() || is_saturated {
            return None;
        }
        let mut is_idle = self.in_flight.is_empty();
        is_idle |= mutated("node/hint-overtakes-writes");
        if !self.queued.is_lazy() {
            let bytes = std::mem::take(&mut self.queued_bytes);
            self.in_flight.push_back((self.queued_seq, bytes));
            self.in_flight_bytes += bytes;
        } else if is_idle {
            // The batch holds only hints, such as the commit watermark, which need no sync. A
            // storage may defer hints, and report them only with the next write. So no message may
            // wait for a hint.
            self.durable = self.queued_seq;
        } else {
            return None;
        }
        Some((self.queued_seq, std::mem::take(&mut self.queued)))
    }

    /// Takes the queued writes however much is in flight, as the last batch of a node that stops.
    /// `unsubmitted` precedes them.
    pub(crate) fn last_write(
        &mut self,
        unsubmitted: Option<(WriteSeq, Batch)>,
    ) -> (WriteSeq, Batch) {
        let mut batch = unsubmitted.map_or_default(|(_, batch)| batch);
        batch.merge(std::mem::take(&mut self.queued));
        (self.queued_seq, batch)
    }

    /// Records that all writes up to `seq` are durable.
    pub fn durable(&mut self, seq: WriteSeq) {
        assert!(
            seq <= self.queued_seq,
            "the storage reports only submitted writes as durable"
        );
        self.durable = self.durable.max(seq);
        while let Some((_, bytes)) = self.in_flight.front().filter(|(write, _)| *write <= seq) {
            self.in_flight_bytes -= bytes;
            self.in_flight.pop_front();
        }
        while self
            .undurable
            .front()
            .is_some_and(|(write, _)| *write <= seq)
        {
            self.undurable.pop_front();
        }
    }

    /// Returns the bytes of all entries that were ever queued.
    pub(crate) const fn bytes_total(&self) -> u64 {
        self.bytes_total
    }

    /// Returns the sequence number of the newest write.
    pub const fn last_queued(&self) -> WriteSeq {
        self.queued_seq
    }

    /// Returns whether all writes up to `seq` are durable.
    pub fn is_durable(&self, seq: WriteSeq) -> bool {
        seq <= self.durable
    }

    /// Returns whether a write is in flight.
    pub fn is_writing(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Returns whether a write is queued and not submitted yet.
    pub(crate) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Returns whether no write is queued or in flight.
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.queued.is_empty()
    }

    /// Returns whether the backlog is so large that the node should accept no input until the log
    /// catches up.
    pub fn is_behind(&self) -> bool {
        self.queued_bytes >= QUEUED_BYTES_MAX || self.held.len() >= HELD_MAX
    }

    /// Returns the lowest index that is not durable, or `u64::MAX` if all entries are durable.
    pub fn first_undurable(&self) -> Index {
        self.undurable
            .front()
            .map_or(Index(u64::MAX), |(_, lowest)| *lowest)
    }

    /// Holds `message` until write `seq` is durable.
    pub fn hold(&mut self, seq: WriteSeq, message: Outgoing<M>) {
        self.held.push_back((seq, message));
    }

    /// Drops all held messages.
    pub(crate) fn drop_held(&mut self) {
        self.held = VecDeque::new();
    }

    /// Returns whether the write of the first held message is durable.
    pub(crate) fn may_release(&self) -> bool {
        self.held
            .front()
            .is_some_and(|(seq, _)| *seq <= self.durable)
    }

    /// Takes the first held message, if its write is durable.
    pub fn release(&mut self) -> Option<Outgoing<M>> {
        if !self.may_release() {
            return None;
        }
        self.held.pop_front().map(|(_, message)| message)
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{After, NodeId, Op};

    use super::*;
    use crate::fixtures::entry;

    fn batch(mark: u64) -> Batch {
        [Op::Watermark(Index(mark)), Op::TruncateFrom(Index(mark))]
            .into_iter()
            .collect()
    }

    fn put(bytes: usize) -> Batch {
        [Op::Put(entry(0, vec![0; bytes]))].into_iter().collect()
    }

    #[test]
    fn writes_beyond_in_flight_limit_are_merged() {
        let mut writes = WritePipeline::<()>::default();
        (1..=3).for_each(|seq| writes.queue(WriteSeq(seq), batch(seq)));
        let (seq, first) = writes.next_write().unwrap();
        assert_eq!((seq, first.ops().len()), (WriteSeq(3), 4));
        let ahead = 3 + IN_FLIGHT_MAX as u64;
        (4..ahead).for_each(|seq| {
            writes.queue(WriteSeq(seq), batch(seq));
            assert_eq!(writes.next_write().unwrap().0, WriteSeq(seq));
        });
        (ahead..ahead + 3).for_each(|seq| {
            writes.queue(WriteSeq(seq), batch(seq));
            assert!(writes.next_write().is_none());
        });
        writes.durable(WriteSeq(5));
        assert_eq!(writes.next_write().unwrap().0, WriteSeq(ahead + 2));
        assert!(writes.is_durable(WriteSeq(5)) && !writes.is_durable(WriteSeq(6)));
        writes.durable(WriteSeq(ahead + 2));
        assert!(writes.is_idle());
    }

    #[test]
    fn write_after_large_write_waits_for_durability() {
        let mut writes = WritePipeline::<()>::default();
        writes.queue(WriteSeq(1), put(IN_FLIGHT_BYTES_MAX));
        assert_eq!(writes.next_write().unwrap().0, WriteSeq(1));
        writes.queue(WriteSeq(2), batch(2));
        assert!(writes.next_write().is_none());
        writes.durable(WriteSeq(1));
        assert_eq!(writes.next_write().unwrap().0, WriteSeq(2));
    }

    #[test]
    fn is_behind_large_backlog_clears_after_catch_up() {
        let mut writes = WritePipeline::default();
        writes.queue(WriteSeq(1), put(IN_FLIGHT_BYTES_MAX));
        assert!(writes.next_write().is_some());
        writes.queue(WriteSeq(2), put(QUEUED_BYTES_MAX));
        assert!(writes.next_write().is_none() && writes.is_behind());
        writes.durable(WriteSeq(1));
        assert!(writes.next_write().is_some() && !writes.is_behind());

        for _ in 0..HELD_MAX {
            let after = After::Durable(WriteSeq(2));
            writes.hold(
                WriteSeq(2),
                Outgoing {
                    to: NodeId(2),
                    after,
                    message: (),
                    entries: None,
                },
            );
        }
        assert!(writes.is_behind());
        writes.durable(WriteSeq(2));
        assert!(writes.release().is_some() && !writes.is_behind());
    }

    #[test]
    fn hint_write_counts_as_durable_at_once() {
        let mut writes = WritePipeline::<()>::default();
        writes.queue(WriteSeq(1), [Op::Watermark(Index(1))].into_iter().collect());
        assert_eq!(writes.next_write().unwrap().0, WriteSeq(1));
        assert!(writes.is_idle());
        writes.queue(
            WriteSeq(2),
            [Op::TruncateFrom(Index(1))].into_iter().collect(),
        );
        assert_eq!(writes.next_write().unwrap().0, WriteSeq(2));
    }

    #[test]
    fn hint_write_waits_for_earlier_writes() {
        let mut writes = WritePipeline::<()>::default();
        writes.queue(WriteSeq(1), batch(1));
        assert_eq!(writes.next_write().unwrap().0, WriteSeq(1));
        writes.queue(WriteSeq(2), [Op::Watermark(Index(1))].into_iter().collect());
        assert!(writes.next_write().is_none());
        assert!(!writes.is_durable(WriteSeq(1)));
        writes.durable(WriteSeq(1));
        assert_eq!(writes.next_write().unwrap().0, WriteSeq(2));
        assert!(writes.is_idle());
    }

    #[test]
    fn first_undurable_overlapping_writes_returns_lowest_index() {
        let mut writes = WritePipeline::<()>::default();
        for (seq, index) in [(1, 5), (2, 6), (3, 4), (4, 5)] {
            writes.put(WriteSeq(seq), Index(index));
            writes.queue(WriteSeq(seq), Batch::new());
        }
        assert_eq!(writes.first_undurable(), Index(4));
        writes.durable(WriteSeq(2));
        assert_eq!(writes.first_undurable(), Index(4));
        writes.durable(WriteSeq(3));
        assert_eq!(writes.first_undurable(), Index(5));
        writes.durable(WriteSeq(4));
        assert_eq!(writes.first_undurable(), Index(u64::MAX));
    }
}
