//! Checks for the guarantees of [`SnapshotStorage`], one function each.
//!
//! A snapshot storage is obtained from a log. So each function takes `fresh`, which creates a new,
//! empty location and returns a function that opens the log there.

use bytes::Bytes;
use quorate_consensus_api::{
    IncomingSnapshot, LogStorage, SNAPSHOT_CHUNK_BYTES_MAX, SnapshotReader, SnapshotStorage,
    SnapshotWriter, StorageError, StoreId,
};

use super::waiting::wait;
use super::workload::{identity, mark};
use super::{Broken, require};

const ALL_OR_NOTHING: &str = "SnapshotStorage promise 1 (All or nothing)";
const NEWEST_WINS: &str = "SnapshotStorage promise 2 (Newest wins)";
const STABLE_READERS: &str = "SnapshotStorage promise 4 (Stable readers)";
const RESUMABLE: &str = "SnapshotStorage promise 5 (Resumed unchanged)";
const READ_AT: &str = "SnapshotReader::read_at (bounds)";

/// Checks all guarantees that are observable through the trait.
///
/// # Errors
/// The first violated guarantee.
pub fn all<O: FnMut() -> S, S: LogStorage>(mut fresh: impl FnMut() -> O) -> Result<(), Broken> {
    check_all(&mut fresh, true)
}

/// Checks the guarantees that need no reopening of the storage.
///
/// # Errors
/// The first violated guarantee.
pub fn all_volatile<S: LogStorage>(mut make: impl FnMut() -> S) -> Result<(), Broken> {
    let mut fresh = || {
        let mut log = Some(make());
        move || log.take().expect("a volatile log is opened only once")
    };
    check_all(&mut fresh, false)
}

fn check_all<O: FnMut() -> S, S: LogStorage>(
    fresh: &mut impl FnMut() -> O,
    reopens: bool,
) -> Result<(), Broken> {
    read_at(fresh)?;
    check_all_or_nothing(fresh(), reopens)?;
    check_newest_wins(fresh(), reopens)?;
    check_resumable(fresh(), reopens)?;
    a_reader_stays_whole(fresh)
}

/// A snapshot storage under test, and the open log that it belongs to.
struct Snapshots<S> {
    promise: &'static str,
    storage: Box<dyn SnapshotStorage>,
    /// Declared last, so that the snapshot storage is dropped first.
    _log: S,
}

type Writer = Box<dyn SnapshotWriter>;

impl<S: LogStorage> Snapshots<S> {
    fn open(mut log: S, promise: &'static str) -> Result<Self, Broken> {
        let attached = log.attach(&identity());
        attached.map_err(|error| {
            Broken::new(promise, format!("the log cannot be attached: {error}"))
        })?;
        let storage = log.snapshots();
        require(storage.is_available(), promise, || {
            "this log keeps no snapshots at all".to_owned()
        })?;
        Ok(Self {
            promise,
            storage,
            _log: log,
        })
    }

    /// Converts an error or a timeout of the call named `what` into a violation.
    fn check_result<T>(
        &self,
        what: &str,
        outcome: Result<Result<T, StorageError>, String>,
    ) -> Result<T, Broken> {
        let outcome = outcome.and_then(|outcome| outcome.map_err(|error| error.to_string()));
        outcome.map_err(|problem| Broken::new(self.promise, format!("{what}: {problem}")))
    }

    /// Begins a snapshot and writes all of `bytes`, without finishing the snapshot.
    fn begin(&self, index: u64, bytes: &Bytes) -> Result<Writer, Broken> {
        let writer = self.check_result("begin", wait(self.storage.begin(&mark(index, 1))))?;
        self.append(writer, bytes, bytes.len())
    }

    /// Receives a snapshot from the disk `store`: writes `bytes` up to `upto`, starting at the
    /// offset at which the storage resumes.
    fn receive(
        &self,
        index: u64,
        store: u128,
        bytes: &Bytes,
        upto: usize,
    ) -> Result<Writer, Broken> {
        let incoming = IncomingSnapshot {
            mark: mark(index, 1),
            store: StoreId(store),
            len: bytes.len() as u64,
        };
        let writer = self.check_result("receive", wait(self.storage.receive(&incoming)))?;
        self.append(writer, bytes, upto)
    }

    /// Appends `bytes` from the writer's offset up to `upto`.
    fn append(&self, mut writer: Writer, bytes: &Bytes, upto: usize) -> Result<Writer, Broken> {
        while (writer.len() as usize) < upto {
            let at = writer.len() as usize;
            let end = upto.min(at + SNAPSHOT_CHUNK_BYTES_MAX);
            self.check_result("append", wait(writer.append(bytes.slice(at..end))))?;
            require(writer.len() == end as u64, self.promise, || {
                format!(
                    "{end} bytes were appended, and the writer says {}",
                    writer.len()
                )
            })?;
        }
        Ok(writer)
    }

    fn finish(&self, writer: Writer) -> Result<(), Broken> {
        self.check_result("finish", wait(writer.finish()))
    }

    fn store(&self, index: u64, bytes: &Bytes) -> Result<(), Broken> {
        self.finish(self.begin(index, bytes)?)
    }

    fn latest(&self) -> Result<Option<Box<dyn SnapshotReader>>, Broken> {
        self.check_result("latest", wait(self.storage.latest()))
    }

    fn newest(&self) -> Result<Box<dyn SnapshotReader>, Broken> {
        let latest = self.latest()?;
        latest.ok_or_else(|| Broken::new(self.promise, "a finished snapshot is not there"))
    }

    /// Reads from offset `from` to the end, in chunks of at most `step` bytes.
    fn read(&self, reader: &dyn SnapshotReader, from: u64, step: usize) -> Result<Vec<u8>, Broken> {
        let mut bytes = Vec::new();
        loop {
            let at = from + bytes.len() as u64;
            let part = self.check_result("read_at", wait(reader.read_at(at, step)))?;
            require(part.len() <= step, self.promise, || {
                format!("{} bytes were read, {step} asked for", part.len())
            })?;
            if part.is_empty() {
                return Ok(bytes);
            }
            bytes.extend_from_slice(&part);
            require(
                from + bytes.len() as u64 <= reader.len(),
                self.promise,
                || {
                    format!(
                        "the reader returned more than its length of {} bytes",
                        reader.len()
                    )
                },
            )?;
        }
    }

    /// Checks that the newest snapshot has this index and these bytes.
    fn expect(&self, when: &str, index: u64, bytes: &Bytes) -> Result<(), Broken> {
        let reader = self.newest()?;
        let found = reader.mark().index.0;
        require(*reader.mark() == mark(index, 1), self.promise, || {
            format!(
                "{when}, the newest snapshot is at index {found}; expected index {index} and the mark passed to `begin`"
            )
        })?;
        let same = self.read(&*reader, 0, SNAPSHOT_CHUNK_BYTES_MAX)? == *bytes;
        require(
            same && reader.len() == bytes.len() as u64,
            self.promise,
            || format!("{when}, the snapshot of entry {index} has other bytes than were written"),
        )
    }

    /// Checks that there is no snapshot.
    fn expect_none(&self, when: &str) -> Result<(), Broken> {
        let latest = self.latest()?.map(|reader| reader.mark().index);
        require(latest.is_none(), self.promise, || {
            format!("{when}, there is a snapshot: {latest:?}")
        })
    }
}

/// Returns `len` bytes that depend on `seed`.
fn contents(seed: u64, len: usize) -> Bytes {
    (0..len as u64)
        .map(|at| (at.wrapping_mul(31) ^ (at >> 8) ^ seed) as u8)
        .collect()
}

/// Checks guarantee 1: an unfinished snapshot is invisible and leaves the previous snapshot intact,
/// also after a crash.
///
/// # Errors
/// A description of the violation.
pub fn all_or_nothing<O: FnMut() -> S, S: LogStorage>(
    fresh: &mut impl FnMut() -> O,
) -> Result<(), Broken> {
    check_all_or_nothing(fresh(), true)
}

fn check_all_or_nothing<O: FnMut() -> S, S: LogStorage>(
    mut open: O,
    reopens: bool,
) -> Result<(), Broken> {
    let first = contents(1, 5_000);
    let second = contents(2, 70_000);
    let large = contents(3, 3 * SNAPSHOT_CHUNK_BYTES_MAX / 2);
    let mut snapshots = Snapshots::open(open(), ALL_OR_NOTHING)?;
    snapshots.expect_none("on a new storage")?;
    let writer = snapshots.begin(5, &first)?;
    snapshots.expect_none("with an unfinished snapshot")?;
    drop(writer);
    snapshots.expect_none("with an abandoned snapshot")?;
    snapshots.store(5, &first)?;
    snapshots.expect("after `finish`", 5, &first)?;
    let writer = snapshots.begin(8, &second)?;
    snapshots.expect("with a newer snapshot unfinished", 5, &first)?;
    drop(writer);
    snapshots.expect("with a newer snapshot abandoned", 5, &first)?;
    if reopens {
        // Simulates a crash: the writer is neither finished nor dropped.
        std::mem::forget(snapshots.begin(8, &second)?);
        drop(snapshots);
        snapshots = Snapshots::open(open(), ALL_OR_NOTHING)?;
        snapshots.expect(
            "after reopening with a newer snapshot unfinished",
            5,
            &first,
        )?;
    }
    snapshots.store(8, &large)?;
    snapshots.expect("after `finish`", 8, &large)?;
    if reopens {
        drop(snapshots);
        snapshots = Snapshots::open(open(), ALL_OR_NOTHING)?;
        snapshots.expect("after reopening", 8, &large)?;
    }
    Ok(())
}

/// Checks guarantee 2: the newest snapshot is the snapshot with the highest index, in whatever
/// order the snapshots were finished.
///
/// # Errors
/// A description of the violation.
pub fn newest_wins<O: FnMut() -> S, S: LogStorage>(
    fresh: &mut impl FnMut() -> O,
) -> Result<(), Broken> {
    check_newest_wins(fresh(), true)
}

fn check_newest_wins<O: FnMut() -> S, S: LogStorage>(
    mut open: O,
    reopens: bool,
) -> Result<(), Broken> {
    let mut snapshots = Snapshots::open(open(), NEWEST_WINS)?;
    snapshots.store(10, &contents(10, 300))?;
    snapshots.store(7, &contents(7, 200))?;
    snapshots.expect(
        "after snapshots at index 10 and then at index 7",
        10,
        &contents(10, 300),
    )?;
    let older = snapshots.begin(20, &contents(20, 100))?;
    let newer = snapshots.begin(30, &contents(30, 0))?;
    snapshots.finish(newer)?;
    snapshots.finish(older)?;
    snapshots.expect("after 30 was finished before 20", 30, &contents(30, 0))?;
    if reopens {
        drop(snapshots);
        snapshots = Snapshots::open(open(), NEWEST_WINS)?;
        snapshots.expect("after reopening", 30, &contents(30, 0))?;
    }
    snapshots.store(300, &contents(44, 64))?;
    snapshots.expect("after a snapshot at index 300", 300, &contents(44, 64))
}

/// Checks guarantee 5: a resumed transfer continues only a prefix of the same snapshot from the
/// same disk.
///
/// # Errors
/// A description of the violation.
pub fn resumable<O: FnMut() -> S, S: LogStorage>(
    fresh: &mut impl FnMut() -> O,
) -> Result<(), Broken> {
    check_resumable(fresh(), true)
}

fn check_resumable<O: FnMut() -> S, S: LogStorage>(
    mut open: O,
    reopens: bool,
) -> Result<(), Broken> {
    let large = 5 * SNAPSHOT_CHUNK_BYTES_MAX / 2;
    let first = contents(1, large);
    let other = contents(2, large);
    let mut snapshots = Snapshots::open(open(), RESUMABLE)?;
    drop(snapshots.receive(5, 7, &first, large / 2)?);
    snapshots.expect_none("with a partly received snapshot")?;
    if reopens {
        drop(snapshots);
        snapshots = Snapshots::open(open(), RESUMABLE)?;
    }
    snapshots.finish(snapshots.receive(5, 7, &first, large)?)?;
    snapshots.expect("after the whole snapshot was received", 5, &first)?;
    drop(snapshots.receive(8, 7, &first, large / 2)?);
    if reopens {
        std::mem::forget(snapshots.receive(8, 7, &first, large / 2)?);
        drop(snapshots);
        snapshots = Snapshots::open(open(), RESUMABLE)?;
    }
    snapshots.finish(snapshots.receive(8, 9, &other, large)?)?;
    snapshots.expect(
        "after a snapshot with the same mark was received from another disk",
        8,
        &other,
    )
}

/// Checks guarantee 4: an open snapshot can be read to its end, even if newer snapshots are
/// finished meanwhile.
///
/// # Errors
/// A description of the violation.
pub fn a_reader_stays_whole<O: FnMut() -> S, S: LogStorage>(
    fresh: &mut impl FnMut() -> O,
) -> Result<(), Broken> {
    let mut open = fresh();
    let snapshots = Snapshots::open(open(), STABLE_READERS)?;
    let old = contents(1, 40_000);
    snapshots.store(5, &old)?;
    let reader = snapshots.newest()?;
    let begun = snapshots.check_result("read_at", wait(reader.read_at(0, 1_000)))?;
    for index in [9, 12] {
        snapshots.store(index, &contents(index, 50_000))?;
    }
    let rest = snapshots.read(&*reader, begun.len() as u64, 4_096)?;
    require(
        [&begun[..], &rest[..]].concat() == old && reader.mark().index.0 == 5,
        STABLE_READERS,
        || {
            "a reader of the older snapshot read other bytes once newer ones were finished"
                .to_owned()
        },
    )?;
    snapshots.expect(
        "with a reader of an older snapshot open",
        12,
        &contents(12, 50_000),
    )
}

/// Checks that a read returns at most the requested bytes, at least one byte before the end, and no
/// bytes at the end.
///
/// # Errors
/// A description of the violation.
pub fn read_at<O: FnMut() -> S, S: LogStorage>(
    fresh: &mut impl FnMut() -> O,
) -> Result<(), Broken> {
    let mut open = fresh();
    let snapshots = Snapshots::open(open(), READ_AT)?;
    let bytes = contents(9, 10_007);
    snapshots.store(3, &bytes)?;
    let reader = snapshots.newest()?;
    require(reader.len() == 10_007, READ_AT, || {
        format!(
            "10007 bytes were written, but the reader's length is {}",
            reader.len()
        )
    })?;
    for (from, step) in [
        (0, 1_000),
        (0, 20_000),
        (4_095, 700),
        (9_999, 1),
        (10_006, 5),
        (10_007, 5),
    ] {
        let read = snapshots.read(&*reader, from, step)?;
        require(read == bytes[from as usize..], READ_AT, || {
            format!(
                "{} bytes were read from {from} on in steps of {step}, and not what was written there",
                read.len()
            )
        })?;
    }
    Ok(())
}
