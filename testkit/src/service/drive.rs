//! [`Drive`]: the disk of a simulated member. It holds the logs in memory, and the databases in a
//! temporary directory.
//!
//! A crash loses a random suffix of the queued batches. It also replaces each database's files
//! with an image, so that the destructor of the database has no effect. A killed process leaves the
//! current image. A power loss leaves any image since the last flush.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use quorate_consensus_api::{
    Batch, GroupId, GroupStorage, Identity, LogRemoval, LogStorage, Recovered, RecoveredGroups,
    SnapshotStorage, StorageError, StoreId, WriteSeq,
};
use quorate_node::{MemoryLog, MemoryReader, SharedMemoryLog};
use tempfile::TempDir;

use crate::Random;
use crate::database_image::DatabaseImage;
use crate::hosts::{Disk, DiskFault};
use crate::shared::Shared;

/// An image is taken after one in this many commits.
const IMAGE_ONE_IN: u64 = 8;

/// A shared handle to the disk of a member.
#[derive(Clone)]
pub struct Drive(Shared<State>);

/// The contents and the power state of a `Drive`.
struct State {
    rng: Random,
    /// The number of operations that succeed before the power fails.
    operations_left: Option<u64>,
    is_off: bool,
    is_open: bool,
    logs: SharedMemoryLog,
    store: Option<StoreId>,
    writes: Writes,
    directory: TempDir,
    /// The databases, by the directory of their `OnDisk`. Empty for a state in memory.
    databases: BTreeMap<PathBuf, Images>,
}

/// The states in which a crash may leave a database.
#[derive(Default)]
struct Images {
    /// The image of the last flush, and at most one later image.
    kept: Vec<Arc<DatabaseImage>>,
    /// The image that the next start finds.
    left_by_crash: Option<io::Result<Arc<DatabaseImage>>>,
}

/// The log writes of the running process.
#[derive(Default)]
struct Writes {
    logs: BTreeMap<GroupId, OpenLog>,
    queued: Vec<(GroupId, WriteSeq, Batch)>,
    storage_waker: Option<Waker>,
}

/// A log that the running process writes.
struct OpenLog {
    log: MemoryLog,
    /// The last durable write, until it is reported.
    durable: Option<WriteSeq>,
    waker: Option<Waker>,
}

impl Writes {
    /// Makes the first `count` queued batches durable, and drops the other batches.
    fn write(&mut self, count: usize) -> Result<(), StorageError> {
        for (group, seq, batch) in self.queued.drain(..).take(count) {
            let open = self.logs.get_mut(&group).ok_or(StorageError::Poisoned)?;
            open.log.submit(seq, batch)?;
            open.durable = Some(seq);
        }
        Ok(())
    }

    /// Closes the log of `group`, and drops its queued batches.
    fn close(&mut self, group: GroupId) {
        self.logs.remove(&group);
        self.queued.retain(|(queued, ..)| *queued != group);
    }
}

impl Drive {
    /// Creates an empty disk, whose losses `rng` draws.
    pub fn new(rng: Random) -> io::Result<Self> {
        Ok(Self(Shared::new(State {
            rng,
            operations_left: None,
            is_off: false,
            is_open: false,
            logs: SharedMemoryLog::new(),
            store: None,
            writes: Writes::default(),
            directory: tempfile::tempdir()?,
            databases: BTreeMap::new(),
        })))
    }

    /// Returns the directory for the states on disk.
    pub fn directory(&self) -> PathBuf {
        self.0.lock().directory.path().to_owned()
    }

    /// Returns the durable part of the log, once the member has created its log.
    pub(super) fn durable_log(&self) -> Option<MemoryLog> {
        let logs = &mut self.0.lock().logs;
        let group = *logs.groups().last()?;
        logs.log(group).ok()
    }

    /// Writes the image of the last flush into `directory`.
    pub(super) fn copy_flushed_database(&self, directory: &Path) -> io::Result<()> {
        let state = self.0.lock();
        let images = state.databases.get(state.directory.path());
        images
            .and_then(|images| images.kept.first())
            .map_or(Ok(()), |image| image.write_to(directory))
    }

    /// Returns whether the power has failed. The node may then stop with any error.
    pub(super) fn is_off(&self) -> bool {
        self.0.lock().is_off
    }

    /// Begins a write of the log or the database. Fails if the power fails first.
    pub(super) fn begin_operation(&self) -> io::Result<()> {
        let state = &mut *self.0.lock();
        state.is_off |= state.operations_left == Some(0);
        state.operations_left = state.operations_left.map(|left| left.saturating_sub(1));
        if state.is_off {
            Err(io::Error::other("the simulated power has failed"))
        } else {
            Ok(())
        }
    }

    /// Replaces the files of each database with the files that the last crash has left.
    pub fn recover_databases(&self) -> io::Result<()> {
        for (root, images) in &mut self.0.lock().databases {
            if let Some(image) = images.left_by_crash.take() {
                image?.write_to(root)?;
            }
        }
        Ok(())
    }

    /// Records that the only database was opened. A new database is durable.
    pub(super) fn database_opened(&self) -> io::Result<()> {
        let is_new = self.0.lock().databases.is_empty();
        if is_new {
            self.database_flushed(&self.directory())
        } else {
            Ok(())
        }
    }

    /// Records that the current files of the database of the `OnDisk` in `root` are durable.
    pub fn database_flushed(&self, root: &Path) -> io::Result<()> {
        let image = Arc::new(DatabaseImage::of(root)?);
        let databases = &mut self.0.lock().databases;
        databases.entry(root.to_owned()).or_default().kept = vec![image];
        Ok(())
    }

    /// Records a commit of the only database, which a power loss may or may not keep.
    pub(super) fn database_committed(&self) -> io::Result<()> {
        let state = &mut *self.0.lock();
        let root = state.directory.path();
        if state.rng.one_in(IMAGE_ONE_IN)
            && let Some(images) = state.databases.get_mut(root)
        {
            images.kept.truncate(1);
            images.kept.push(Arc::new(DatabaseImage::of(root)?));
        }
        Ok(())
    }
}

impl Disk for Drive {
    type Storage = Self;

    fn open(&mut self) -> Result<Self, StorageError> {
        let state = &mut *self.0.lock();
        state.writes = Writes::default();
        state.operations_left = None;
        state.is_open = true;
        state.is_off = false;
        Ok(self.clone())
    }

    fn let_power_fail_after(&mut self, operations: u64) {
        self.0.lock().operations_left = Some(operations);
    }

    fn crash(&mut self) {
        self.kill();
        let state = &mut *self.0.lock();
        for images in state.databases.values_mut() {
            let Some(Ok(current)) = &images.left_by_crash else {
                continue;
            };
            let drawn = state.rng.below(images.kept.len() as u64 + 1) as usize;
            let image = images.kept.get(drawn).unwrap_or(current).clone();
            images.kept = vec![image.clone()];
            images.left_by_crash = Some(Ok(image));
        }
    }

    fn kill(&mut self) {
        let state = &mut *self.0.lock();
        if !std::mem::take(&mut state.is_open) {
            return;
        }
        let written = state.rng.between(0, state.writes.queued.len() as u64) as usize;
        state
            .writes
            .write(written)
            .expect("a log in memory accepts every batch");
        // The wakers hold tasks, and the tasks hold this drive.
        state.writes = Writes::default();
        state.is_off = true;
        // A host removes the directory of a replica that has moved away.
        state.databases.retain(|root, _| root.exists());
        for (root, images) in &mut state.databases {
            images.left_by_crash = Some(DatabaseImage::of(root).map(Arc::new));
        }
    }

    fn inject(&mut self, _: DiskFault, _: &mut Random) -> bool {
        false
    }

    fn cancel_faults(&mut self) {
        self.0.lock().operations_left = None;
    }
}

impl GroupStorage for Drive {
    type Log = DriveLog;

    fn attach(&mut self, identity: &Identity) -> Result<RecoveredGroups, StorageError> {
        let state = &mut *self.0.lock();
        let store = match state.store {
            Some(store) => store,
            None => *state.store.insert(state.logs.attach(identity)?.store),
        };
        Ok(RecoveredGroups {
            store,
            ..RecoveredGroups::default()
        })
    }

    fn groups(&self) -> Vec<GroupId> {
        self.0.lock().logs.groups()
    }

    fn log(&mut self, group: GroupId) -> Result<DriveLog, StorageError> {
        let state = &mut *self.0.lock();
        let open = OpenLog {
            log: state.logs.log(group)?,
            durable: None,
            waker: None,
        };
        state.writes.close(group);
        state.writes.logs.insert(group, open);
        Ok(DriveLog {
            group,
            durable: state.logs.log(group)?,
            drive: self.clone(),
        })
    }

    fn remove(&mut self, group: GroupId) -> LogRemoval {
        let state = &mut *self.0.lock();
        state.writes.close(group);
        state.logs.remove(group)
    }

    fn poll_work(
        &mut self,
        cx: &mut Context<'_>,
        _: &mut Vec<GroupId>,
    ) -> Result<(), StorageError> {
        self.0.lock().writes.storage_waker = Some(cx.waker().clone());
        if self.0.lock().writes.queued.is_empty() {
            return Ok(());
        }
        self.begin_operation().map_err(|_| StorageError::Poisoned)?;
        let writes = &mut self.0.lock().writes;
        writes.write(usize::MAX)?;
        let written = writes.logs.values_mut().filter(|it| it.durable.is_some());
        written
            .filter_map(|it| it.waker.take())
            .for_each(Waker::wake);
        Ok(())
    }
}

/// The log of a group on a [`Drive`].
pub struct DriveLog {
    group: GroupId,
    durable: MemoryLog,
    drive: Drive,
}

impl LogStorage for DriveLog {
    type Reader = MemoryReader;

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        self.durable.attach(identity)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        let writes = &mut self.drive.0.lock().writes;
        if writes.logs.contains_key(&self.group) {
            writes.queued.push((self.group, seq, batch));
        }
        writes
            .storage_waker
            .take()
            .into_iter()
            .for_each(Waker::wake);
        Ok(())
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        let writes = &mut self.drive.0.lock().writes;
        let Some(open) = writes.logs.get_mut(&self.group) else {
            return Poll::Pending;
        };
        open.waker = Some(cx.waker().clone());
        open.durable
            .take()
            .map_or(Poll::Pending, |seq| Poll::Ready(Ok(seq)))
    }

    fn reader(&self) -> MemoryReader {
        self.durable.reader()
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        self.durable.snapshots()
    }
}
