//! Watches an export whose cost the service has not stated, and records what the export has cost.
//!
//! Such an export may create hard links or reflinks, which take no space, or it may copy the
//! database. Only running it shows which, and its function cannot be interrupted. So these rules
//! apply while it runs:
//!
//! * **At the disk's reserve, its directory is removed.** The function then fails when it creates
//!   its next file. No file is truncated, because a file may be a link to live data, or be mapped.
//! * **Within the reserve, the databases on that disk write nothing.** The function may fill the
//!   rest of the disk through a file that it has open. It then fails, which frees the space.
//!
//! The recorded cost makes later exports claim their space first, like any other copy.

use std::path::Path;
use std::sync::Mutex;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{fs, io, thread};

use quorate_consensus_api::internal::Cancellation;
use quorate_durable::internal::{Space, check_reserve, unshared_bytes};
use quorate_lock::lock;

/// Interval at which the free space is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The name of the file with the [`ExportCost`].
const COST_FILE: &str = ".export-cost";

/// The file system of each export that is being watched.
static WATCHED: Mutex<Vec<u64>> = Mutex::new(Vec::new());

/// The disk space that the last watched export of a state has taken.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ExportCost {
    export_bytes: u64,
    /// The size of the database at that time.
    database_bytes: u64,
}

impl ExportCost {
    /// Reads the cost in the state directory `root`. Returns `None` if the file is missing or torn.
    pub(super) fn load(root: &Path) -> Option<Self> {
        let text = fs::read_to_string(root.join(COST_FILE)).ok()?;
        let (export_bytes, database_bytes) = text.strip_suffix('\n')?.split_once(" of ")?;
        Some(Self {
            export_bytes: export_bytes.parse().ok()?,
            database_bytes: database_bytes.parse().ok()?,
        })
    }

    /// Writes the cost to `root`, without a sync. After a loss, the next export measures it again.
    pub(super) fn store(self, root: &Path) {
        let text = format!("{} of {}\n", self.export_bytes, self.database_bytes);
        if let Err(error) = fs::write(root.join(COST_FILE), text) {
            tracing::warn!(%error, ?root, "cannot record the size of an export");
        }
    }

    /// Returns the expected cost for a database of `database_bytes`, or `None` if the database has
    /// more than doubled. A small database may have only its journal, which every export copies.
    pub(super) fn estimate(self, database_bytes: u64) -> Option<u64> {
        if database_bytes / 2 > self.database_bytes {
            return None;
        }
        let product = u128::from(self.export_bytes) * u128::from(database_bytes);
        u64::try_from(product.checked_div(self.database_bytes.into())?).ok()
    }
}

/// The watch of an export. Until it is dropped, [`wait_for_watched_exports`] may block.
pub(super) struct ExportWatch<'a> {
    root: &'a Path,
    /// The directory of the export.
    directory: &'a Path,
    /// The file system before the export, if its size is known.
    before: Option<Space>,
    database_bytes: u64,
    /// The cost, once the export is complete or has reached the reserve.
    pub(super) cost: Option<ExportCost>,
    /// The error of an export that has reached the reserve.
    refusal: Option<io::Error>,
}

impl<'a> ExportWatch<'a> {
    /// Begins to watch an export into `directory`, of the database in the state directory `root`.
    pub(super) fn new(root: &'a Path, directory: &'a Path, database_bytes: u64) -> Self {
        let before = Space::of(root);
        lock(&WATCHED).extend(before.map(|space| space.file_system));
        Self {
            root,
            directory,
            before,
            database_bytes,
            cost: None,
            refusal: None,
        }
    }

    /// Runs `copy` on this thread, and returns its result.
    ///
    /// # Errors
    /// Fails if the disk has reached its reserve, whatever `copy` has returned.
    pub(super) fn run<E>(
        &mut self,
        cancellation: &Cancellation,
        copy: impl FnOnce() -> Result<(), E>,
    ) -> io::Result<Result<(), E>> {
        let copied = thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            let this = &mut *self;
            let watch = move || {
                while ended.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    this.check(cancellation);
                }
            };
            let builder = thread::Builder::new().name("quorate-export".to_owned());
            builder.spawn_scoped(scope, watch).map(|_| copy())
        })?;
        self.check(cancellation);
        if let Some(refusal) = self.refusal.take() {
            return Err(refusal);
        }
        if copied.is_ok() && !cancellation.is_cancelled() {
            self.record(self.taken_bytes());
        }
        Ok(copied)
    }

    /// Removes the export if the disk has reached its reserve, or the node has stopped.
    fn check(&mut self, cancellation: &Cancellation) {
        if self.refusal.is_none()
            && let Err(refusal) = check_reserve(self.root)
        {
            // The whole cost is unknown. Doubling keeps the number of failed attempts small.
            let taken_bytes = self.taken_bytes();
            let doubled_bytes = taken_bytes.saturating_mul(2).min(self.database_bytes);
            self.record(doubled_bytes.max(taken_bytes));
            self.refusal = Some(refusal);
        }
        if self.refusal.is_some() || cancellation.is_cancelled() {
            // The next check removes the files that are created meanwhile.
            let _ = fs::remove_dir_all(self.directory);
        }
    }

    /// Returns the space that the export has taken so far. The sizes of its files include reflinks,
    /// and the change of the free space includes other data, so the lower figure counts.
    fn taken_bytes(&self) -> u64 {
        let spaces = self.before.zip(Space::of(self.root));
        let lost_bytes = spaces.map_or(u64::MAX, |(before, now)| {
            before.free_bytes.saturating_sub(now.free_bytes)
        });
        unshared_bytes(self.directory).min(lost_bytes)
    }

    const fn record(&mut self, export_bytes: u64) {
        self.cost = Some(ExportCost {
            export_bytes,
            database_bytes: self.database_bytes,
        });
    }
}

impl Drop for ExportWatch<'_> {
    fn drop(&mut self) {
        let own = self.before.map(|space| space.file_system);
        let mut watched = lock(&WATCHED);
        if let Some(at) = watched.iter().position(|other| Some(*other) == own) {
            watched.swap_remove(at);
        }
    }
}

/// Blocks while a watched export runs on the disk of `root`, and less than the reserve is free.
/// Call it before a write to a database, whose failure would stop the node.
pub(super) fn wait_for_watched_exports(root: &Path) {
    let may_fill = |space: Space| {
        space.free_bytes < space.reserve_bytes() && lock(&WATCHED).contains(&space.file_system)
    };
    while !lock(&WATCHED).is_empty() && Space::of(root).is_some_and(may_fill) {
        thread::sleep(CHECK_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COST: ExportCost = ExportCost {
        export_bytes: 30,
        database_bytes: 100,
    };

    #[test]
    fn estimate_follows_database_until_it_has_doubled() {
        assert_eq!(
            [50, 200, 210].map(|bytes| COST.estimate(bytes)),
            [Some(15), Some(60), None]
        );
    }

    #[test]
    fn torn_cost_file_counts_as_missing() {
        let root = tempfile::tempdir().unwrap();
        COST.store(root.path());
        assert_eq!(ExportCost::load(root.path()), Some(COST));
        let file = root.path().join(COST_FILE);
        let whole = fs::read(&file).unwrap();
        for len in 0..whole.len() {
            fs::write(&file, &whole[..len]).unwrap();
            assert_eq!(ExportCost::load(root.path()), None);
        }
    }
}
