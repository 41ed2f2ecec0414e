//! Describes the date, the rounds, the processor and the disk of a run.

use std::fs::{self, File};
use std::io::{Seek, Write};
use std::thread;
use std::time::Instant;

use anyhow::Result;
use cargo_metadata::camino::Utf8Path;
use xshell::{Shell, cmd};

/// Number of syncs that are timed.
const SYNCS: usize = 1000;

/// Returns the line that stands below each table. Times syncs of a page in `directory`.
pub(super) fn describe(sh: &Shell, directory: &Utf8Path, rounds: u16) -> Result<String> {
    let date = cmd!(sh, "date -u +%F").read()?;
    let cores = thread::available_parallelism()?;
    let processors = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = processors
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(": "))
        .map_or("unknown processor", |(_, model)| model);
    let mut file = File::create(directory.join("sync"))?;
    let mut milliseconds = Vec::new();
    for _ in 0..SYNCS {
        file.rewind()?;
        let begin = Instant::now();
        file.write_all(&[7; 4096])?;
        file.sync_data()?;
        milliseconds.push(begin.elapsed().as_secs_f64() * 1e3);
    }
    milliseconds.sort_by(f64::total_cmp);
    let [p50, p99] = [50, 99].map(|percent| milliseconds[SYNCS * percent / 100]);
    Ok(format!(
        "{date}; rounds: {rounds}; {cores} cores, {model}; a sync takes {p50:.2} ms (p99: {p99:.2} ms)."
    ))
}
