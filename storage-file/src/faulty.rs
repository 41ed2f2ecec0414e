//! A file layer that injects faults on top of another one: the [simulated disk](crate::simulated), or real files of a real process.
//!
//! * The n-th operation of a kind fails with a chosen error; a write may be partial.
//! * The disk has limited space: a write beyond it is partial and fails like on a full disk.
//! * The n-th read returns data with a flipped bit.
//! * A listener is called before each operation, and may wait or panic there.
//!
//! Failed operations have no other effect. The simulated disk decides what a crash loses.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use crate::disk::{File, Folder, Lock, Volume};
use crate::shared::lock;

/// The kinds of operations that can fail.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Operation {
    /// A write to a file, or a change of its length.
    Write,
    /// A sync of a file.
    Sync,
    /// A sync of a folder.
    FolderSync,
    /// A read from a file, or a list of a folder.
    Read,
    /// The creation, renaming or removal of a file.
    Name,
}

/// How an operation fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// It has no effect and returns this error.
    Error(io::ErrorKind),
    /// It has no effect and returns the system's error with this number: some have no `ErrorKind`.
    Code(i32),
    /// The first half is written, then this error is returned.
    ShortWrite(io::ErrorKind),
    /// A read succeeds, but this bit is flipped, modulo the number of bits.
    FlippedBit(usize),
}

impl Failure {
    /// The error, unless the operation succeeds all the same.
    fn check(self) -> io::Result<()> {
        match self {
            Self::Error(kind) | Self::ShortWrite(kind) => Err(kind.into()),
            Self::Code(code) => Err(io::Error::from_raw_os_error(code)),
            Self::FlippedBit(_) => Ok(()),
        }
    }
}

/// The planned faults, shared by all folders and files that they apply to.
#[derive(Clone, Default)]
pub struct FaultPlan {
    plan: Arc<Mutex<Plan>>,
    listener: Arc<OnceLock<Box<Listener>>>,
    open_files: Arc<AtomicUsize>,
}

type Listener = dyn Fn(Operation, &str) + Send + Sync;

#[derive(Default)]
struct Plan {
    counts: BTreeMap<Operation, u64>,
    failures: BTreeMap<(Operation, u64), Failure>,
    room_bytes: Option<u64>,
    /// The number of writes to refuse before the limit is lifted.
    refusals_left: Option<u64>,
    volume: Option<Volume>,
}

impl FaultPlan {
    /// Applies this plan to a folder and everything in it.
    pub fn over(&self, inner: Arc<dyn Folder>) -> Arc<dyn Folder> {
        Arc::new(FaultyFolder { inner, plan: self.clone() })
    }

    /// Makes the `nth` operation of this kind from now fail, counted from 1.
    pub fn fail(&self, operation: Operation, nth: u64, failure: Failure) {
        let mut plan = lock(&self.plan);
        let number = plan.counts.get(&operation).copied().unwrap_or_default() + nth;
        plan.failures.insert((operation, number), failure);
    }

    /// Limits the free space to this many bytes; `None` for no limit. Space that files free becomes available again.
    pub fn set_room(&self, bytes: Option<u64>) {
        let mut plan = lock(&self.plan);
        (plan.room_bytes, plan.refusals_left) = (bytes, None);
    }

    /// Limits the free space to this many bytes, until this many writes have been refused.
    pub fn set_room_for_a_while(&self, bytes: u64, refusals: u64) {
        let mut plan = lock(&self.plan);
        (plan.room_bytes, plan.refusals_left) = (Some(bytes), Some(refusals));
    }

    /// Cancels all pending faults.
    pub fn clear(&self) {
        lock(&self.plan).failures.clear();
        self.set_room(None);
    }

    /// The number of operations of this kind so far.
    pub fn count(&self, operation: Operation) -> u64 {
        lock(&self.plan).counts.get(&operation).copied().unwrap_or_default()
    }

    /// Calls `listener` with the name of a file before it is read, written, synced or removed, in the thread that does it. A removal is
    /// an [`Operation::Name`]. Only the first listener counts.
    pub fn listen(&self, listener: impl Fn(Operation, &str) + Send + Sync + 'static) {
        self.listener.get_or_init(|| Box::new(listener));
    }

    /// The number of files that are open.
    pub fn open_files(&self) -> usize {
        self.open_files.load(Ordering::Relaxed)
    }

    /// Replaces what is known of the file system.
    pub fn set_volume(&self, volume: Volume) {
        lock(&self.plan).volume = Some(volume);
    }

    fn tell(&self, operation: Operation, name: &str) {
        if let Some(listener) = self.listener.get() {
            listener(operation, name);
        }
    }

    fn begin(&self, operation: Operation) -> Option<Failure> {
        let mut plan = lock(&self.plan);
        let count = plan.counts.entry(operation).or_default();
        *count += 1;
        let number = *count;
        plan.failures.remove(&(operation, number))
    }

    fn check(&self, operation: Operation) -> io::Result<()> {
        self.begin(operation).map_or(Ok(()), Failure::check)
    }

    fn limits_room(&self) -> bool {
        lock(&self.plan).room_bytes.is_some()
    }

    /// Uses up to this many bytes of the free space. Returns how many there were.
    fn take_room(&self, bytes: u64) -> u64 {
        let mut plan = lock(&self.plan);
        let Some(room) = &mut plan.room_bytes else { return bytes };
        let taken = bytes.min(*room);
        *room -= taken;
        if let Some(left) = plan.refusals_left.as_mut().filter(|_| taken < bytes) {
            *left = left.saturating_sub(1);
            if *left == 0 {
                (plan.room_bytes, plan.refusals_left) = (None, None);
            }
        }
        taken
    }

    fn give_room(&self, bytes: u64) {
        if let Some(room) = &mut lock(&self.plan).room_bytes {
            *room += bytes;
        }
    }
}

struct FaultyFolder {
    inner: Arc<dyn Folder>,
    plan: FaultPlan,
}

impl FaultyFolder {
    fn file(&self, name: &str, inner: Arc<dyn File>) -> Arc<dyn File> {
        self.plan.open_files.fetch_add(1, Ordering::Relaxed);
        Arc::new(FaultyFile { inner, name: name.to_owned(), plan: self.plan.clone() })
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
        Ok(self.file(name, self.inner.create(name)?))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.file(name, self.inner.open(name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.plan.check(Operation::Name)?;
        self.inner.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.plan.tell(Operation::Name, name);
        self.plan.check(Operation::Name)?;
        let freed = self.inner.open(name)?.size()?;
        self.inner.remove(name)?;
        self.plan.give_room(freed);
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
        lock(&self.plan.plan).volume.map_or_else(|| self.inner.volume(), Ok)
    }

    fn random(&self) -> io::Result<u128> {
        self.inner.random()
    }
}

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
        self.plan.tell(Operation::Read, &self.name);
        let failure = self.plan.begin(Operation::Read);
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
        self.plan.tell(Operation::Write, &self.name);
        let failure = self.plan.begin(Operation::Write);
        if matches!(failure, Some(Failure::ShortWrite(_))) {
            self.inner.write_at(&bytes[..bytes.len() / 2], offset)?;
        }
        failure.map_or(Ok(()), Failure::check)?;
        if !self.plan.limits_room() {
            // Skips even the query of the file's size. Linux keeps finer timestamps for a file that was queried since its last change,
            // and a sync must then write these too. That would make each sync a third slower, and benchmarks count syncs through this
            // layer.
            return self.inner.write_at(bytes, offset);
        }
        let end = offset + bytes.len() as u64;
        let grows = end.saturating_sub(self.inner.size()?.max(offset));
        let missing = grows - self.plan.take_room(grows);
        if missing == 0 {
            return self.inner.write_at(bytes, offset);
        }
        self.inner.write_at(&bytes[..bytes.len() - missing as usize], offset)?;
        Err(io::ErrorKind::StorageFull.into())
    }

    fn set_size(&self, bytes: u64) -> io::Result<()> {
        self.plan.check(Operation::Write)?;
        self.plan.give_room(self.inner.size()?.saturating_sub(bytes));
        self.inner.set_size(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.plan.tell(Operation::Sync, &self.name);
        self.plan.check(Operation::Sync)?;
        self.inner.sync()
    }
}
