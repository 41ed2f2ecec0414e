//! Baseline: sequential writes, each followed by a sync, to a zero-filled file.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::clock::Clock;
use crate::writers::BatchSource;

const FILE_BYTES: u64 = 384 << 20;

/// A zero-filled file that is written sequentially and wraps around.
pub(crate) struct Raw {
    file: File,
    payload: Vec<u8>,
    offset: u64,
    /// Generates a batch before each write, as for the log, so that the disk is idle for the same
    /// time.
    source: BatchSource,
}

impl Raw {
    /// Creates the file for writes of `bytes` bytes each.
    pub(crate) fn new(path: &Path, bytes: usize, source: BatchSource) -> Self {
        let file = File::options()
            .create_new(true)
            .read(true)
            .write(true)
            .open(path)
            .unwrap();
        let zeros = vec![0; 1 << 20];
        (0..FILE_BYTES >> 20).for_each(|at| file.write_all_at(&zeros, at << 20).unwrap());
        file.sync_all().unwrap();
        Self {
            file,
            payload: vec![7; bytes],
            offset: 0,
            source,
        }
    }

    /// Loads the next 64 MiB into the page cache. Otherwise the kernel would read each page before
    /// a partial write to it.
    fn load_into_cache(&self) {
        let mut page = vec![0; 1 << 20];
        (self.offset >> 20..FILE_BYTES >> 20)
            .take(64)
            .for_each(|at| self.file.read_exact_at(&mut page, at << 20).unwrap());
    }

    /// Writes and syncs for `seconds`, and returns the number of syncs per second.
    pub(crate) fn per_second(&mut self, seconds: f64) -> f64 {
        self.load_into_cache();
        let mut clock = Clock::start(seconds);
        let mut count = 0;
        while clock.is_running() {
            clock.while_paused(|| drop(self.source.batch()));
            if self.offset + self.payload.len() as u64 > FILE_BYTES {
                self.offset = 0;
            }
            self.file.write_all_at(&self.payload, self.offset).unwrap();
            self.file.sync_data().unwrap();
            self.offset += self.payload.len() as u64;
            count += 1;
        }
        f64::from(count) / clock.elapsed().as_secs_f64()
    }
}
