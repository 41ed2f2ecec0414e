//! [`EngineDisk`]: the submitted and the durable writes of a bare engine.

use quorate_consensus_api::{Batch, Entry, EntryRange, Index, WriteSeq};

use crate::kernel::disk::Writes;
use crate::kernel::image::Image;

/// The disk of a bare engine. A crash loses all writes that were not completed. Unlike the
/// simulator's [`Disk`](crate::simulator::Disk), it stores only a log. It also exposes pending
/// writes, because a bare engine has no cache to send entries from.
#[derive(Clone, Default, Debug)]
pub struct EngineDisk {
    writes: Writes,
    /// The log with all submitted writes applied.
    view: Image,
    pub(crate) durable_seq: WriteSeq,
}

impl EngineDisk {
    /// Creates a disk on which `image` is durable.
    pub fn of(image: Image) -> Self {
        Self {
            view: image.clone(),
            writes: Writes {
                durable: image,
                ..Writes::default()
            },
            ..Self::default()
        }
    }

    /// Submits a write.
    pub fn submit(&mut self, seq: WriteSeq, batch: Batch) {
        self.view.write(batch.clone());
        self.writes.pending.push_back((seq, batch));
    }

    /// Returns the number of writes in flight.
    pub fn writes_pending(&self) -> usize {
        self.writes.pending.len()
    }

    /// Makes the oldest write durable.
    pub fn complete(&mut self) -> Option<WriteSeq> {
        self.writes
            .complete()
            .inspect(|seq| self.durable_seq = *seq)
    }

    /// Discards all writes that are not durable.
    pub fn crash(&mut self) {
        self.writes.crash(0);
        *self = Self::of(std::mem::take(&mut self.writes.durable));
    }

    /// Returns the contents that survive a crash.
    pub fn durable(&self) -> &Image {
        &self.writes.durable
    }

    /// Returns the contents including pending writes.
    pub fn view(&self) -> &Image {
        &self.view
    }

    /// Returns the entries for a message: those in `range`, up to the first hole or the size limit.
    pub(crate) fn read(&self, range: EntryRange) -> Vec<Entry> {
        let entries = self
            .view
            .read(range.first..range.last.next(), range.bytes_max);
        let follows = |(index, entry): &(Index, Entry)| entry.index == *index;
        let indices = (range.first.0..).map(Index);
        indices
            .zip(entries)
            .take_while(follows)
            .map(|(_, entry)| entry)
            .collect()
    }
}
