//! [`Writes`]: what a disk keeps in a crash, and what it forgets. Every disk of the testkit is built on it.

use std::collections::VecDeque;

use consensus_api::{Batch, WriteSeq};

use super::image::Image;

/// The writes to a log. They become durable in order, each as a whole.
#[derive(Clone, Default, Debug)]
pub(crate) struct Writes {
    pub(crate) durable: Image,
    /// Oldest first.
    pub(crate) pending: VecDeque<(WriteSeq, Batch)>,
}

impl Writes {
    /// Makes the oldest pending write durable.
    pub(crate) fn complete(&mut self) -> Option<WriteSeq> {
        let (seq, batch) = self.pending.pop_front()?;
        self.durable.write(batch);
        Some(seq)
    }

    /// Power is lost: the oldest `surviving` of the pending writes have reached the disk, and the others are forgotten.
    pub(crate) fn crash(&mut self, surviving: usize) {
        self.pending.truncate(surviving);
        while self.complete().is_some() {}
    }
}
