//! Tests recycled segment files: a continuously compacted log overwrites its own old segments while
//! the power fails repeatedly. Stale bytes must never be read as part of the log.
//!
//! For a longer run:
//! `QUORATE_REUSE_SEEDS=100 cargo test --release -p quorate-storage-file --test storage reuse -- --include-ignored`.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use quorate_consensus_api::{Batch, Entry, Index, LogReader, LogStorage, Op, StorageError};
use quorate_storage_file::internal::simulated::{Faults, SimulatedDisk};

use crate::crashes::{Observed, run_incarnation};
use crate::harness::*;

fn seeds() -> u64 {
    std::env::var("QUORATE_REUSE_SEEDS")
        .ok()
        .and_then(|seeds| seeds.parse().ok())
        .unwrap_or(1)
}

/// Generates batches that compact recent entries, so that each segment is soon recycled.
fn compacting_batches(seed: u64, count: usize) -> Vec<Batch> {
    let mut prng = Prng(seed);
    let mut last = 0;
    let mut round = 1;
    let mut compacted = 0;
    let mut batch_of = |_| {
        let mut batch = Batch::new();
        match prng.below(8) {
            0 if last > compacted + 1 => {
                last -= prng.below(last - compacted).min(3);
                round += 1;
                batch.push(Op::TruncateFrom(Index(last + 1)));
                batch.push(hard_state(round));
            }
            1 | 2 if last > compacted + 4 => {
                compacted = last - prng.below(4);
                batch.push(compact(compacted, round));
            }
            3 => batch.push(Op::Watermark(Index(last))),
            _ => {}
        }
        for _ in 0..prng.below(4) {
            last += 1;
            batch.push(Op::Put(entry(last, round, prng.below(900) as usize)));
        }
        batch
    };
    (0..count).map(&mut batch_of).collect()
}

/// Runs four incarnations, each ended by a power failure or a kill. The first incarnation ends at
/// the operation `first_ends_at`.
fn run_incarnations(
    seed: u64,
    batches: &[Batch],
    first_ends_at: u64,
    with_errors: bool,
) -> Observed {
    const ERRORS: [ErrorKind; 2] = [ErrorKind::Other, ErrorKind::StorageFull];
    let disk = SimulatedDisk::new(seed << 32 | first_ends_at);
    let mut prng = Prng(seed ^ first_ends_at << 8);
    let mut observed = Observed::default();
    for incarnation in 0..4 {
        let began = disk.counts().operations;
        let ends_at = if incarnation == 0 {
            first_ends_at
        } else {
            began + 1 + prng.below(300)
        };
        let error = ERRORS[prng.below(2) as usize];
        // Sometimes fail an operation shortly before the power failure.
        let fails_at = ends_at.saturating_sub(1 + prng.below(12)).max(began + 1);
        let fail_at = (with_errors && prng.below(3) > 0).then_some((fails_at, error));
        disk.set_faults(Faults {
            power_off_at: Some(ends_at),
            fail_at,
            ..Faults::default()
        });
        run_incarnation(&disk, batches, &mut observed, &mut prng);
        if incarnation < 3 && prng.below(4) == 0 {
            disk.kill();
        } else {
            disk.crash();
        }
    }
    assert_holds(&disk, batches, observed.acked, "in the end");
    observed
}

fn power_fails_everywhere(with_errors: bool, step: u64) {
    let mut recycled = 0;
    for seed in 0..seeds() {
        let batches = compacting_batches(seed, 110);
        let whole = SimulatedDisk::new(seed);
        run_incarnation(&whole, &batches, &mut Observed::default(), &mut Prng(seed));
        for ends_at in (1 + seed % step..whole.counts().operations).step_by(step as usize) {
            println!("seed {seed}, the first incarnation ends at {ends_at}");
            recycled += u64::from(run_incarnations(seed, &batches, ends_at, with_errors).recycled);
        }
    }
    assert!(recycled > 20, "{recycled}");
}

#[test]
#[ignore = "takes long"]
fn recycled_segment_hides_old_data_after_power_loss() {
    power_fails_everywhere(false, 5);
}

#[test]
#[ignore = "takes long"]
fn recycled_segment_hides_old_data_after_io_error_and_power_loss() {
    power_fails_everywhere(true, 5);
}

/// If the directory sync after a removal fails, a power failure may undo the removal. The file may
/// then be a segment again, so it must not be overwritten, and the next segment must not be removed
/// yet.
#[test]
#[ignore = "takes long"]
fn segment_with_unsynced_removal_is_not_overwritten() {
    let mut batches: Vec<Batch> = (1..80).map(|index| put([entry(index, 1, 500)])).collect();
    (41..80)
        .step_by(10)
        .for_each(|index| batches[index - 1].push(compact(index as u64 - 10, 1)));
    for failed in 1..30 {
        for power_off in 1..40 {
            let (disk, mut log) = new_log(failed << 8 | power_off, inline_config());
            write_entries(&mut log, 1..=40, 500);
            let began = disk.counts().operations;
            let fail_at = Some((began + failed, ErrorKind::Other));
            let power_off_at = Some(began + failed + power_off);
            disk.set_faults(Faults {
                fail_at,
                power_off_at,
                ..Faults::default()
            });
            let (acked, _) = write_each(&mut log, 41, &batches[40..]);
            drop(log);
            disk.crash();
            assert_holds(
                &disk,
                &batches,
                acked.max(40),
                format_args!("failed {failed}, power {power_off}"),
            );
        }
    }
}

/// A log of a few segments in recycled files, with its batches and the files' earlier content.
struct Reused {
    disk: SimulatedDisk,
    batches: Vec<Batch>,
    earlier: Vec<Vec<u8>>,
}

impl Reused {
    fn new(is_closed: bool) -> Self {
        let (disk, mut log) = new_log(8, inline_config());
        let mut batches = Vec::new();
        for index in 1..=60 {
            write_next(
                &mut log,
                &mut batches,
                put([entry(index, 1, 300 + index as usize)]),
            );
        }
        let earlier = segments(&disk)
            .iter()
            .skip(2)
            .map(|path| disk.bytes(path).unwrap())
            .collect();
        write_next(
            &mut log,
            &mut batches,
            [compact(59, 1)].into_iter().collect(),
        );
        for index in 61..=80 {
            write_next(&mut log, &mut batches, put([entry(index, 1, 300)]));
        }
        if !is_closed {
            disk.kill();
        }
        Self {
            disk,
            batches,
            earlier,
        }
    }
}

/// The segments are large enough that stale bytes still follow the end marker.
#[test]
fn open_warns_after_kill_but_not_after_close() {
    let config = inline_config().segment_bytes(32 << 10);
    for is_closed in [true, false] {
        let (disk, mut log) = new_log(9, config);
        write_entries(&mut log, 1..=299, 500);
        write(
            &mut log,
            300,
            [Op::Put(entry(300, 1, 500)), compact(299, 1)]
                .into_iter()
                .collect(),
        );
        write_entries(&mut log, 301..=440, 500);
        if !is_closed {
            disk.kill();
        }
        drop(log);
        let (_, recovered) = open(&disk, config).unwrap();
        assert_eq!(
            recovered.warnings.is_empty(),
            is_closed,
            "{:?}",
            recovered.warnings
        );
    }
}

/// A partial write to such a page would make the kernel read the page from disk first.
#[test]
fn first_write_to_recycled_page_covers_whole_page() {
    let (disk, mut log) = new_log(10, inline_config().segment_bytes(32 << 10));
    let mut before_leftovers = 0;
    for index in 1..=420 {
        // The length distinguishes new entries from stale entries.
        let bytes = if index <= 300 { 500 } else { 520 };
        let mut batch = put([entry(index, 1, bytes)]);
        if index == 300 {
            batch.push(compact(299, 1));
        }
        write(&mut log, index, batch);
        let mut files = segments(&disk)
            .into_iter()
            .map(|path| disk.bytes(&path).unwrap());
        let file = files.rfind(|file| file.starts_with(b"QRMWAL")).unwrap();
        let payload = vec![index as u8 | 1; bytes];
        let end = file
            .windows(bytes)
            .rposition(|found| found == payload)
            .unwrap()
            + bytes;
        let sector_end = end.next_multiple_of(512);
        let page_end = end.next_multiple_of(4096);
        assert!(
            file[sector_end..page_end].iter().all(|byte| *byte == 0),
            "entry {index}"
        );
        before_leftovers += usize::from(file[page_end..].iter().any(|byte| *byte != 0));
    }
    assert!(before_leftovers > 20, "{before_leftovers}");
}

/// A disk may acknowledge a write that it has lost. The file then holds stale bytes, or the magic
/// number of a spare (an unused preallocated file).
#[test]
fn lost_write_over_stale_data_is_detected() {
    for (is_closed, step) in [(true, 512), (true, 4096), (false, 512)] {
        let subject = Reused::new(is_closed);
        let mut refused = 0;
        let mut whole = 0;
        let mut reverted = 0;
        for (path, before) in segments(&subject.disk).into_iter().zip(&subject.earlier) {
            let len = subject.disk.bytes(&path).unwrap().len();
            let mut before = before.clone();
            if before.len() != len {
                continue;
            }
            before[..4096].fill(0);
            for at in [0, 2048] {
                before[at..at + 16].copy_from_slice(b"QRM SPARE FILE\r\n");
            }
            reverted += 1;
            for at in (0..len).step_by(step) {
                let copy = subject.disk.fork(at as u64);
                copy.damage(&path, |bytes| {
                    bytes[at..at + step].copy_from_slice(&before[at..at + step]);
                });
                match open(&copy, inline_config()) {
                    Ok((log, recovered)) => {
                        let all = subject.batches.len();
                        // After a kill, no end marker confirms the last batch, and only the last
                        // batch's header confirms the batch before it.
                        let confirmed = if is_closed { all } else { all - 2 };
                        let found = check(&log, &recovered, &subject.batches, confirmed);
                        assert!(found.is_ok(), "{} at {at}: {found:?}", path.display());
                        assert!(found == Ok(all) || !recovered.warnings.is_empty());
                        whole += 1;
                    }
                    Err(StorageError::Corrupt { .. }) => refused += 1,
                    Err(error) => panic!("{error}"),
                }
            }
        }
        println!("closed {is_closed}, {step}: {reverted} files, {refused} refused, {whole} whole");
        assert!(
            reverted > 1 && refused >= reverted,
            "{reverted} {refused} {whole}"
        );
    }
}

/// Returns an entry whose content derives from its index and term, so that a reader can verify it.
fn verifiable_entry(index: u64, round: u64) -> Entry {
    entry(index, round, ((index * 37 + round * 11) % 800) as usize)
}

#[test]
fn concurrent_reads_during_recycling_return_written_entries() {
    let (disk, mut log) = new_log(12, threaded_config());
    let ended = Arc::new(AtomicBool::new(false));
    let newest = Arc::new(AtomicU64::new(0));
    let readers: Vec<_> = (0..3)
        .map(|number| {
            let reader = log.reader();
            let ended = ended.clone();
            let newest = newest.clone();
            std::thread::spawn(move || {
                let mut prng = Prng(number);
                let mut count = 0;
                while !ended.load(Ordering::SeqCst) {
                    let from = newest.load(Ordering::SeqCst).saturating_sub(prng.below(60));
                    let range = Index(from)..Index(from + 1 + prng.below(40));
                    let entries = block_on(reader.read(range.clone(), usize::MAX)).unwrap();
                    assert!(
                        entries
                            .windows(2)
                            .all(|pair| pair[0].index.next() == pair[1].index)
                    );
                    for found in &entries {
                        assert!(range.contains(&found.index));
                        assert_eq!(
                            *found,
                            verifiable_entry(found.index.0, found.generation.round)
                        );
                    }
                    count += entries.len();
                }
                count
            })
        })
        .collect();
    let mut last = 0_u64;
    let mut round = 1;
    let mut prng = Prng(9);
    let mut recycled = 0;
    for seq in 1.. {
        // On a busy machine it may take longer until a recycled file is observed.
        if seq > 600 && (recycled > 0 || seq > 60_000) {
            break;
        }
        let mut batch = Batch::new();
        if prng.below(9) == 0 && last > 20 {
            last -= 1 + prng.below(2);
            round += 1;
            batch.push(Op::TruncateFrom(Index(last + 1)));
        }
        for _ in 0..=prng.below(4) {
            last += 1;
            batch.push(Op::Put(verifiable_entry(last, round)));
        }
        if prng.below(4) == 0 && last > 40 {
            batch.push(compact(last - 10 - prng.below(30), round));
        }
        write(&mut log, seq, batch);
        newest.store(last, Ordering::SeqCst);
        recycled += u64::from(
            disk.names(DIRECTORY)
                .iter()
                .any(|name| name.ends_with(".recycled.new")),
        );
    }
    ended.store(true, Ordering::SeqCst);
    assert!(
        readers
            .into_iter()
            .map(|reader| reader.join().unwrap())
            .sum::<usize>()
            > 0
    );
    assert!(recycled > 0);
}
