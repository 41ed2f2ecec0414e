//! [`State`]: opens the state machine of a service, in memory or on disk.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate::StateMachine;
use quorate::disk::{DiskError, DiskStateMachine, OnDisk};
use quorate::offline::{Replay, ReplayBuilder};
use quorate::storage::StoppedLog;
use quorate_program::Explanation;

/// The subdirectories of a data directory with a state on disk.
pub(crate) const LOG: &str = "log";
pub(crate) const DATABASE: &str = "state";
/// The empty file beside the logs of a host with partitions. Without it, only the contents of group
/// 0 would tell a host that has no replicas from a member of a single group.
pub(crate) const PARTITIONS_MARK: &str = "PARTITIONS";

/// Fails if the data directory `data` has a log elsewhere than in `expected`. A member that ignored
/// its log would start without its votes and its entries.
pub(crate) fn check_log_place(data: &Path, expected: &Path) -> Result<(), Explanation> {
    match StoppedLog::locate(data) {
        Some(found) if found != expected => Err(Explanation::new(format!(
            "the log is in {}, but this service keeps it in {}",
            found.display(),
            expected.display()
        ))
        .with_remedy("correct --data, or move the files of the log")),
        _ => Ok(()),
    }
}

/// The way to open the state machine `S`, for a member or for a replay.
///
/// The data directory of a state in memory holds the log. The data directory of a state on disk has
/// the subdirectories `log` and `state`.
pub struct State<S: StateMachine>(Arc<dyn Open<S>>);

trait Open<S: StateMachine>: Send + Sync {
    fn is_on_disk(&self) -> bool;

    fn open(&self, data: &Path, initial: Option<&Path>) -> Result<S, Explanation>;

    fn replay(&self, selected: ReplayBuilder, scratch: &Path) -> Result<Replay<S>, Explanation>;
}

impl<S: StateMachine<Command: fmt::Debug>> State<S> {
    /// Returns a state in memory. `create` returns the initial state, which must be the same on all
    /// members.
    pub fn in_memory(create: impl Fn() -> S + Send + Sync + 'static) -> Self {
        Self(Arc::new(InMemory(create)))
    }
}

impl<D: DiskStateMachine<Command: fmt::Debug>> State<OnDisk<D>> {
    /// Returns a state on disk. `open` opens or creates the database in a directory, as for
    /// [`OnDisk::open`].
    pub fn on_disk(open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static) -> Self {
        Self(Arc::new(InDatabase(Arc::new(open))))
    }
}

impl<S: StateMachine> State<S> {
    /// Returns whether the state is in a database.
    pub fn is_on_disk(&self) -> bool {
        self.0.is_on_disk()
    }

    /// Returns the directory of the log in the data directory `data`.
    pub fn log_directory(&self, data: &Path) -> PathBuf {
        if self.is_on_disk() {
            data.join(LOG)
        } else {
            data.to_owned()
        }
    }

    /// Opens the state of the member with the data directory `data`. A new database begins as a
    /// copy of the database in `initial`. This function blocks.
    pub(crate) fn open(&self, data: &Path, initial: Option<&Path>) -> Result<S, Explanation> {
        if StoppedLog::locate(data).is_some_and(|log| log.join(PARTITIONS_MARK).exists()) {
            let cause = format!(
                "{} belongs to a host of partitions, but this service runs a single group",
                data.display()
            );
            return Err(Explanation::new(cause).with_remedy(
                "correct --data, or run the program with partitions again; a backup of partitions can be restored only into partitions",
            ));
        }
        check_log_place(data, &self.log_directory(data))?;
        self.0.open(data, initial)
    }

    /// Opens a replay. A state on disk creates its database in the missing or empty directory
    /// `scratch`. This function blocks.
    pub fn replay(
        &self,
        selected: ReplayBuilder,
        scratch: &Path,
    ) -> Result<Replay<S>, Explanation> {
        self.0.replay(selected, scratch)
    }
}

impl<S: StateMachine> Clone for State<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: StateMachine> fmt::Debug for State<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("State")
            .field("is_on_disk", &self.is_on_disk())
            .finish()
    }
}

struct InMemory<F>(F);

impl<S: StateMachine<Command: fmt::Debug>, F: Fn() -> S + Send + Sync> Open<S> for InMemory<F> {
    fn is_on_disk(&self) -> bool {
        false
    }

    fn open(&self, _: &Path, _: Option<&Path>) -> Result<S, Explanation> {
        Ok(self.0())
    }

    fn replay(&self, selected: ReplayBuilder, _: &Path) -> Result<Replay<S>, Explanation> {
        Ok(selected.open(self.0())?)
    }
}

type OpenDatabase<D> = dyn Fn(&Path) -> Result<D, DiskError> + Send + Sync;

struct InDatabase<D>(Arc<OpenDatabase<D>>);

impl<D: DiskStateMachine<Command: fmt::Debug>> Open<OnDisk<D>> for InDatabase<D> {
    fn is_on_disk(&self) -> bool {
        true
    }

    fn open(&self, data: &Path, initial: Option<&Path>) -> Result<OnDisk<D>, Explanation> {
        let open = self.0.clone();
        let open = move |directory: &Path| open(directory);
        let directory = data.join(DATABASE);
        let opened = match initial {
            Some(initial) => OnDisk::open_with_initial(directory, initial, open),
            None => OnDisk::open(directory, open),
        };
        opened.map_err(|error| Explanation::of(&*error))
    }

    fn replay(
        &self,
        selected: ReplayBuilder,
        scratch: &Path,
    ) -> Result<Replay<OnDisk<D>>, Explanation> {
        let open = self.0.clone();
        Ok(selected.open_on_disk(scratch, move |directory| open(directory))?)
    }
}
