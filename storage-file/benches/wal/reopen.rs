//! Benchmarks reopening a long log against a plain read of its files, and measures the memory that
//! the open log retains.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use quorate_consensus_api::{Batch, Index, LogStorage, Op, WriteSeq};
use quorate_storage_file::FileLogConfig;
use stats_alloc::Region;

use crate::harness::{durable, open_at};
use crate::median;
use crate::writers::{batch_bytes, body, entry};

#[global_allocator]
static ALLOCATOR: &stats_alloc::StatsAlloc<std::alloc::System> = &stats_alloc::INSTRUMENTED_SYSTEM;

const BATCH: u64 = 1000;

/// Writes a log of about `bytes` bytes, with `payload` bytes per entry, and reopens it `rounds`
/// times with a warm and a cold cache.
pub(crate) fn measure(path: &Path, payload: usize, bytes: u64, rounds: usize) {
    let batches = bytes / batch_bytes(BATCH, payload) as u64;
    let entries = batches * BATCH;
    write(path, payload, entries);
    for is_cold in [false, true] {
        let mut reads = Vec::new();
        let mut opens = Vec::new();
        let mut ratios = Vec::new();
        let mut retained_bytes = 0;
        let mut read_bytes = 0;
        for round in 0..=rounds {
            let evict = || {
                if is_cold {
                    segments(path).iter().all(|file| evict_from_cache(file))
                } else {
                    true
                }
            };
            if !evict() {
                println!("| from the disk | the cache cannot be emptied here | | | |");
                break;
            }
            let begin = Instant::now();
            read_bytes = read_all(path);
            let read = begin.elapsed().as_secs_f64();
            evict();
            let region = Region::new(ALLOCATOR);
            let begin = Instant::now();
            let (_log, recovered) = open_at(path, FileLogConfig::default()).unwrap();
            let open = begin.elapsed().as_secs_f64();
            let change = region.change();
            retained_bytes = change
                .bytes_allocated
                .saturating_sub(change.bytes_deallocated);
            assert!(recovered.outline.last() >= Index(entries));
            // Round 0 is a warm-up.
            if round > 0 {
                reads.push(read);
                opens.push(open);
                ratios.push(open / read);
            }
        }
        if !ratios.is_empty() {
            let place = if is_cold {
                "from the disk"
            } else {
                "from the cache"
            };
            println!(
                "| {} MiB, {entries} entries of {payload} bytes, {place} | {:.3} | {:.3} | {:.2} | {} KiB |",
                read_bytes >> 20,
                median(reads),
                median(opens),
                median(ratios),
                retained_bytes >> 10
            );
        }
    }
    std::fs::remove_dir_all(path).unwrap();
}

fn write(path: &Path, payload: usize, entries: u64) {
    let (mut log, _) = open_at(path, FileLogConfig::default()).unwrap();
    let body = body(payload);
    for first in (1..=entries).step_by(BATCH as usize) {
        let batch: Batch = (first..first + BATCH)
            .map(|index| Op::Put(entry(index, &body)))
            .collect();
        log.submit(WriteSeq(first), batch).unwrap();
        if (first / BATCH).is_multiple_of(16) {
            while durable(&mut log).unwrap() < WriteSeq(first) {}
        }
    }
}

fn segments(path: &Path) -> Vec<PathBuf> {
    let items = std::fs::read_dir(path)
        .unwrap()
        .map(|item| item.unwrap().path());
    items
        .filter(|path| path.extension().is_some_and(|extension| extension == "wal"))
        .collect()
}

/// Evicts `file` from the page cache with `dd`. Returns whether that succeeded.
fn evict_from_cache(file: &Path) -> bool {
    let mut dd = Command::new("dd");
    dd.arg(format!("of={}", file.display())).args([
        "oflag=nocache",
        "conv=notrunc,fdatasync",
        "count=0",
    ]);
    dd.args(["if=/dev/null", "status=none"])
        .status()
        .is_ok_and(|status| status.success())
}

/// Reads all segments sequentially, and returns the number of bytes read.
fn read_all(path: &Path) -> u64 {
    let mut buffer = vec![0; 1 << 20];
    let mut bytes = 0;
    for path in segments(path) {
        let mut file = File::open(path).unwrap();
        loop {
            let count = file.read(&mut buffer).unwrap();
            if count == 0 {
                break;
            }
            bytes += count as u64;
        }
    }
    bytes
}
