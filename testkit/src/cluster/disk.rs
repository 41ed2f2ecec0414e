//! [`Disk`]: a log and a snapshot that survive crashes, and writes that may not.
//!
//! By itself it is a model: it loses only what was not acknowledged. With a [`Medium`] the writes go to a real log
//! storage, which is compared with the model: after every start the log must hold what was acknowledged, and of the
//! writes that were under way a beginning, each whole.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use consensus_api::{
    Batch, Entry, Identity, Index, LogSummary, Recovered, SnapshotMark, StorageError, StoreId, WriteSeq,
};

use super::medium::{Backing, Medium, OnMedium};
use crate::Random;
use crate::kernel::disk::{DiskFault, Writes, is_valid_recovery};
use crate::kernel::image::Image;

/// The disk of one simulated node. Unlike an [`EngineDisk`](crate::protocol::EngineDisk) it holds a snapshot, too, may keep some of
/// the pending writes in a crash, and can be damaged.
#[derive(Default)]
pub struct Disk {
    /// What was reported durable, and the batches being written.
    writes: Writes,
    snapshot: Option<(SnapshotMark, Bytes)>,
    /// Hints, which are written with what comes next.
    put_off: Batch,
    /// What a crash interrupted: it is there up to one of these batches, each as a whole, or not at all.
    interrupted: Vec<Batch>,
    backing: Option<Box<dyn Backing>>,
    /// What was done to what was synced since the last start.
    pub(crate) damaged: Option<DiskFault>,
    /// What was durable on the disk before this one, which was lost.
    before: Option<Image>,
    /// It replaced a lost one, and reports that: its node rejoins by itself.
    pub(crate) is_substitute: bool,
    /// Its node has its vote again.
    pub(crate) votes_again: bool,
}

/// Why a node does not start.
#[derive(Debug)]
pub(crate) enum NoStart {
    /// The storage refused the content.
    Refused(StorageError),
    /// It did not, and should have.
    Wrong(String),
}

impl Disk {
    /// A disk with a real log on it.
    pub(crate) fn on(medium: impl Medium) -> Self {
        Self { backing: Some(Box::new(OnMedium { medium, log: None })), ..Self::default() }
    }

    /// What a node finds when it starts.
    pub(crate) fn open(&mut self, identity: &Identity) -> Result<Recovered, NoStart> {
        let Some(backing) = &mut self.backing else {
            let store = StoreId(u128::from(identity.node.0) | u128::from(self.before.is_some()) << 64);
            let outline = self.outline().clone();
            let is_substitute = self.is_substitute;
            return Ok(Recovered { store, outline, is_substitute, notes: Vec::new() });
        };
        let opened = backing.open(identity).map_err(NoStart::Refused)?;
        let found = Image::of(opened.recovered.outline.clone(), opened.entries);
        if !is_valid_recovery(&found, self.writes.durable.clone(), std::mem::take(&mut self.interrupted)) {
            let what = format!("acknowledged: {:?}; found: {:?}", self.outline(), found.outline());
            return Err(NoStart::Wrong(what));
        }
        let newest = |snapshot: &Option<(SnapshotMark, Bytes)>| snapshot.as_ref().map(|(mark, _)| mark.index);
        if newest(&opened.snapshot) < newest(&self.snapshot) {
            let (found, kept) = (newest(&opened.snapshot), newest(&self.snapshot));
            return Err(NoStart::Wrong(format!("the snapshot at {kept:?} was finished; found: {found:?}")));
        }
        (self.writes.durable, self.snapshot, self.damaged) = (found, opened.snapshot, None);
        Ok(Recovered { is_substitute: self.is_substitute, ..opened.recovered })
    }

    /// Begins a write. Whether there is anything to wait for.
    pub(crate) fn begin(&mut self, seq: WriteSeq, batch: Batch) -> Result<bool, StorageError> {
        if let Some(backing) = &mut self.backing {
            backing.submit(seq, batch.clone())?;
        }
        let lazy = batch.is_lazy();
        self.put_off.merge(batch);
        if lazy {
            // Written, if not synced: a medium has hints to do as well.
            self.backing.as_mut().map_or(Ok(None), |backing| backing.work())?;
        } else {
            self.writes.pending.push_back((seq, std::mem::take(&mut self.put_off)));
        }
        Ok(!lazy)
    }

    /// How many writes are under way.
    pub(crate) fn under_way(&self) -> usize {
        self.writes.pending.len()
    }

    /// The oldest write under way is durable; on a medium, all that it has.
    pub(crate) fn finish(&mut self) -> Result<Option<WriteSeq>, StorageError> {
        let Some((oldest, _)) = self.writes.pending.front() else { return Ok(None) };
        let mut upto = *oldest;
        if let Some(backing) = &mut self.backing {
            match backing.work() {
                Ok(Some(durable)) if durable >= upto => upto = durable,
                Ok(_) => return Ok(None),
                Err(error) => {
                    self.interrupt();
                    return Err(error);
                }
            }
        }
        self.writes.complete_through(upto);
        Ok(Some(upto))
    }

    /// The writes under way come to no end.
    fn interrupt(&mut self) {
        if !self.writes.pending.is_empty() {
            self.interrupted = self.writes.pending.drain(..).map(|(_, batch)| batch).collect();
        }
    }

    /// Power is lost: of the writes under way the first few are there, each as a whole, or none.
    pub(crate) fn crash(&mut self, random: &mut Random) {
        let survive = random.below(self.writes.pending.len() as u64 + 1) as usize;
        self.put_off = Batch::new();
        if let Some(backing) = &mut self.backing {
            backing.crash(random);
            self.interrupt();
        } else {
            self.writes.crash(survive);
        }
    }

    /// The process ends in order.
    pub(crate) fn close(&mut self) {
        self.put_off = Batch::new();
        if let Some(backing) = &mut self.backing {
            backing.close();
            self.interrupt();
        }
        self.writes.pending.clear();
    }

    pub(crate) fn read(&self, range: Range<Index>, bytes_max: usize) -> Result<Vec<Entry>, StorageError> {
        match &self.backing {
            Some(backing) => backing.read(range, bytes_max),
            None => Ok(self.writes.durable.read(range, bytes_max)),
        }
    }

    /// Keeps a snapshot, if it is the newest.
    pub(crate) fn keep(&mut self, mark: SnapshotMark, bytes: Bytes) -> Result<(), StorageError> {
        if self.snapshot.as_ref().is_none_or(|(old, _)| old.index <= mark.index) {
            if let Some(backing) = &mut self.backing {
                backing.keep(&mark, &bytes)?;
            }
            self.snapshot = Some((mark, bytes));
        }
        Ok(())
    }

    /// An empty disk is put in the place of this one.
    pub(crate) fn wipe(&mut self, chance: &mut Random) {
        self.close();
        self.strike(DiskFault::Wiped, chance);
        let before = Some(std::mem::take(&mut self.writes.durable));
        *self = Self { backing: self.backing.take(), before, ..Self::default() };
    }

    /// Causes a fault. Returns `false` if this disk does not support it.
    pub(crate) fn strike(&mut self, fault: DiskFault, chance: &mut Random) -> bool {
        self.backing.as_mut().is_some_and(|backing| backing.strike(fault, chance))
    }

    /// Cancels the planned faults.
    pub(crate) fn calm(&mut self) {
        if let Some(backing) = &mut self.backing {
            backing.calm();
        }
    }

    pub(crate) const fn snapshot(&self) -> Option<&(SnapshotMark, Bytes)> {
        self.snapshot.as_ref()
    }

    /// What is durable.
    pub const fn image(&self) -> &Image {
        &self.writes.durable
    }

    /// What is durable, and what was on the disk before this one.
    pub(crate) fn images(&self) -> impl Iterator<Item = &Image> {
        std::iter::once(&self.writes.durable).chain(&self.before)
    }

    /// The shape of what is durable.
    pub fn outline(&self) -> &LogSummary {
        self.writes.durable.outline()
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disk").field("durable", &self.outline()).finish_non_exhaustive()
    }
}
