//! Write workloads: a single writer with or without pipelining, and many writers that share syncs.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{
    Batch, Commands, Entry, EntryKind, Generation, Index, LogStorage, LogTime, NodeId, Op,
    ProposalId, WriteSeq,
};
use quorate_storage_file::disk::RealFolder;
use quorate_storage_file::internal::faulty::{FaultPlan, Operation};
use quorate_storage_file::internal::simulated::SimulatedDisk;
use quorate_storage_file::{FileLog, FileLogConfig};

use crate::clock::Clock;
use crate::harness::{self, open_in};

/// Returns an entry body with one command of `bytes` bytes.
pub(crate) fn body(bytes: usize) -> Bytes {
    let mut body = BytesMut::with_capacity(bytes + 4);
    Commands::push(&mut body, &vec![7; bytes]).unwrap();
    body.freeze()
}

pub(crate) fn entry(index: u64, body: &Bytes) -> Entry {
    let mut entry = Entry::new(
        EntryKind::Commands,
        1,
        ProposalId::default(),
        LogTime(index),
        body.clone(),
    );
    entry.index = Index(index);
    entry.generation = Generation::new(1, NodeId(1));
    entry
}

/// Returns the encoded size in bytes of a batch of `entries` entries, measured by writing such a
/// batch to a simulated disk.
pub(crate) fn batch_bytes(entries: u64, payload: usize) -> usize {
    let disk = SimulatedDisk::new(1);
    let config = FileLogConfig::default().inline(true);
    let (mut log, _) = open_in(disk.folder(Path::new("log")), config).unwrap();
    let body = body(payload);
    let batch = (1..=entries)
        .map(|index| Op::Put(entry(index, &body)))
        .collect();
    log.submit(WriteSeq(1), batch).unwrap();
    harness::durable(&mut log).unwrap();
    let segment = disk.bytes(Path::new("log/0000000000000002.wal")).unwrap();
    // Segment 1 has only a header, so the batch is the first batch of segment 2. See
    // FORMAT.md.
    assert_eq!(segment[4096..4100], *b"QBAT");
    48 + u32::from_le_bytes(segment[4104..4108].try_into().unwrap()) as usize
}

/// Opens a log and writes until its first full-size segment is ready. Returns the log and its last
/// index.
fn open_warmed_up(path: &Path, plan: &FaultPlan) -> (FileLog, u64) {
    let directory = plan.over(Arc::new(RealFolder::open(path).unwrap()));
    let (mut log, _) = open_in(directory, FileLogConfig::default()).unwrap();
    let body = body(256);
    let mut last = 0;
    for _ in 0..20 {
        let batch: Batch = (0..256)
            .map(|at| Op::Put(entry(last + 1 + at, &body)))
            .collect();
        last += 256;
        log.submit(WriteSeq(last), batch).unwrap();
        harness::durable(&mut log).unwrap();
        std::thread::sleep(Duration::from_millis(25));
    }
    (log, last)
}

/// A single writer. The log is compacted continuously, as in a long-running service, so segments
/// are recycled instead of zero-filled.
pub(crate) struct SingleWriter {
    log: FileLog,
    plan: FaultPlan,
    /// Sequence number of the last submitted batch.
    seq: u64,
    source: BatchSource,
}

/// Generator of batches. In a service, entries reach the log right after they were proposed or
/// received. Each batch is therefore generated just before it is written, with the clock paused.
pub(crate) struct BatchSource {
    bodies: Vec<Bytes>,
    last: u64,
    entries: u64,
    compacted: u64,
}

/// Number of entries that compaction retains: about three segments.
const RETAINED_ENTRIES: u64 = 500_000;
/// Number of entries per compaction: about half a segment.
const COMPACTION_STEP: u64 = 90_000;
/// Number of entries in the largest batch.
const ENTRIES_MAX: u64 = 256;

impl SingleWriter {
    /// Creates a writer for batches of `entries` entries, and writes until segments are being
    /// recycled.
    pub(crate) fn new(path: &Path, entries: u64) -> Self {
        let plan = FaultPlan::default();
        let (log, last) = open_warmed_up(path, &plan);
        let source = BatchSource {
            last,
            ..BatchSource::new(ENTRIES_MAX)
        };
        let mut writer = Self {
            log,
            plan,
            seq: last,
            source,
        };
        while writer.source.compacted < RETAINED_ENTRIES {
            let batch = writer.source.batch();
            writer.submit(batch);
            harness::durable(&mut writer.log).unwrap();
        }
        writer.source.entries = entries;
        writer
    }

    /// Returns the batches per second with `in_flight` batches in flight. With 0 the caller writes
    /// and syncs each batch itself. With 1 the caller waits for the writer thread. With 2 the
    /// caller submits the next batch as soon as a sync has started. Batches that share a sync count
    /// once.
    pub(crate) fn per_second(&mut self, seconds: f64, in_flight: u64) -> f64 {
        let first = self.seq;
        let syncs_before = self.plan.count(Operation::Sync);
        let mut durable = first;
        let mut clock = Clock::start(seconds);
        while clock.is_running() {
            if in_flight == 0 {
                let batch = clock.while_paused(|| self.source.batch());
                self.seq += 1;
                self.log.submit_and_wait(WriteSeq(self.seq), batch).unwrap();
                durable = self.seq;
                continue;
            }
            while self.seq < durable + in_flight {
                let syncs_started =
                    |writer: &Self| writer.plan.count(Operation::Sync) - syncs_before;
                while self.seq > durable && syncs_started(self) < self.seq - first {
                    std::thread::yield_now();
                }
                // While a batch is in flight, generating the next batch overlaps with the sync, so
                // the clock keeps running.
                let is_idle = self.seq == durable;
                let batch = if is_idle {
                    clock.while_paused(|| self.source.batch())
                } else {
                    self.source.batch()
                };
                self.submit(batch);
            }
            durable = harness::durable(&mut self.log).unwrap().0;
        }
        let elapsed = clock.elapsed();
        let syncs = self.plan.count(Operation::Sync) - syncs_before;
        let count = syncs.min(durable - first);
        while durable < self.seq {
            durable = harness::durable(&mut self.log).unwrap().0;
        }
        f64::from(u32::try_from(count).unwrap()) / elapsed.as_secs_f64()
    }

    fn submit(&mut self, batch: Batch) {
        self.seq += 1;
        self.log.submit(WriteSeq(self.seq), batch).unwrap();
    }
}

impl BatchSource {
    /// Creates a generator of batches with `entries` entries.
    pub(crate) fn new(entries: u64) -> Self {
        let bodies = (0..ENTRIES_MAX).map(|_| body(256)).collect();
        Self {
            bodies,
            last: 0,
            entries,
            compacted: 0,
        }
    }

    pub(crate) fn batch(&mut self) -> Batch {
        let indices = self.last + 1..=self.last + self.entries;
        let entries = indices
            .zip(&self.bodies)
            .map(|(index, body)| Op::Put(entry(index, body)));
        let compact =
            (self.last > self.compacted + RETAINED_ENTRIES + COMPACTION_STEP).then(|| {
                self.compacted += COMPACTION_STEP;
                Op::Compact {
                    upto: Index(self.compacted),
                    generation: Generation::new(1, NodeId(1)),
                }
            });
        self.last += self.entries;
        entries.chain(compact).collect()
    }
}

/// Returns the appends and syncs per second of `writers` writers, each of which waits for its own
/// entry.
pub(crate) fn measure_many_writers(path: &Path, writers: u64, seconds: f64) -> (f64, f64) {
    let plan = FaultPlan::default();
    let (mut log, first) = open_warmed_up(path, &plan);
    let body = body(256);
    let mut last = first;
    let mut durable = first;
    let before = plan.count(Operation::Sync);
    let begin = Instant::now();
    while begin.elapsed() < Duration::from_secs_f64(seconds) {
        while last < durable + writers {
            last += 1;
            log.submit(
                WriteSeq(last),
                [Op::Put(entry(last, &body))].into_iter().collect(),
            )
            .unwrap();
        }
        durable = harness::durable(&mut log).unwrap().0;
    }
    let elapsed = begin.elapsed().as_secs_f64();
    let syncs = plan.count(Operation::Sync) - before;
    drop(log);
    std::fs::remove_dir_all(path).unwrap();
    // Both counts fit into 32 bits.
    let per_second = |count: u64| f64::from(u32::try_from(count).unwrap()) / elapsed;
    (per_second(durable - first), per_second(syncs))
}
