//! Shared test helpers: opening logs, writing and generating batches, and comparing a log with a
//! model.

use std::fmt::Display;
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
pub(crate) use futures::executor::block_on;
pub(crate) use quorate_consensus_api::Prng;
use quorate_consensus_api::{
    Batch, ClusterName, Commands, EngineName, Entry, EntryKind, Generation, Identity, Incarnation,
    Index, LogReader, LogStorage, LogTime, Membership, NodeId, Op, ProposalId, Recovered,
    SnapshotMark, StorageError, StoreId, WriteSeq,
};
use quorate_storage_file::disk::Folder;
use quorate_storage_file::internal::faulty::{FaultPlan, Operation};
use quorate_storage_file::internal::simulated::{Faults, SimulatedDisk};
use quorate_storage_file::{FileLog, FileLogConfig};
use quorate_testkit::conformance::Model;

/// Path of the log under test on the simulated disk.
pub(crate) const DIRECTORY: &str = "/node-1";

/// Offsets of fields in a batch header, as specified in `FORMAT.md`.
pub(crate) mod batch_header {
    pub(crate) const CHECKSUM_AT: usize = 4;
    /// The length of the batch after its header.
    pub(crate) const LENGTH_AT: usize = 8;
    pub(crate) const OP_COUNT_AT: usize = 12;
    /// The checksum of the operation headers.
    pub(crate) const OPS_CHECKSUM_AT: usize = 16;
    /// The checksum of the previous batch, or of the segment header for the first batch.
    pub(crate) const PREVIOUS_CHECKSUM_AT: usize = 40;
    /// The size of the header.
    pub(crate) const BYTES: usize = 48;
}

/// Offsets of fields in a segment header, as specified in `FORMAT.md`.
pub(crate) mod segment_header {
    pub(crate) const WRITER_VERSION_AT: usize = 8;
    pub(crate) const READER_VERSION_AT: usize = 10;
    pub(crate) const CHECKSUM_AT: usize = 12;
    /// The second copy of the header's fields.
    pub(crate) const COPY_AT: usize = 2048;
    /// The size of the header, and so the offset of the first batch.
    pub(crate) const BYTES: usize = 4096;
}

pub(crate) fn identity() -> Identity {
    Identity {
        cluster: ClusterName::new("test").unwrap(),
        node: NodeId(1),
        engine: EngineName("raft"),
        store: StoreId::default(),
        incarnation: Incarnation(1),
    }
}

/// Returns a configuration with small segments, so that short tests rotate often, and inline I/O
/// for determinism.
pub(crate) fn inline_config() -> FileLogConfig {
    FileLogConfig::default().segment_bytes(8 << 10).inline(true)
}
/// Returns a configuration with small segments and background threads, as in production.
pub(crate) fn threaded_config() -> FileLogConfig {
    FileLogConfig::default()
        .segment_bytes(8 << 10)
        .inline(false)
}

/// An attached log and its recovered state.
pub(crate) type Opened = Result<(FileLog, Recovered), StorageError>;

/// Opens and attaches the log on a simulated disk.
pub(crate) fn open(disk: &SimulatedDisk, config: FileLogConfig) -> Opened {
    open_in(disk.folder(DIRECTORY), config)
}

/// Opens and attaches the log in `directory`.
pub(crate) fn open_in(directory: Arc<dyn Folder>, config: FileLogConfig) -> Opened {
    attached(FileLog::open_in_with_config(directory, config)?)
}

/// Opens and attaches the log in a real directory.
pub(crate) fn open_at(path: &Path, config: FileLogConfig) -> Opened {
    attached(FileLog::open_with_config(path, config)?)
}

/// Opens and attaches the log on a simulated disk, with the faults of `plan`.
pub(crate) fn open_faulty(disk: &SimulatedDisk, plan: &FaultPlan, config: FileLogConfig) -> Opened {
    open_in(plan.over(disk.folder(DIRECTORY)), config)
}

/// Creates a log on a new simulated disk.
pub(crate) fn new_log(seed: u64, config: FileLogConfig) -> (SimulatedDisk, FileLog) {
    let disk = SimulatedDisk::new(seed);
    let (log, _) = open(&disk, config).unwrap();
    (disk, log)
}

/// Creates a log on a new simulated disk, with an empty fault plan.
pub(crate) fn new_faulty_log(
    seed: u64,
    config: FileLogConfig,
) -> (SimulatedDisk, FaultPlan, FileLog) {
    let disk = SimulatedDisk::new(seed);
    let plan = FaultPlan::default();
    let (log, _) = open_faulty(&disk, &plan, config).unwrap();
    (disk, plan, log)
}

fn attached(mut log: FileLog) -> Opened {
    let recovered = log.attach(&identity())?;
    Ok((log, recovered))
}

/// Returns the log's directory with a listener that is called before each file operation. The
/// listener may block or panic.
pub(crate) fn with_listener(
    disk: &SimulatedDisk,
    listener: impl Fn(Operation, &str) + Send + Sync + 'static,
) -> Arc<dyn Folder> {
    let plan = FaultPlan::default();
    plan.listen(listener);
    plan.over(disk.folder(DIRECTORY))
}

/// Schedules a power failure during the n-th operation from now. Returns the absolute number of
/// that operation.
pub(crate) fn power_fails_in(disk: &SimulatedDisk, operations: u64) -> u64 {
    let at = disk.counts().operations + operations;
    disk.set_faults(Faults {
        power_off_at: Some(at),
        ..Faults::default()
    });
    at
}

/// Returns the path of the segment `seq`.
pub(crate) fn segment(seq: u64) -> PathBuf {
    Path::new(DIRECTORY).join(format!("{seq:016x}.wal"))
}

/// Returns the paths of all segment files, oldest first, including segment 1 and the spare (the
/// preallocated next segment).
pub(crate) fn segments(disk: &SimulatedDisk) -> Vec<PathBuf> {
    let names = disk
        .names(DIRECTORY)
        .into_iter()
        .filter(|name| name.strip_suffix(".wal").is_some());
    names.map(|name| Path::new(DIRECTORY).join(name)).collect()
}

/// Submits a batch, and waits until it is durable.
pub(crate) fn write(log: &mut FileLog, seq: u64, batch: Batch) {
    log.submit(WriteSeq(seq), batch).unwrap();
    while durable(log).unwrap() < WriteSeq(seq) {}
}

/// Writes each entry in `indices`, with `bytes` bytes of payload, as a separate batch.
pub(crate) fn write_entries(log: &mut FileLog, indices: RangeInclusive<u64>, bytes: usize) {
    indices.for_each(|index| write(log, index, put([entry(index, 1, bytes)])));
}

/// Writes `batch` durably with the next sequence number, and appends it to `batches`.
pub(crate) fn write_next(log: &mut FileLog, batches: &mut Vec<Batch>, batch: Batch) {
    batches.push(batch.clone());
    write(log, batches.len() as u64, batch);
}

/// Submits batches with sequence numbers from `first` on, and polls after each, until the log
/// fails. Returns the last acknowledged number, or 0, and the failure.
pub(crate) fn write_each(
    log: &mut FileLog,
    first: u64,
    batches: &[Batch],
) -> (usize, Option<StorageError>) {
    let mut acked = 0;
    for (seq, batch) in (first..).zip(batches) {
        let refused = log.submit(WriteSeq(seq), batch.clone()).err();
        match (poll(log), refused) {
            // Prefer the error of the poll, which has the cause.
            (Poll::Ready(Err(error)), _) | (_, Some(error)) => return (acked, Some(error)),
            (Poll::Ready(Ok(seq)), None) => acked = seq.0 as usize,
            (Poll::Pending, None) => {}
        }
    }
    (acked, None)
}

/// Blocks until the durable sequence number advances, and returns it.
pub(crate) fn durable(log: &mut FileLog) -> Result<WriteSeq, StorageError> {
    block_on(std::future::poll_fn(|cx| log.poll_durable(cx)))
}

/// Polls the durable sequence number once, without blocking.
pub(crate) fn poll(log: &mut FileLog) -> Poll<Result<WriteSeq, StorageError>> {
    log.poll_durable(&mut Context::from_waker(Waker::noop()))
}

pub(crate) fn read_all(log: &FileLog) -> Result<Vec<Entry>, StorageError> {
    read(log, Index::ZERO..Index(u64::MAX), usize::MAX)
}

pub(crate) fn read(
    log: &FileLog,
    range: Range<Index>,
    bytes_max: usize,
) -> Result<Vec<Entry>, StorageError> {
    block_on(log.reader().read(range, bytes_max))
}

/// Opens the log, and asserts that it holds a prefix of `batches` with at least `acked` batches.
/// Returns the prefix length.
pub(crate) fn assert_holds(
    disk: &SimulatedDisk,
    batches: &[Batch],
    acked: usize,
    when: impl Display,
) -> usize {
    let opened = open(disk, inline_config()).map_err(|error| error.to_string());
    let found = opened.and_then(|(log, recovered)| check(&log, &recovered, batches, acked));
    found.unwrap_or_else(|error| panic!("{when}: {error} {:?}", disk.names(DIRECTORY)))
}

/// Returns the length of the prefix of `batches` that an open log holds. Fails unless the prefix
/// has at least `acked` batches.
pub(crate) fn check(
    log: &FileLog,
    recovered: &Recovered,
    batches: &[Batch],
    acked: usize,
) -> Result<usize, String> {
    let entries = read_all(log).map_err(|error| error.to_string())?;
    let mut model = Model::of(batches[..acked].iter().flat_map(Batch::ops));
    for count in acked..=batches.len() {
        if model.difference(&recovered.outline, &entries).is_none() {
            return Ok(count);
        }
        batches
            .get(count)
            .map_or(&[][..], Batch::ops)
            .iter()
            .for_each(|op| model.write(op));
    }
    Err(format!(
        "no prefix of at least {acked} batches gives {:?}",
        recovered.outline
    ))
}

/// Returns an entry of the term `round`, with one command of `bytes` bytes.
pub(crate) fn entry(index: u64, round: u64, bytes: usize) -> Entry {
    let mut body = BytesMut::new();
    Commands::push(&mut body, &vec![index as u8 | 1; bytes]).unwrap();
    let proposal = ProposalId {
        node: NodeId(1),
        incarnation: Incarnation(1),
        sequence: index,
    };
    let mut entry = Entry::new(
        EntryKind::Commands,
        1,
        proposal,
        LogTime(index),
        body.freeze(),
    );
    entry.index = Index(index);
    entry.generation = Generation::new(round, NodeId(1));
    entry
}

fn membership_entry(index: u64, round: u64) -> Entry {
    let body = Membership::of_voters([NodeId(1), NodeId(2), NodeId(index)])
        .expect("the membership is within the size limit")
        .encode();
    let mut entry = Entry::new(
        EntryKind::Membership,
        0,
        ProposalId::default(),
        LogTime(1),
        body,
    );
    entry.index = Index(index);
    entry.generation = Generation::new(round, NodeId(1));
    entry
}

pub(crate) fn put(entries: impl IntoIterator<Item = Entry>) -> Batch {
    entries.into_iter().map(Op::Put).collect()
}

pub(crate) fn hard_state(number: u64) -> Op {
    Op::HardState(Bytes::copy_from_slice(&number.to_le_bytes()))
}

pub(crate) fn compact(upto: u64, round: u64) -> Op {
    Op::Compact {
        upto: Index(upto),
        generation: Generation::new(round, NodeId(1)),
    }
}

/// Generates `count` random batches, including some that no engine would write: holes, overwrites,
/// truncations, compactions and watermarks.
pub(crate) fn batches(seed: u64, count: usize) -> Vec<Batch> {
    let mut prng = Prng(seed);
    let mut last = 0;
    let mut round = 1;
    let mut compacted = 0;
    let mut batch_of = |_| {
        let mut batch = Batch::new();
        match prng.below(12) {
            0 => batch.push(Op::Watermark(Index(last))),
            1 => {
                round += 1;
                batch.push(hard_state(round));
            }
            2 if last > compacted + 1 => {
                last -= prng.below(last - compacted).min(3);
                batch.push(Op::TruncateFrom(Index(last + 1)));
                round += 1;
            }
            3 if last > compacted + 4 => {
                compacted += 1 + prng.below(last - compacted - 1);
                let index = Index(compacted);
                let generation = Generation::new(round, NodeId(1));
                let membership = Membership::of_voters([NodeId(1)])
                    .expect("the membership is within the size limit");
                batch.push(Op::SnapshotMark(SnapshotMark {
                    index,
                    generation,
                    membership,
                }));
                batch.push(compact(compacted, round));
            }
            4 => {
                last += 1;
                batch.push(Op::Put(membership_entry(last, round)));
            }
            5 => {
                let hole = last + 2 + prng.below(3);
                batch.push(Op::Put(entry(hole, round, 10)));
                last = hole;
            }
            6 => batch.push(Op::Put(entry(last.max(1), round, 33))),
            _ => {}
        }
        for _ in 0..prng.below(4) {
            last += 1;
            batch.push(Op::Put(entry(last, round, prng.below(700) as usize)));
        }
        batch
    };
    (0..count).map(&mut batch_of).collect()
}
