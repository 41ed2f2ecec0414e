//! [`Verifier`]: reads all durable data of a log in passes, and records the damage.
//!
//! The writer does not wait for the verifier, so a file may be recycled or deleted while it is
//! read. A fault therefore counts only if the file is still needed **after** the fault was seen.
//! The needed bytes of a needed file never change.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use quorate_consensus_api::{Index, StorageError};
use quorate_lock::lock;

use super::Target;
use super::paced_file::{Pace, PacedFile};
use super::stop::Stop;
use crate::config::FileLogConfig;
use crate::damage::{Fault, Subject};
use crate::format::identity;
use crate::format::operation::LogId;
use crate::format::segment::{self, Segment, SegmentHeader};
use crate::recovery::scan::{Scan, ScanError};
use crate::snapshots::{self, FinishedFile, bases};

/// Maximum time before the first pass. A start has just read the data, but perhaps from the page
/// cache.
const FIRST_DELAY_MAX: Duration = Duration::from_secs(600);

/// The failure to read or verify a file.
struct FailedRead {
    error: StorageError,
    /// The file offset at which the read failed.
    offset: u64,
}

impl FailedRead {
    fn at_start(error: StorageError) -> Self {
        Self { error, offset: 0 }
    }
}

/// The state of the thread `quorate-scrub`.
pub(super) struct Verifier {
    target: Target,
    pace: Pace,
    interval: Duration,
}

/// The durable part of a segment. It is a copy, because a reference to the [`Segment`] would keep
/// its file from being recycled.
struct DurableSegment {
    header: SegmentHeader,
    checksum: u32,
    /// Offset at which the durable batches end.
    end: u64,
}

impl Verifier {
    pub(super) const fn new(target: Target, stop: Arc<Stop>, config: &FileLogConfig) -> Self {
        let pace = Pace {
            bytes_per_second: config.scrub_bytes_per_second,
            stop,
        };
        Self {
            target,
            pace,
            interval: config.scrub_interval,
        }
    }

    /// Runs until the log is closed.
    pub(super) fn run(self) {
        let mut delay = self.interval.min(FIRST_DELAY_MAX);
        while self.pace.stop.sleep(delay) {
            let started = Instant::now();
            self.verify_all();
            tracing::debug!(
                seconds = started.elapsed().as_secs(),
                "the scrub has finished a pass"
            );
            delay = self.interval;
        }
    }

    /// Verifies the files that exist now. Later segments wait for the next pass, so that a pass
    /// ends even if the log grows faster.
    fn verify_all(&self) {
        let Target {
            directory, shared, ..
        } = &self.target;
        let owner = identity::owner(&**directory)
            .map(drop)
            .map_err(|error| FailedRead::at_start(error.into()));
        self.record(Subject::Identity, owner, || true);
        let logs: Vec<LogId> = shared.logs().iter().map(|(id, _)| id).collect();
        let is_running = || !self.pace.stop.is_set();
        for segment in self.durable_segments().iter().take_while(|_| is_running()) {
            let seq = segment.header.seq;
            let is_needed = || seq >= shared.oldest_needed_segment();
            if is_needed() {
                self.record(
                    Subject::Segment(seq),
                    self.verify_segment(segment),
                    is_needed,
                );
            }
        }
        for log in logs.into_iter().take_while(|_| is_running()) {
            self.verify_newest_snapshot(log);
            self.verify_bases(log);
        }
    }

    /// Records the result of verifying `subject`. A failure counts only if `is_needed` returns
    /// `true`.
    fn record(
        &self,
        subject: Subject,
        result: Result<(), FailedRead>,
        is_needed: impl Fn() -> bool,
    ) {
        let damage = &self.target.shared.damage;
        let Err(FailedRead { error, offset }) = result else {
            return damage.clear(|damaged| damaged == subject);
        };
        if self.pace.stop.is_set() || !is_needed() {
            return;
        }
        if let Some(fault) = Fault::of(&error, offset) {
            damage.record(subject, fault);
        } else {
            tracing::warn!(%error, "the scrub skips a file until its next pass");
        }
    }

    /// Returns the durable part of each segment, oldest first.
    fn durable_segments(&self) -> Vec<DurableSegment> {
        let synced = self.target.shared.synced_position();
        let segments = lock(&self.target.segments);
        let ends = segments
            .iter()
            .skip(1)
            .map(|next| next.header.prev_end)
            .chain([synced.offset]);
        let durable = segments
            .iter()
            .zip(ends)
            .take_while(|(segment, _)| segment.header.seq <= synced.seq);
        durable
            .map(|(segment, end)| DurableSegment {
                header: segment.header,
                checksum: segment.checksum,
                end,
            })
            .collect()
    }

    /// Verifies the header and the batches of a segment, and the checksum of each entry.
    fn verify_segment(&self, durable: &DurableSegment) -> Result<(), FailedRead> {
        let DurableSegment {
            header,
            checksum,
            end,
        } = *durable;
        let directory = &*self.target.directory;
        let path = directory.path().join(segment::file_name(header.seq));
        let unreadable =
            |error| FailedRead::at_start(StorageError::io("cannot read", &path)(error));
        let damaged = |offset, problem| FailedRead {
            error: StorageError::Corrupt {
                file: path.clone(),
                offset,
                problem,
                remedy: None,
            },
            offset,
        };
        let file = PacedFile::open(&path, end, &self.pace).map_err(unreadable)?;
        let mut page = vec![0; segment::HEADER_BYTES as usize];
        file.read_at(&mut page, 0).map_err(unreadable)?;
        if SegmentHeader::decode(&page) != Ok((header, checksum)) {
            return Err(damaged(0, "its header is invalid".to_owned()));
        }
        let segment = Segment::new(header, checksum, path.clone(), file);
        let mut scan = Scan::new(&segment, directory).map_err(FailedRead::at_start)?;
        while scan.offset < end {
            let offset = scan.offset;
            let number = scan.expected;
            // The scan skips the entries' own checksums, which `into_ops` verifies.
            let mut invalid_entry: Option<String> = None;
            let mut scanned = scan.next(|op, _, _| {
                if invalid_entry.is_none() {
                    invalid_entry = op.into_ops().into_iter().find_map(Result::err);
                }
            });
            if scanned.is_ok()
                && let Some(problem) = invalid_entry
            {
                scanned = Err(problem.into());
            }
            match scanned {
                Ok(()) => {}
                Err(ScanError::Failed(error)) => return Err(FailedRead { error, offset }),
                Err(ScanError::InvalidBatch(problem)) => {
                    return Err(damaged(offset, format!("batch {number}: {problem}")));
                }
            }
        }
        Ok(())
    }

    fn verify_newest_snapshot(&self, log: LogId) {
        let Some(index) = self.needed_snapshot(log) else {
            return;
        };
        let path = self
            .target
            .snapshot_directory(log)
            .join(snapshots::file_name(index.0));
        // An older snapshot is removed only after the newer snapshot has its name, so a listing
        // after the failure shows that name.
        let is_needed = || self.needed_snapshot(log) == Some(index);
        self.record(
            Subject::Snapshot(log, index),
            self.verify_snapshot(&path),
            is_needed,
        );
    }

    /// Removes the damaged bases of `log`. Nothing can replace them, and no start needs them.
    fn verify_bases(&self, log: LogId) {
        let kept = &self.target.shared.bases;
        let directory = self.target.snapshot_directory(log);
        for index in kept.indexes(log) {
            let verified = self.verify_snapshot(&directory.join(bases::name_of(index)));
            if let Err(FailedRead { error, offset }) = verified
                && !self.pace.stop.is_set()
                && Fault::of(&error, offset).is_some()
                && let Some(damaged) = kept.take(log, |base| base == index)
            {
                tracing::warn!(%error, "an older snapshot is damaged and is removed, so the log cannot go back to it; check the disk");
                bases::remove(damaged);
            }
        }
    }

    /// Returns the index of the snapshot that a start would need: the newest file, unless the log
    /// records a newer snapshot. Returns `None` if the log was removed or has no snapshot, or if
    /// the directory cannot be listed.
    fn needed_snapshot(&self, log: LogId) -> Option<Index> {
        let logged = self.target.shared.logs().get(log)?.summary.snapshot_index();
        let newest = match fs::read_dir(self.target.snapshot_directory(log)) {
            Ok(entries) => entries
                .flatten()
                .filter_map(|entry| snapshots::index_of(entry.file_name().to_str()?))
                .max(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(_) => return None,
        };
        match newest {
            Some(newest) => Some(Index(newest).max(logged)),
            None if logged > Index::ZERO => Some(logged),
            None => None,
        }
    }

    fn verify_snapshot(&self, path: &Path) -> Result<(), FailedRead> {
        let file = PacedFile::open(path, u64::MAX, &self.pace)
            .map_err(StorageError::io("cannot open", path));
        let file = file
            .and_then(|file| FinishedFile::new(file, path.to_owned()))
            .map_err(FailedRead::at_start)?;
        let mut read = 0;
        while read < file.len() {
            let block = file.read_at(read, usize::MAX).map_err(|error| FailedRead {
                error,
                offset: file.block_offset(read),
            })?;
            read += block.len() as u64;
        }
        Ok(())
    }
}
