//! Fault injection on top of any [`Folder`]: the [simulated disk](crate::simulated) or a real
//! directory.
//!
//! * The n-th operation of a kind fails with a chosen error. A write may be partial.
//! * Free space is limited: a write beyond the limit is partial and fails as on a full disk.
//! * The n-th read returns data with a flipped bit.
//! * A listener is called before each operation, and may block or panic.
//!
//! Failed operations have no other effect. The simulated disk decides what a crash loses.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use quorate_lock::lock;

use crate::disk::{File, Folder, Lock, Volume};

/// Kind of file operation that can be made to fail.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Operation {
    /// A write to a file, or a change of its length.
    Write,
    /// A sync of a file.
    Sync,
    /// A sync of a directory.
    FolderSync,
    /// A read from a file, or a directory listing.
    Read,
    /// The creation, renaming or removal of a file.
    Name,
}

/// Failure to inject into an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// The operation has no effect and returns this error.
    Error(io::ErrorKind),
    /// The operation has no effect and returns this OS error code. Some codes have no `ErrorKind`.
    Code(i32),
    /// The first half of the data is written, then this error is returned.
    ShortWrite(io::ErrorKind),
    /// A read succeeds with this bit flipped, modulo the number of bits read.
    FlippedBit(usize),
}

impl Failure {
    /// Returns the injected error, or `Ok` if the operation still succeeds.
    fn check(self) -> io::Result<()> {
        match self {
            Self::Error(kind) | Self::ShortWrite(kind) => Err(kind.into()),
            Self::Code(code) => Err(io::Error::from_raw_os_error(code)),
            Self::FlippedBit(_) => Ok(()),
        }
    }
}

/// Faults to inject. Clones share the plan, as do all directories and files that the plan wraps.
#[derive(Clone, Default)]
pub struct FaultPlan {
    plan: Arc<Mutex<Plan>>,
    listener: Arc<OnceLock<Box<Listener>>>,
    open_files: Arc<AtomicUsize>,
}

type Listener = dyn Fn(Operation, &str) + Send + Sync;

/// The operation counters and the planned faults behind a `FaultPlan`.
#[derive(Default)]
struct Plan {
    counts: BTreeMap<Operation, u64>,
    /// Planned failures, by kind of operation and by the count at which the operation fails.
    failures: BTreeMap<(Operation, u64), Failure>,
    /// Remaining disk space in bytes, or `None` if it is unlimited.
    free_bytes: Option<u64>,
    /// Number of writes to reject before the space limit is lifted.
    refusals_left: Option<u64>,
    volume: Option<Volume>,
}

impl FaultPlan {
    /// Wraps `inner` so that this plan applies to the directory and everything in it.
    pub fn over(&self, inner: Arc<dyn Folder>) -> Arc<dyn Folder> {
        Arc::new(FaultyFolder {
            inner,
            plan: self.clone(),
        })
    }

    /// Makes the `nth` operation of this kind from now on fail, counted from 1.
    pub fn fail(&self, operation: Operation, nth: u64, failure: Failure) {
        let mut plan = lock(&self.plan);
        let number = plan.counts.get(&operation).copied().unwrap_or_default() + nth;
        plan.failures.insert((operation, number), failure);
    }

    /// Limits the free disk space to `bytes`, or removes the limit with `None`. Removing or
    /// truncating a file frees its space.
    pub fn set_room(&self, bytes: Option<u64>) {
        let mut plan = lock(&self.plan);
        plan.free_bytes = bytes;
        plan.refusals_left = None;
    }

    /// Limits the free space to `bytes` until `refusals` writes have been rejected.
    pub fn set_room_for_a_while(&self, bytes: u64, refusals: u64) {
        let mut plan = lock(&self.plan);
        plan.free_bytes = Some(bytes);
        plan.refusals_left = Some(refusals);
    }

    /// Cancels all pending faults and the space limit.
    pub fn clear(&self) {
        lock(&self.plan).failures.clear();
        self.set_room(None);
    }

    /// Returns the number of operations of this kind so far.
    pub fn count(&self, operation: Operation) -> u64 {
        lock(&self.plan)
            .counts
            .get(&operation)
            .copied()
            .unwrap_or_default()
    }

    /// Calls `listener` with a file's name before the file is read, written, synced or removed, on
    /// the thread that does the I/O. A removal is an [`Operation::Name`]. Only the first listener
    /// is installed.
    pub fn listen(&self, listener: impl Fn(Operation, &str) + Send + Sync + 'static) {
        self.listener.get_or_init(|| Box::new(listener));
    }

    /// Returns the number of open files.
    pub fn open_files(&self) -> usize {
        self.open_files.load(Ordering::Relaxed)
    }

    /// Overrides the file system properties that [`Folder::volume`] reports.
    pub fn set_volume(&self, volume: Volume) {
        lock(&self.plan).volume = Some(volume);
    }

    fn notify(&self, operation: Operation, name: &str) {
        if let Some(listener) = self.listener.get() {
            listener(operation, name);
        }
    }

    /// Counts an operation and returns the failure planned for it.
    fn count_operation(&self, operation: Operation) -> Option<Failure> {
        let mut plan = lock(&self.plan);
        let count = plan.counts.entry(operation).or_default();
        *count += 1;
        let number = *count;
        plan.failures.remove(&(operation, number))
    }

    fn check(&self, operation: Operation) -> io::Result<()> {
        self.count_operation(operation)
            .map_or(Ok(()), Failure::check)
    }

    fn limits_space(&self) -> bool {
        lock(&self.plan).free_bytes.is_some()
    }

    /// Consumes up to `bytes` of the free space. Returns the number of bytes granted.
    fn take_space(&self, bytes: u64) -> u64 {
        let mut plan = lock(&self.plan);
        let Some(free) = &mut plan.free_bytes else {
            return bytes;
        };
        let taken = bytes.min(*free);
        *free -= taken;
        if taken < bytes
            && let Some(left) = &mut plan.refusals_left
        {
            *left = left.saturating_sub(1);
            if *left == 0 {
                plan.free_bytes = None;
                plan.refusals_left = None;
            }
        }
        taken
    }

    fn release_space(&self, bytes: u64) {
        if let Some(free) = &mut lock(&self.plan).free_bytes {
            *free += bytes;
        }
    }
}

/// A directory whose operations are subject to a `FaultPlan`.
struct FaultyFolder {
    inner: Arc<dyn Folder>,
    plan: FaultPlan,
}

impl FaultyFolder {
    fn wrap_file(&self, name: &str, inner: Arc<dyn File>) -> Arc<dyn File> {
        self.plan.open_files.fetch_add(1, Ordering::Relaxed);
        Arc::new(FaultyFile {
            inner,
            name: name.to_owned(),
            plan: self.plan.clone(),
        })
    }
}

impl Folder for FaultyFolder {
    fn path(&self) -> &Path {
        self.inner.path()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.plan.check(Operation::Read)?;
        self.inner.list()
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.plan.check(Operation::Name)?;
        Ok(self.wrap_file(name, self.inner.create(name)?))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.wrap_file(name, self.inner.open(name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.plan.check(Operation::Name)?;
        self.inner.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.plan.notify(Operation::Name, name);
        self.plan.check(Operation::Name)?;
        let freed = self.inner.open(name)?.size()?;
        self.inner.remove(name)?;
        self.plan.release_space(freed);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.plan.check(Operation::FolderSync)?;
        self.inner.sync()
    }

    fn folder(&self, name: &str) -> io::Result<Arc<dyn Folder>> {
        Ok(self.plan.over(self.inner.folder(name)?))
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        self.inner.folders()
    }

    fn remove_folder(&self, name: &str) -> io::Result<()> {
        self.inner.remove_folder(name)
    }

    fn lock(&self, name: &str) -> io::Result<Option<Box<dyn Lock>>> {
        self.inner.lock(name)
    }

    fn file_number(&self, name: &str) -> io::Result<Option<u128>> {
        self.inner.file_number(name)
    }

    fn volume(&self) -> io::Result<Volume> {
        lock(&self.plan.plan)
            .volume
            .map_or_else(|| self.inner.volume(), Ok)
    }

    fn random(&self) -> io::Result<u128> {
        self.inner.random()
    }
}

/// A file whose operations are subject to a `FaultPlan`.
struct FaultyFile {
    inner: Arc<dyn File>,
    name: String,
    plan: FaultPlan,
}

impl Drop for FaultyFile {
    fn drop(&mut self) {
        self.plan.open_files.fetch_sub(1, Ordering::Relaxed);
    }
}

impl File for FaultyFile {
    fn size(&self) -> io::Result<u64> {
        self.inner.size()
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.plan.notify(Operation::Read, &self.name);
        let failure = self.plan.count_operation(Operation::Read);
        failure.map_or(Ok(()), Failure::check)?;
        self.inner.read_at(into, offset)?;
        if let Some(Failure::FlippedBit(bit)) = failure
            && !into.is_empty()
        {
            let at = bit / 8 % into.len();
            into[at] ^= 1 << (bit % 8);
        }
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.plan.notify(Operation::Write, &self.name);
        let failure = self.plan.count_operation(Operation::Write);
        if matches!(failure, Some(Failure::ShortWrite(_))) {
            self.inner.write_at(&bytes[..bytes.len() / 2], offset)?;
        }
        failure.map_or(Ok(()), Failure::check)?;
        if !self.plan.limits_space() {
            // Do not query the file's size. Linux keeps finer timestamps for a file that was
            // queried since its last change, and a sync must then write the timestamps too. Each
            // sync would be a third slower, and the benchmarks count syncs through this layer.
            return self.inner.write_at(bytes, offset);
        }
        let end = offset + bytes.len() as u64;
        let growth_bytes = end.saturating_sub(self.inner.size()?.max(offset));
        let missing_bytes = growth_bytes - self.plan.take_space(growth_bytes);
        if missing_bytes == 0 {
            return self.inner.write_at(bytes, offset);
        }
        self.inner
            .write_at(&bytes[..bytes.len() - missing_bytes as usize], offset)?;
        Err(io::ErrorKind::StorageFull.into())
    }

    fn set_size(&self, bytes: u64) -> io::Result<()> {
        self.plan.check(Operation::Write)?;
        self.plan
            .release_space(self.inner.size()?.saturating_sub(bytes));
        self.inner.set_size(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.plan.notify(Operation::Sync, &self.name);
        self.plan.check(Operation::Sync)?;
        self.inner.sync()
    }
}
