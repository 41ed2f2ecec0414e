//! [`StateFiles`] and [`UsageMonitor`]: the disk space that states on disk take, for health checks.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use quorate_consensus_api::health::{DiskUsage, Findings};
use quorate_consensus_api::internal::DirectoryUsage;
use quorate_durable::internal::{Claim, Space, allocated_bytes};
use quorate_lock::lock;

use crate::disk::directory::{DATABASE, RECEIVED, SCRATCH, names_in};
use crate::disk::export_watch::ExportCost;

/// Minimum time between the starts of two measurements.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Measuring takes at most `1 / LISTING_DIVISOR` of the time. A host may have many databases.
const LISTING_DIVISOR: u32 = 100;

/// The space that the files of states on disk take.
#[derive(Clone, Copy, Default, Debug)]
pub struct StateFiles {
    /// The size of all databases in bytes.
    pub data_bytes: u64,
    /// The size of the largest database in bytes.
    pub database_bytes: u64,
    /// The size in bytes of the largest export, as measured, or else the size of its database.
    pub export_bytes: u64,
    /// The size in bytes of the copies that are being made, sent or received.
    pub temporary_bytes: u64,
}

impl StateFiles {
    /// Lists the state directories `roots`. Blocks.
    pub fn of(roots: impl IntoIterator<Item = impl AsRef<Path>>) -> Self {
        let mut files = Self::default();
        for root in roots {
            let root = root.as_ref();
            for name in names_in(root).unwrap_or_default() {
                if name.starts_with(DATABASE) {
                    let bytes = allocated_bytes(&root.join(name));
                    files.data_bytes += bytes;
                    files.database_bytes = files.database_bytes.max(bytes);
                    let measured = ExportCost::load(root).and_then(|cost| cost.estimate(bytes));
                    files.export_bytes = files.export_bytes.max(measured.unwrap_or(bytes));
                } else if name.starts_with(SCRATCH) || name.starts_with(RECEIVED) {
                    files.temporary_bytes += allocated_bytes(&root.join(name));
                }
            }
        }
        files
    }
}

/// Measures a directory when a health check asks for its usage. The measurement runs on another
/// thread, because the disk may hang, so each check reports the previous measurement.
#[derive(Debug)]
pub struct UsageMonitor {
    directory: PathBuf,
    list: fn(&Path) -> StateFiles,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    last: Option<(Space, StateFiles)>,
    /// The earliest start of the next measurement. `None` during a measurement.
    measure_at: Option<Instant>,
}

impl UsageMonitor {
    /// Creates a monitor of `directory`, whose files `list` sums up.
    pub fn new(directory: PathBuf, list: fn(&Path) -> StateFiles) -> Self {
        let state = State {
            last: None,
            measure_at: Some(Instant::now()),
        };
        Self {
            directory,
            list,
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Adds the last measurement to `findings`, and starts the next measurement if it is due.
    /// `copy_bytes` returns the space that the largest copy of the files needs.
    pub fn check_health(
        &self,
        findings: &mut Findings,
        copy_bytes: impl FnOnce(StateFiles) -> u64,
    ) {
        let Some((space, files)) = self.poll() else {
            return;
        };
        findings.directories.push(DirectoryUsage {
            path: self.directory.clone(),
            file_system: space.file_system,
            disk: DiskUsage {
                data_bytes: files.data_bytes,
                free_bytes: space.free_bytes,
                capacity_bytes: space.capacity_bytes,
            },
            reserve_bytes: space.reserve_bytes(),
            copy_bytes: copy_bytes(files).max(Claim::refused_bytes(&space)),
            temporary_bytes: files.temporary_bytes,
        });
    }

    /// Returns the last measurement, and starts the next measurement if it is due.
    fn poll(&self) -> Option<(Space, StateFiles)> {
        let started = Instant::now();
        let mut state = lock(&self.state);
        if state.measure_at.is_some_and(|at| at <= started) {
            let directory = self.directory.clone();
            let list = self.list;
            let shared = self.state.clone();
            let measure = move || {
                let files = list(&directory);
                let last = Space::of(&directory).map(|space| (space, files));
                let interval = INTERVAL_MIN.max(started.elapsed() * LISTING_DIVISOR);
                let measure_at = Some(started + interval);
                *lock(&shared) = State { last, measure_at };
            };
            // If no thread can be spawned, the next check tries again.
            let builder = thread::Builder::new().name("quorate-monitor".to_owned());
            if builder.spawn(measure).is_ok() {
                state.measure_at = None;
            }
        }
        state.last
    }
}
