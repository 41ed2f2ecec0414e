//! [`EngineDisk`]: what was submitted, and what of it is durable.

use consensus_api::{Batch, Entry, EntryRange, Index, WriteSeq};

use crate::kernel::disk::Writes;
use crate::kernel::image::Image;

/// A disk that loses writes in a crash unless they were completed. Unlike the simulator's [`Disk`](crate::simulator::Disk) it holds
/// a log only, and shows the pending writes, too: an engine alone has no cache to send entries from.
#[derive(Clone, Default, Debug)]
pub struct EngineDisk {
    writes: Writes,
    /// Everything submitted.
    view: Image,
    pub(crate) durable_seq: WriteSeq,
}

impl EngineDisk {
    /// One on which this is durable.
    pub fn of(image: Image) -> Self {
        Self {
            view: image.clone(),
            writes: Writes { durable: image, ..Writes::default() },
            ..Self::default()
        }
    }

    /// Begins a write.
    pub fn submit(&mut self, seq: WriteSeq, batch: Batch) {
        self.view.write(batch.clone());
        self.writes.pending.push_back((seq, batch));
    }

    /// How many writes are under way.
    pub fn writes_pending(&self) -> usize {
        self.writes.pending.len()
    }

    /// Makes the oldest write durable.
    pub fn complete(&mut self) -> Option<WriteSeq> {
        self.writes.complete().inspect(|seq| self.durable_seq = *seq)
    }

    /// Forgets everything that is not durable.
    pub fn crash(&mut self) {
        self.writes.crash(0);
        *self = Self::of(std::mem::take(&mut self.writes.durable));
    }

    /// What survives a crash.
    pub fn durable(&self) -> &Image {
        &self.writes.durable
    }

    /// Everything written, durable or not.
    pub fn view(&self) -> &Image {
        &self.view
    }

    /// The entries that go with a message: up to the first hole, or the limit.
    pub(crate) fn read(&self, range: EntryRange) -> Vec<Entry> {
        let entries = self.view.read(range.first..range.last.next(), range.bytes_max);
        let follows = |(index, entry): &(Index, Entry)| entry.index == *index;
        let indices = (range.first.0..).map(Index);
        indices.zip(entries).take_while(follows).map(|(_, entry)| entry).collect()
    }
}
