//! Measures the latency of a synced write without a log.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use quorate_load::Latency;

/// Measures sequential writes of 512 bytes, each followed by `fdatasync`, to `files` preallocated
/// files concurrently.
pub fn sync_latency(dir: &Path, files: usize, time: Duration) -> io::Result<Latency> {
    thread::scope(|scope| {
        let write = |number| {
            let path = dir.join(format!("sync-{number}"));
            scope.spawn(move || sync_latency_of(&path, time))
        };
        let writers: Vec<_> = (0..files).map(write).collect();
        let mut all = Latency::default();
        for writer in writers {
            all.add(
                &writer
                    .join()
                    .map_err(|_| io::Error::other("a writer panicked"))??,
            );
        }
        Ok(all)
    })
}

fn sync_latency_of(path: &Path, time: Duration) -> io::Result<Latency> {
    const FILE_BYTES: usize = 16 << 20;
    let file = OpenOptions::new().create_new(true).write(true).open(path)?;
    file.write_all_at(&vec![0; FILE_BYTES], 0)?;
    file.sync_all()?;
    let mut latency = Latency::default();
    let begin = Instant::now();
    let mut offset = 0;
    while begin.elapsed() < time {
        let start = Instant::now();
        file.write_all_at(&[7; 512], offset as u64)?;
        file.sync_data()?;
        latency.record(start.elapsed());
        offset = (offset + 512) % FILE_BYTES;
    }
    Ok(latency)
}
