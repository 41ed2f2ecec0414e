//! Recovery: reads and verifies all segments of a log without changing any file. [`scan`] explains
//! how a torn write is distinguished from damage.

pub(crate) mod contents;
pub(crate) mod lost_tail;
pub(crate) mod read_buffer;
pub(crate) mod scan;

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread::{self, ScopedJoinHandle};

use quorate_consensus_api::{Index, LogSummary, Op, SnapshotMark, StorageError, StoreId};
use quorate_mutation::mutated;

use crate::disk::Folder;
use crate::error::{DamageKind, DamagedLog, ReadError};
use crate::format::segment::{self, Segment};
use crate::format::{batch, synced};
use crate::index::logs::Logs;
use crate::recovery::contents::Contents;
use crate::recovery::lost_tail::LostEntries;

/// Recovered state of a data directory, and the position at which writing continues.
pub(crate) struct RecoveredLog {
    pub(crate) logs: Logs,
    /// Segments in use, oldest first.
    pub(crate) segments: VecDeque<Arc<Segment>>,
    /// Numbers of the spares: preallocated segment files without content.
    pub(crate) spares: Vec<u64>,
    pub(crate) last: LastSegment,
    pub(crate) warnings: Vec<String>,
}

/// Recovered state of the newest segment in use.
pub(crate) struct LastSegment {
    pub(crate) segment: Arc<Segment>,
    /// Bytes before `end` that no later batch confirms as durable.
    pub(crate) unconfirmed: Vec<u8>,
    /// Offset at which the valid batches end.
    pub(crate) end: u64,
    /// Durable length of the file in bytes.
    pub(crate) capacity: u64,
    /// Oldest segment that this segment records as needed.
    pub(crate) oldest_needed: u64,
    pub(crate) last_batch: u64,
    /// Checksum of the last batch header.
    pub(crate) last_checksum: u32,
    /// Next batch number: higher than every number ever used, including those of torn batches.
    pub(crate) next_batch: u64,
    /// True if a torn batch follows `end`.
    pub(crate) is_torn: bool,
    /// The entries after `end` that the node may have acknowledged.
    pub(crate) lost: LostEntries,
    /// True if any batch in the segment has operations. If not, a crash may have torn off the
    /// segment's checkpoint: the first batch, which repeats all state except entries.
    pub(crate) has_operations: bool,
}

/// Maximum number of segments read in parallel. More threads would not increase disk throughput.
const THREADS_MAX: usize = 4;

/// Returns the number of segments to read in parallel when the I/O order need not be deterministic.
pub(crate) fn threads() -> usize {
    thread::available_parallelism()
        .map_or(1, NonZeroUsize::get)
        .min(THREADS_MAX)
}

/// Reads the log of `store`, `threads` segments at a time. `progress` is called with the number of
/// bytes read. If older segments are missing and `snapshot` is given, the snapshot replaces them.
pub(crate) fn recover(
    directory: &dyn Folder,
    store: StoreId,
    threads: usize,
    snapshot: Option<&SnapshotMark>,
    progress: &mut dyn FnMut(u64),
) -> Result<RecoveredLog, ReadError> {
    let (segments, spares) = open_all(directory, store)?;
    let mut logs = Logs::default();
    let mut warnings = Vec::new();
    let mut last_segment = None;
    let pairs: Vec<_> = segments
        .iter()
        .zip(segments.iter().skip(1).map(Some).chain([None]))
        .collect();
    for group in pairs.chunks(threads.max(1)) {
        for ((segment, next), contents) in group.iter().zip(read_in_parallel(directory, group)) {
            let mut contents = contents?;
            progress(contents.file_bytes);
            contents.replay(segment, &mut logs);
            let summary = &logs.first.summary;
            if let Some(next) = next {
                check_finished(&contents, segment, next, summary)?;
            } else {
                let synced = synced::read(directory, store);
                let last = check_last(contents, segment, summary, synced, &mut warnings)?;
                last_segment = Some(last);
            }
        }
    }
    let Some(last) = last_segment else {
        return Err(missing_segment_error(
            directory,
            1,
            "the directory holds an identity but no segment",
        ));
    };
    let first = segments[0].header.seq;
    let needed = last.oldest_needed;
    if first > needed {
        // Needed segments are missing, and only the snapshot can replace them. It covers only group
        // 0, so it cannot repair a shared log.
        let mark = match snapshot {
            Some(mark) if !logs.is_shared() => mark,
            _ => {
                let problem = format!(
                    "it is missing, though segment {:016x} needs it",
                    last.segment.header.seq
                );
                return Err(missing_segment_error(directory, first - 1, &problem));
            }
        };
        for op in [
            Op::SnapshotMark(mark.clone()),
            Op::Compact {
                upto: mark.index,
                generation: mark.generation,
            },
        ] {
            logs.first.summary.replay(&op);
            logs.first.extents.replay(&op);
        }
    }
    Ok(RecoveredLog {
        logs,
        segments: segments.into(),
        spares,
        last,
        warnings,
    })
}

/// A segment and its successor, if any.
type Pair<'a> = (&'a Arc<Segment>, Option<&'a Arc<Segment>>);

/// Reads the segments in `group` in parallel: the last on the calling thread, each of the others on
/// a new thread.
fn read_in_parallel(
    directory: &dyn Folder,
    group: &[Pair<'_>],
) -> Vec<Result<Contents, ReadError>> {
    let read =
        |(segment, next): Pair<'_>| Contents::read(directory, segment, next.map(|next| &**next));
    let Some((last, others)) = group.split_last() else {
        return Vec::new();
    };
    thread::scope(|scope| {
        let started = others.iter().map(|pair| {
            let thread = thread::Builder::new().name("quorate-recovery".to_owned());
            (pair, thread.spawn_scoped(scope, move || read(*pair)))
        });
        let started: Vec<_> = started.collect();
        let last = read(*last);
        let results =
            started
                .into_iter()
                .map(|(pair, thread)| match thread.map(ScopedJoinHandle::join) {
                    Ok(Ok(contents)) => contents,
                    Ok(Err(panic)) => resume_unwind(panic),
                    // No thread could be spawned, so read on this thread.
                    Err(_) => read(*pair),
                });
        results.chain([last]).collect()
    })
}

/// Opens all segment files. Returns the segments in use, oldest first, and the numbers of the
/// spares after them.
fn open_all(
    directory: &dyn Folder,
    store: StoreId,
) -> Result<(Vec<Arc<Segment>>, Vec<u64>), ReadError> {
    let mut segments: Vec<Arc<Segment>> = Vec::new();
    let mut spares = Vec::new();
    let mut previous_seq: Option<u64> = None;
    for seq in list(directory)? {
        if previous_seq.is_some_and(|previous_seq| previous_seq + 1 != seq) {
            return Err(missing_segment_error(
                directory,
                seq - 1,
                &format!("it is missing, though segment {seq:016x} exists"),
            ));
        }
        previous_seq = Some(seq);
        let Some(segment) = Segment::open(directory, seq)? else {
            spares.push(seq);
            continue;
        };
        if let Some(blank) = spares.first() {
            return Err(missing_segment_error(
                directory,
                *blank,
                &format!("it is empty, though segment {seq:016x} follows it"),
            ));
        }
        if segment.header.store != store {
            let found = segment.header.store.to_string();
            let expected = store.to_string();
            let remedy = "put the files back where they came from";
            let path = segment.path;
            return Err(StorageError::Foreign {
                path,
                field: "store",
                found,
                expected,
                remedy,
            }
            .into());
        }
        segments.push(Arc::new(segment));
        close_older(segments.iter());
    }
    Ok((segments, spares))
}

/// Closes the segment that has just dropped out of the newest [`OPEN_MAX`](segment::OPEN_MAX)
/// segments.
pub(crate) fn close_older<'a>(segments: impl DoubleEndedIterator<Item = &'a Arc<Segment>>) {
    if let Some(older) = segments.rev().nth(segment::OPEN_MAX) {
        older.close();
    }
}

/// Returns the numbers of all segment files, in ascending order.
pub(crate) fn list(directory: &dyn Folder) -> Result<Vec<u64>, StorageError> {
    let names = directory
        .list()
        .map_err(StorageError::io("cannot list", directory.path()))?;
    let mut seqs: Vec<u64> = names
        .iter()
        .filter_map(|name| segment::seq_of(name))
        .collect();
    seqs.sort_unstable();
    Ok(seqs)
}

/// Returns the error for the missing or empty segment `seq`.
fn missing_segment_error(directory: &dyn Folder, seq: u64, problem: &str) -> ReadError {
    let file = directory.path().join(segment::file_name(seq));
    let fault = format!("{problem}, so entries are missing");
    DamagedLog {
        says_unchanged: true,
        ..DamagedLog::lost(file, 0, fault)
    }
    .into()
}

/// Verifies a segment other than the last. Such a segment was synced before `next` was started, so
/// any fault in it is damage.
fn check_finished(
    contents: &Contents,
    segment: &Segment,
    next: &Segment,
    summary: &LogSummary,
) -> Result<(), ReadError> {
    let proof = format!("segment {:016x} was started after it", next.header.seq);
    let damage = |kind, found: &str| {
        Err(contents.damage_error(segment, kind, found, &proof, summary.last()))
    };
    if let Some(problem) = &contents.problem {
        return damage(problem.damage_kind(), &problem.to_string());
    }
    let follows = contents.end == next.header.prev_end
        && contents.expected == next.header.prev_last_batch.saturating_add(1);
    if follows {
        return Ok(());
    }
    damage(
        DamageKind::Lost,
        "the next segment does not follow this one",
    )
}

/// Decides whether the last segment ends cleanly, is torn, or is damaged. `synced` is the last
/// batch that was synced, if that is known.
fn check_last(
    contents: Contents,
    segment: &Arc<Segment>,
    summary: &LogSummary,
    synced: Option<u64>,
    warnings: &mut Vec<String>,
) -> Result<LastSegment, ReadError> {
    let (kind, problem) = match &contents.problem {
        Some(problem) => (problem.damage_kind(), problem.to_string()),
        None => (DamageKind::Lost, String::new()),
    };
    let damage = |kind, found: &str, proof: &str| {
        Err(contents.damage_error(segment, kind, found, proof, summary.last()))
    };
    let length_problem = format!("the file is {} bytes long", contents.file_bytes);
    if contents.file_bytes < segment.header.prepared_bytes {
        let proof = format!(
            "it was allocated with {} bytes",
            segment.header.prepared_bytes
        );
        return damage(DamageKind::Lost, &length_problem, &proof);
    }
    let tail = &contents.tail;
    let stated_bytes = u64::from(contents.file_pages.max(tail.file_pages)) * batch::PAGE_BYTES;
    if contents.file_bytes < stated_bytes {
        let proof = format!("a batch records a length of {stated_bytes} bytes");
        return damage(DamageKind::Lost, &length_problem, &proof);
    }
    let mut proof = tail.proof;
    if mutated("file/corrupt-middle-truncated") {
        proof = None;
    }
    if let Some(proof) = proof {
        return damage(
            kind,
            &problem,
            &format!("a later batch, at byte {proof}, confirms it"),
        );
    }
    if contents.has_valid_checksums {
        return damage(
            DamageKind::Undecodable,
            &problem,
            "all its checksums are right, so it was not torn",
        );
    }
    warnings.extend(unclean_shutdown_warning(
        &contents,
        segment,
        &problem,
        summary.last(),
    ));
    // A record below the batches' own record is outdated: another release has written the log since.
    let may_be_acknowledged = match synced.filter(|synced| *synced >= contents.confirmed_batch) {
        // A kill leaves the beginning of a write, so no later batch follows the invalid one.
        Some(synced) => synced >= contents.expected || tail.highest_seq > contents.expected,
        None => tail.is_torn || !(tail.begins_blank || contents.is_closed),
    };
    let lost = if may_be_acknowledged {
        tail.entries.clone()
    } else {
        LostEntries::NONE
    };
    Ok(LastSegment {
        lost,
        segment: segment.clone(),
        end: contents.end,
        capacity: segment.header.prepared_bytes.max(stated_bytes),
        oldest_needed: contents.oldest_needed,
        last_batch: contents.expected.saturating_sub(1),
        last_checksum: contents.prev_checksum,
        next_batch: contents.tail.highest_seq.saturating_add(1),
        is_torn: contents.tail.is_torn,
        has_operations: contents.has_operations,
        unconfirmed: contents.unconfirmed,
    })
}

/// Returns the warning for a log that was not closed cleanly, if a batch may have been lost or
/// truncated.
fn unclean_shutdown_warning(
    contents: &Contents,
    segment: &Segment,
    problem: &str,
    last: Index,
) -> Option<String> {
    let Contents {
        end,
        expected,
        tail,
        ..
    } = contents;
    let path = segment.path.display();
    if tail.is_torn {
        return Some(format!(
            "{path}: truncated at byte {end}: batch {expected}, the last write before the node stopped, \
             is incomplete ({problem}); the log ends at entry {last}"
        ));
    }
    // An end marker consists of two empty batches that an idle or closing log writes to confirm all
    // earlier batches as durable. After the end marker of a closed log, the file can only hold
    // stale data. After an idle end marker, every acknowledged batch would have left a trace. After
    // any other batch, the disk may have lost an acknowledged batch.
    let is_clean = contents.is_closed || (contents.has_end_marker && tail.is_blank);
    if is_clean {
        return None;
    }
    Some(format!(
        "{path}: the node was not shut down cleanly; its log ends at entry {last}, byte {end}, without an end marker. \
         If batch {expected} was being written, it is cut off"
    ))
}
