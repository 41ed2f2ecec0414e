//! [`Disk`]: the log and the snapshot of a simulated node, and the pending writes that a crash may
//! lose.
//!
//! By default a disk is a model that loses only unacknowledged writes. With a [`Medium`], the
//! writes also go to a real log storage, which is compared with the model at every start. The log
//! must contain all acknowledged batches, followed by a prefix of the interrupted batches.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use quorate_consensus_api::{
    Batch, Entry, Identity, Index, LogSummary, LostTail, Note, Op, Recovered, SnapshotMark,
    StorageError, StoreId, WriteSeq,
};

use super::medium::{Backing, Medium, OnMedium};
use crate::Random;
use crate::kernel::disk::{DiskFault, Writes, is_valid_recovery};
use crate::kernel::image::Image;

/// The disk of one simulated node. Unlike an [`EngineDisk`](crate::protocol::EngineDisk), it also
/// stores a snapshot, may keep some pending writes in a crash, and can be corrupted.
#[derive(Default)]
pub struct Disk {
    writes: Writes,
    snapshot: Option<(SnapshotMark, Bytes)>,
    /// The index of the last snapshot that the node has taken itself.
    pub(crate) own_snapshot: Index,
    /// Lazy operations, which are written together with the next batch that needs a sync.
    deferred: Batch,
    /// The batches that a crash interrupted. Any prefix of them may have reached the medium.
    interrupted: Vec<Batch>,
    /// The real log, if the disk is on a medium.
    backing: Option<Box<dyn Backing>>,
    /// The corruption of synced data since the last start.
    pub(crate) damaged: Option<DiskFault>,
    /// The durable contents of the disk that this disk replaced.
    replaced_image: Option<Image>,
    /// The durable contents before each damage to the last write.
    cut_images: Vec<Image>,
    /// The first entry of the last completed write, if that write only appends entries.
    last_append: Option<Index>,
    /// The lost tail that a model reports at each start, until the node has caught up.
    lost_tail: Option<LostTail>,
    /// Whether the node has acknowledged entries of its lost tail.
    pub(crate) lacks_acknowledged: bool,
    /// The node's record of its peers.
    pub(crate) peer_states: Bytes,
    /// Whether the disk reports that it replaced a lost disk. Its node then rejoins without an
    /// operator.
    pub(crate) is_substitute: bool,
    /// Whether the node has rejoined with this disk, and has become a voter again.
    pub(crate) votes_again: bool,
}

/// The durable contents of a whole model disk at one moment.
#[derive(Debug)]
pub(crate) struct DiskImage {
    log: Image,
    snapshot: Option<(SnapshotMark, Bytes)>,
    lost_tail: Option<LostTail>,
    peer_states: Bytes,
}

/// The reason why a node failed to start.
#[derive(Debug)]
pub(crate) enum StartFailure {
    /// The storage refused to open.
    Refused(StorageError),
    /// The storage opened, but its contents are wrong.
    Wrong(String),
}

impl Disk {
    /// Creates a disk that is backed by a real log on `medium`.
    pub(crate) fn on(medium: impl Medium) -> Self {
        Self {
            backing: Some(Box::new(OnMedium { medium, log: None })),
            ..Self::default()
        }
    }

    /// Opens the disk for a starting node. On a medium, also checks the recovered log and snapshot
    /// against the model.
    pub(crate) fn open(&mut self, identity: &Identity) -> Result<Recovered, StartFailure> {
        let Some(backing) = &mut self.backing else {
            let store = StoreId(
                u128::from(identity.node.0) | u128::from(self.replaced_image.is_some()) << 64,
            );
            let mut summary = self.outline().clone();
            summary.lost_tail = self.lost_tail;
            let is_substitute = self.is_substitute;
            return Ok(Recovered {
                store,
                outline: summary,
                is_substitute,
                warnings: Vec::new(),
            });
        };
        let opened = backing.open(identity).map_err(StartFailure::Refused)?;
        let found = Image::of(opened.recovered.outline.clone(), opened.entries);
        if !is_valid_recovery(
            &found,
            self.writes.durable.clone(),
            std::mem::take(&mut self.interrupted),
        ) {
            let what = format!(
                "acknowledged: {:?}; found: {:?}",
                self.outline(),
                found.outline()
            );
            return Err(StartFailure::Wrong(what));
        }
        let newest = |snapshot: &Option<(SnapshotMark, Bytes)>| {
            snapshot.as_ref().map(|(mark, _)| mark.index)
        };
        if newest(&opened.snapshot) < newest(&self.snapshot) {
            let found = newest(&opened.snapshot);
            let expected = newest(&self.snapshot);
            return Err(StartFailure::Wrong(format!(
                "the snapshot at {expected:?} was finished; found: {found:?}"
            )));
        }
        self.writes.durable = found;
        self.snapshot = opened.snapshot;
        self.peer_states = opened.peer_states;
        self.damaged = None;
        Ok(Recovered {
            is_substitute: self.is_substitute,
            ..opened.recovered
        })
    }

    /// Submits a write. Returns false if the batch is lazy, so that there is no sync to wait for.
    pub(crate) fn begin(&mut self, seq: WriteSeq, batch: Batch) -> Result<bool, StorageError> {
        if let Some(backing) = &mut self.backing {
            backing.submit(seq, batch.clone())?;
        }
        let lazy = batch.is_lazy();
        self.deferred.merge(batch);
        if lazy {
            // A medium writes lazy operations, but does not sync them.
            self.backing
                .as_mut()
                .map_or(Ok(None), |backing| backing.perform_writes())?;
        } else {
            self.writes
                .pending
                .push_back((seq, std::mem::take(&mut self.deferred)));
        }
        Ok(!lazy)
    }

    /// Returns the number of writes in flight.
    pub(crate) fn in_flight(&self) -> usize {
        self.writes.pending.len()
    }

    /// Completes the oldest write in flight; on a medium, all writes that the medium reports
    /// durable. Returns the last completed write.
    pub(crate) fn finish(&mut self) -> Result<Option<WriteSeq>, StorageError> {
        let Some((oldest, batch)) = self.writes.pending.front() else {
            return Ok(None);
        };
        let last = self.outline().last();
        let appends = |op: &Op| matches!(op, Op::Put(entry) if entry.index > last);
        self.last_append = batch.ops().iter().all(appends).then_some(last.next());
        let mut upto = *oldest;
        if let Some(backing) = &mut self.backing {
            match backing.perform_writes() {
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

    /// Marks the writes in flight as interrupted.
    fn interrupt(&mut self) {
        if !self.writes.pending.is_empty() {
            self.interrupted = self
                .writes
                .pending
                .drain(..)
                .map(|(_, batch)| batch)
                .collect();
        }
    }

    /// Simulates a power loss. A random prefix of the writes in flight survives.
    pub(crate) fn crash(&mut self, random: &mut Random) {
        let surviving_writes = random.below(self.writes.pending.len() as u64 + 1) as usize;
        self.deferred = Batch::new();
        if let Some(backing) = &mut self.backing {
            backing.crash(random);
            self.interrupt();
        } else {
            self.writes.crash(surviving_writes);
            self.last_append.take_if(|_| surviving_writes > 0);
        }
    }

    /// Returns the first entry of the last write, if a model can lose that write to damage.
    pub(crate) fn last_append(&self) -> Option<Index> {
        let snapshot = self
            .snapshot
            .as_ref()
            .map_or_default(|(mark, _)| mark.index);
        let is_model = self.backing.is_none();
        self.last_append
            .filter(|first| is_model && *first > snapshot.max(self.outline().watermark))
    }

    /// Loses the [last write](Self::last_append) after a crash. If `is_identified`, the next start
    /// knows which entries it had.
    pub(crate) fn damage_last_write(&mut self, is_identified: bool) -> bool {
        let before = self.writes.durable.clone();
        let first = self.last_append();
        let Some(tail) = first.and_then(|first| self.writes.durable.cut(first)) else {
            return false;
        };
        self.cut_images.push(before);
        self.last_append = None;
        self.lacks_acknowledged = true;
        let is_bounded = is_identified && self.lost_tail.is_none();
        self.lost_tail = Some(if is_bounded { tail } else { LostTail::UNKNOWN });
        true
    }

    /// Makes a model report a torn write that was never acknowledged.
    pub(crate) fn tear(&mut self) {
        if self.outline().hard_state.is_some() {
            self.lost_tail = Some(LostTail::UNKNOWN);
        }
    }

    pub(crate) fn keep_note(&mut self, note: Note) {
        match (&mut self.backing, note) {
            (Some(backing), note) => backing.keep_note(note),
            (None, Note::PeerStates(states)) => self.peer_states = states,
            (None, Note::TailRecovered) => {
                self.lost_tail = None;
                self.lacks_acknowledged = false;
            }
            (None, _) => {}
        }
    }

    /// Returns an image of a model, or `None` for a disk on a medium.
    pub(crate) fn take_image(&self) -> Option<DiskImage> {
        self.backing.is_none().then(|| DiskImage {
            log: self.writes.durable.clone(),
            snapshot: self.snapshot.clone(),
            lost_tail: self.lost_tail,
            peer_states: self.peer_states.clone(),
        })
    }

    /// Rolls the disk of a node that is down back to `image`.
    pub(crate) fn restore_image(&mut self, image: DiskImage) {
        self.writes.durable = image.log;
        self.snapshot = image.snapshot;
        self.lost_tail = image.lost_tail;
        self.peer_states = image.peer_states;
        self.own_snapshot = Index::ZERO;
    }

    /// Returns whether the node has taken the newest snapshot itself, and the log records only an
    /// earlier snapshot.
    pub(crate) fn has_unrecorded_snapshot(&self) -> bool {
        let recorded = self.outline().snapshot.as_ref().map(|mark| mark.index);
        let newest = self.snapshot.as_ref().map(|(mark, _)| mark.index);
        newest == Some(self.own_snapshot) && recorded.is_some_and(|it| it < self.own_snapshot)
    }

    /// Closes the log, as at a clean shutdown.
    pub(crate) fn close(&mut self) {
        self.deferred = Batch::new();
        if let Some(backing) = &mut self.backing {
            backing.close();
            self.interrupt();
        }
        self.writes.pending.clear();
    }

    pub(crate) fn read(
        &self,
        range: Range<Index>,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        match &self.backing {
            Some(backing) => backing.read(range, bytes_max),
            None => Ok(self.writes.durable.read(range, bytes_max)),
        }
    }

    /// Stores a snapshot, unless a newer snapshot is stored.
    pub(crate) fn store_snapshot(
        &mut self,
        mark: SnapshotMark,
        bytes: Bytes,
    ) -> Result<(), StorageError> {
        if self
            .snapshot
            .as_ref()
            .is_none_or(|(old, _)| old.index <= mark.index)
        {
            if let Some(backing) = &mut self.backing {
                backing.store_snapshot(&mark, &bytes)?;
            }
            self.snapshot = Some((mark, bytes));
        }
        Ok(())
    }

    /// Replaces the disk by an empty disk.
    pub(crate) fn wipe(&mut self, rng: &mut Random) {
        self.close();
        self.inject(DiskFault::Wiped, rng);
        let replaced_image = Some(std::mem::take(&mut self.writes.durable));
        *self = Self {
            backing: self.backing.take(),
            replaced_image,
            cut_images: std::mem::take(&mut self.cut_images),
            ..Self::default()
        };
    }

    /// Injects a fault. Returns false if this disk does not support the fault.
    pub(crate) fn inject(&mut self, fault: DiskFault, rng: &mut Random) -> bool {
        self.backing
            .as_mut()
            .is_some_and(|backing| backing.inject(fault, rng))
    }

    /// Cancels all pending faults.
    pub(crate) fn cancel_faults(&mut self) {
        if let Some(backing) = &mut self.backing {
            backing.cancel_faults();
        }
    }

    pub(crate) const fn snapshot(&self) -> Option<&(SnapshotMark, Bytes)> {
        self.snapshot.as_ref()
    }

    /// Returns the size in bytes of the durable entries and the snapshot.
    pub(crate) fn used_bytes(&self) -> u64 {
        let entries = self.image().entries().values().map(Entry::record_len);
        let snapshot = self.snapshot.iter().map(|(_, bytes)| bytes.len());
        entries.chain(snapshot).sum::<usize>() as u64
    }

    /// Returns the durable contents of the log.
    pub const fn image(&self) -> &Image {
        &self.writes.durable
    }

    /// Returns the durable contents of this disk, before and after each damage, and of the disk that
    /// it replaced.
    pub(crate) fn images(&self) -> impl Iterator<Item = &Image> {
        let earlier = self.cut_images.iter().chain(&self.replaced_image);
        std::iter::once(&self.writes.durable).chain(earlier)
    }

    /// Returns the summary of the durable log.
    pub fn outline(&self) -> &LogSummary {
        self.writes.durable.outline()
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disk")
            .field("durable", &self.outline())
            .finish_non_exhaustive()
    }
}
