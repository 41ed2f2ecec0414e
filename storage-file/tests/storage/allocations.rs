//! Tests the log's memory use: no allocation per appended entry, and very little memory per
//! retained entry.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

#[allow(dead_code, reason = "these tests use only some of the helpers")]
mod harness;

use std::alloc::System;
use std::path::Path;
use std::sync::Mutex;

use quorate_consensus_api::{Batch, LogStorage, WriteSeq};
use quorate_lock::lock;
use quorate_storage_file::{FileLog, FileLogConfig};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, Stats, StatsAlloc};

use harness::{entry, open_at, put};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Serializes the tests, because the allocation counters are global.
static SERIAL: Mutex<()> = Mutex::new(());

/// Returns `count` batches of `entries` entries of 128 bytes, starting at the index `first`.
fn batches(first: u64, count: u64, entries: u64) -> Vec<Batch> {
    let firsts = (first..first + count * entries).step_by(entries as usize);
    firsts
        .map(|first| put((first..first + entries).map(|index| entry(index, 1, 128))))
        .collect()
}

/// Writes the batches one at a time. Returns the allocations of all threads during the writes.
fn write(log: &mut FileLog, seq: &mut u64, batches: Vec<Batch>) -> Stats {
    let region = Region::new(ALLOCATOR);
    for batch in batches {
        *seq += 1;
        harness::write(log, *seq, batch);
    }
    region.change()
}

#[test]
fn append_allocates_per_batch_not_per_entry() {
    let _serial = lock(&SERIAL);
    let directory = tempfile::tempdir().unwrap();
    let (mut log, _) = open_at(directory.path(), FileLogConfig::default()).unwrap();
    let mut seq = 0;
    let mut first = 1;
    // Warm up, so that reusable buffers are already allocated.
    for (count, entries) in [(20, 256), (200, 1)] {
        write(&mut log, &mut seq, batches(first, count, entries));
        first += count * entries;
    }
    // Each batch may allocate a few times (queue, wake-up, index), regardless of its number of
    // entries.
    for (count, entries) in [(40, 1024), (40, 256), (1000, 1)] {
        let batches = batches(first, count, entries);
        let stats = write(&mut log, &mut seq, batches);
        first += count * entries;
        println!("{count} batches of {entries}: {stats:?}");
        let index = count * entries / 250;
        let allocations_max = (4 * count + index) as usize;
        assert!(
            stats.allocations + stats.reallocations < allocations_max,
            "batches of {entries}: {stats:?}, at most {allocations_max}"
        );
    }
}

/// Opens the log, and returns the heap bytes that the open log retains.
fn retained_heap_bytes(path: &Path) -> usize {
    let region = Region::new(ALLOCATOR);
    // Inline mode: the working memory of a background thread would count as retained.
    let config = FileLogConfig::default().inline(true);
    let _log = open_at(path, config).unwrap();
    let change = region.change();
    change
        .bytes_allocated
        .saturating_sub(change.bytes_deallocated)
}

#[test]
fn index_of_10_million_small_entries_fits_32_mib() {
    const ENTRIES: u64 = 100_000;
    let _serial = lock(&SERIAL);
    let directory = tempfile::tempdir().unwrap();
    let mut retained = Vec::new();
    for part in 0..3 {
        let (mut log, _) = open_at(directory.path(), FileLogConfig::default()).unwrap();
        for first in (part * ENTRIES + 1..=(part + 1) * ENTRIES).step_by(500) {
            let batch = put((first..first + 500).map(|index| entry(index, 1, 16)));
            log.submit(WriteSeq(first), batch).unwrap();
        }
        drop(log);
        retained.push(retained_heap_bytes(directory.path()));
    }
    println!("{retained:?} bytes for 1, 2 and 3 times {ENTRIES} entries");
    // Fixed costs such as buffers are in all three measurements, so extrapolate from the growth.
    let per_part = (retained[2] - retained[0]) / 2;
    assert!(
        per_part > 0,
        "{retained:?}: the index did not grow, so the measurement is wrong"
    );
    let parts_of_ten_million = 10_000_000 / ENTRIES as usize;
    let all = retained[0] + (parts_of_ten_million - 1) * per_part;
    assert!(all < 32 << 20, "{all} bytes for ten million");
}
