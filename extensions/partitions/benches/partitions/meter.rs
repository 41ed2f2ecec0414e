//! [`measure`]: the elapsed time, the processor time and the heap of the process during a phase.

use std::alloc::System;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

use crate::Result;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(2);

/// Runs `phase`, and prints its line.
pub(crate) async fn measure<T>(name: &str, phase: impl Future<Output = Result<T>>) -> Result<T> {
    let is_over = Arc::new(AtomicBool::new(false));
    let stop = is_over.clone();
    let sampler = thread::spawn(move || {
        let mut peak = heap_mib();
        while !stop.load(Ordering::Relaxed) {
            thread::sleep(SAMPLE_INTERVAL);
            peak = peak.max(heap_mib());
        }
        peak
    });
    let start = Instant::now();
    let processor_before = processor_time();
    let output = phase.await;
    let elapsed = start.elapsed();
    let processor = processor_time().saturating_sub(processor_before);
    is_over.store(true, Ordering::Relaxed);
    let peak = sampler.join().map_err(|_| "the sampler panicked")?;
    println!(
        "{name:8} {elapsed:8.2?} elapsed, {processor:8.2?} of processor, heap {} MiB, peak {peak} MiB",
        heap_mib()
    );
    output
}

fn heap_mib() -> usize {
    let stats = ALLOCATOR.stats();
    stats
        .bytes_allocated
        .saturating_sub(stats.bytes_deallocated)
        >> 20
}

/// Returns the user and system time of the process on Linux, and otherwise 0.
fn processor_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = stat
        .rsplit(')')
        .next()
        .unwrap_or_default()
        .split_whitespace();
    let ticks: u64 = fields
        .skip(11)
        .take(2)
        .filter_map(|ticks| ticks.parse::<u64>().ok())
        .sum();
    Duration::from_millis(10 * ticks)
}
