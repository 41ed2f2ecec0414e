//! [`Scrub`]: the background threads that verify a log's files and measure its disk usage.
//! The documentation of the crate describes the repairs.
//!
//! The threads write nothing, and remove only snapshots that no start needs. They open the files
//! themselves and bypass the `Folder` abstraction, so they run only in a directory of the operating
//! system, and a simulated disk never sees them. They hold no lock during I/O, and no reference
//! that keeps a segment from being recycled.

mod monitor;
mod paced_file;
mod stop;
mod usage;
mod verifier;

use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use quorate_consensus_api::{StorageError, StoreId};
use tracing::Span;

use self::monitor::Monitor;
use self::stop::Stop;
use self::verifier::Verifier;
use crate::config::FileLogConfig;
use crate::disk::Folder;
use crate::format::operation::LogId;
use crate::shared::Shared;
use crate::snapshots;
use crate::write::queue::Queue;
use crate::write::writer::Segments;

/// The parts of an attached log that the threads look at.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) directory: Arc<dyn Folder>,
    pub(crate) store: StoreId,
    pub(crate) shared: Arc<Shared>,
    pub(crate) segments: Segments,
    pub(crate) queue: Arc<Queue>,
}

impl Target {
    /// Returns the path of the directory that has the snapshots of `log`.
    fn snapshot_directory(&self, log: LogId) -> PathBuf {
        let first = self.directory.path().join(snapshots::DIRECTORY);
        if log == LogId::FIRST {
            first
        } else {
            first.join(snapshots::directory_name(log, self.store))
        }
    }
}

/// The owner of the threads. Dropping it stops them, and waits for at most the read in progress.
pub(crate) struct Scrub {
    stop: Arc<Stop>,
    threads: Vec<JoinHandle<()>>,
}

impl Scrub {
    /// Spawns the monitor and, unless `config` disables the scrub, the verifier.
    pub(crate) fn spawn(target: &Target, config: &FileLogConfig) -> Result<Self, StorageError> {
        let mut scrub = Self {
            stop: Arc::default(),
            threads: Vec::new(),
        };
        let monitor = Monitor::new(target.clone(), scrub.stop.clone());
        scrub.spawn_thread("quorate-monitor", target, move || monitor.run())?;
        target.shared.damage.set_monitored();
        if config.scrub_bytes_per_second > 0 {
            let verifier = Verifier::new(target.clone(), scrub.stop.clone(), config);
            scrub.spawn_thread("quorate-scrub", target, move || verifier.run())?;
        }
        Ok(scrub)
    }

    fn spawn_thread(
        &mut self,
        name: &str,
        target: &Target,
        run: impl FnOnce() + Send + 'static,
    ) -> Result<(), StorageError> {
        let span = Span::current();
        let started = thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || span.in_scope(run));
        let path = target.directory.path();
        self.threads
            .push(started.map_err(StorageError::io("cannot start a thread for", path))?);
        Ok(())
    }
}

impl Drop for Scrub {
    fn drop(&mut self) {
        self.stop.set();
        // The panic hook has already reported a panic.
        for thread in self.threads.drain(..) {
            drop(thread.join());
        }
    }
}
