//! [`OnDisk`]: the state machine of a [`DiskStateMachine`].

use std::fmt;
use std::io::{self, Read, Write};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_consensus_api::internal::database::{
    Database, DigestFn, ExportFn, LastError, Records, Transaction,
};
use quorate_consensus_api::internal::{Cancellation, OutboxHooks};
use quorate_consensus_api::{
    ApplyContext, Failure, Index, LogTime, Member, Outbox, Queryable, Snapshot, StateMachine,
};
use quorate_durable::internal::{Claim, Purpose, allocated_bytes, check_reserve};
use quorate_lock::lock;

use crate::disk::archive::Archive;
use crate::disk::directory::{self, OwnedDirectory};
use crate::disk::export_watch::{ExportWatch, wait_for_watched_exports};
use crate::disk::store::{Opened, Store, commit};
use crate::disk::{DiskError, DiskQueryable, DiskStateMachine, Export};

/// The state machine of a service whose state is in the database `D`. It dereferences to `D`, so a
/// read closure calls the methods of `D`.
///
/// `OnDisk` owns a directory, and opens the database in a subdirectory of it. When a snapshot
/// arrives, `OnDisk` moves the received files into place and opens them as a new `D`. So keep all
/// connections and caches inside `D`.
///
/// Pass this value to the node itself. It does not work inside another state machine.
pub struct OnDisk<D> {
    current: Arc<Opened<D>>,
    store: Arc<Store<D>>,
}

impl<D: DiskStateMachine> OnDisk<D> {
    /// Opens the state in `directory`, which is created if it is missing. This function blocks.
    ///
    /// `open` opens the database in the directory that it gets, and creates the database if that
    /// directory is empty. A new database must have the same content on every member. `open` is
    /// called again for each copy that is installed, while the previous database is still open.
    ///
    /// # Errors
    /// The error of `open` or of the file system. Also fails if another node uses `directory`, or
    /// if it contains foreign files.
    pub fn open(
        directory: impl AsRef<Path>,
        open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
    ) -> Result<Self, DiskError> {
        Store::open(directory.as_ref(), None, Box::new(open)).map(Self::of_store)
    }

    /// Opens the state like [`open`](Self::open), but begins with a copy of the existing database
    /// in the directory `initial`. That database must be closed, and is never changed. `initial` is
    /// ignored once the node has applied an entry.
    ///
    /// All initial members need identical files, and do not bootstrap the cluster otherwise. Later
    /// members receive a copy.
    ///
    /// # Errors
    /// As for [`open`](Self::open). Also fails if `initial` is needed and is not a directory with
    /// files.
    pub fn open_with_initial(
        directory: impl AsRef<Path>,
        initial: impl AsRef<Path>,
        open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
    ) -> Result<Self, DiskError> {
        Store::open(directory.as_ref(), Some(initial.as_ref()), Box::new(open)).map(Self::of_store)
    }

    /// Takes a consistent view of the database, and returns the function that copies the view and
    /// stores `records` in the copy. A state machine that wraps this state transfers its own
    /// records in this way. `version` is the agreed version of the view.
    ///
    /// # Errors
    /// The error of [`DiskStateMachine::export`].
    pub(crate) fn export_with(&self, version: u32, records: Records) -> Result<ExportFn, Failure> {
        let export = Handle(self.store.clone()).export()?;
        let store = self.store.clone();
        Ok(Box::new(move |directory| {
            export(directory)?;
            store
                .files
                .store_records(directory, version, &records)
                .map(drop)
                .map_err(|error| store.fail(error))
        }))
    }

    /// Runs `export` of this database, unless its expected size does not fit beside the reserve.
    fn copy(&self, export: Export, directory: &Path) -> Result<(), Failure> {
        let store = &self.store;
        let root = &store.files.root;
        let database_bytes = allocated_bytes(self.current.directory.path());
        let stated_bytes = D::export_bytes(database_bytes);
        let needs_watch = stated_bytes.is_none() && !export.is_cancellable;
        let copy = || export.copy_until(directory, &store.cancellation);
        // The user's function does not report its writes, so the whole claim lasts until the copy
        // is complete.
        if !needs_watch {
            let _claim = Claim::new(root, stated_bytes.unwrap_or(database_bytes), Purpose::Copy)?;
            return copy().map_err(|error| store.fail(error));
        }
        let _claim = if let Some(bytes) = store.measured_export_bytes(database_bytes) {
            Claim::new(root, bytes, Purpose::Copy)?
        } else {
            check_reserve(root)?;
            Claim::up_to(root, database_bytes)
        };
        let mut watch = ExportWatch::new(root, directory, database_bytes);
        let copied = watch.run(&store.cancellation, copy);
        if let Some(cost) = watch.cost {
            store.record_export_cost(cost);
        }
        copied?.map_err(|error| store.fail(error))
    }

    fn of_store(store: Store<D>) -> Self {
        Self {
            current: store.current(),
            store: Arc::new(store),
        }
    }
}

impl<D> Deref for OnDisk<D> {
    type Target = D;

    fn deref(&self) -> &D {
        &self.current.database
    }
}

impl<D> fmt::Debug for OnDisk<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OnDisk")
            .field(&self.current.directory.path())
            .finish()
    }
}

const NOT_DIRECT: &str =
    "`OnDisk` works only as the state machine of a node, and not inside another state machine";

impl<D: DiskStateMachine> StateMachine for OnDisk<D> {
    type Command = D::Command;
    type Response = D::Response;
    type Snapshot = DiskSnapshot;

    const OUTBOX: Option<OutboxHooks<Self, Self::Command>> = match D::OUTBOX {
        Some(outbox) => Some(OutboxHooks {
            pending: |state| D::OUTBOX.map_or(Ok(None), |outbox| (outbox.pending)(state)),
            is_acknowledgement: outbox.is_acknowledgement,
        }),
        None => None,
    };

    /// Panics. A node applies commands through [`DiskStateMachine::apply`], and this method has no
    /// way to return an error.
    fn apply(&mut self, _: ApplyContext, _: D::Command) -> D::Response {
        unreachable!("{NOT_DIRECT}")
    }

    fn try_apply(&mut self, _: ApplyContext, _: D::Command) -> Result<D::Response, Failure> {
        Err(Failure(NOT_DIRECT.to_owned()))
    }

    fn snapshot(&self) -> DiskSnapshot {
        DiskSnapshot {
            export: Handle(self.store.clone()).export(),
            root: self.store.files.root.clone(),
        }
    }

    fn restore(&mut self, _: &mut dyn Read) -> Result<(), Failure> {
        Err(Failure(NOT_DIRECT.to_owned()))
    }

    fn proofread(_: u32, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(()) // a checkpoint has no data
    }

    fn machine_version(&self) -> u32 {
        D::machine_version(self)
    }

    fn version_needed(command: &D::Command) -> u32 {
        D::version_needed(command)
    }

    fn members_changed(members: &[Member]) -> Option<D::Command> {
        D::members_changed(members)
    }

    fn is_internal_command(command: &D::Command) -> bool {
        D::is_internal_command(command)
    }

    fn database(&self) -> Option<Arc<dyn Database<Self>>> {
        Some(Arc::new(Handle(self.store.clone())))
    }
}

impl<D: DiskQueryable> Queryable for OnDisk<D> {
    type Query = D::Query;
    type Answer = D::Answer;

    fn query(&self, query: D::Query) -> D::Answer {
        D::query(self, query)
    }
}

impl<D: DiskStateMachine + Outbox<D::Command>> Outbox<D::Command> for OnDisk<D> {
    type Event = D::Event;

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, D::Event)>, DiskError> {
        D::pending(self, count_max)
    }

    fn acknowledge(sequence: u64) -> D::Command {
        D::acknowledge(sequence)
    }
}

/// The snapshot of an [`OnDisk`]: an archive with the files of an [`Export`](crate::Export).
pub struct DiskSnapshot {
    export: Result<ExportFn, Failure>,
    root: PathBuf,
}

impl Snapshot for DiskSnapshot {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        let copy = OwnedDirectory::temporary(&self.root)?;
        self.export
            .and_then(|export| export(copy.path()))
            .map_err(io::Error::other)?;
        Archive::of(copy.path(), Vec::new())?.write_from(0, out)
    }
}

impl fmt::Debug for DiskSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskSnapshot").finish_non_exhaustive()
    }
}

/// The node's access to the current database of a store.
struct Handle<D>(Arc<Store<D>>);

impl<D: DiskStateMachine> Handle<D> {
    /// Calls the current database, and keeps its error.
    fn call<T>(&self, call: impl FnOnce(&D) -> Result<T, DiskError>) -> Result<T, Failure> {
        call(&self.0.current().database).map_err(|error| self.0.fail(error))
    }
}

impl<D: DiskStateMachine> Database<OnDisk<D>> for Handle<D> {
    fn view(&self) -> OnDisk<D> {
        OnDisk {
            current: self.0.current(),
            store: self.0.clone(),
        }
    }

    fn initial_digest(&self) -> Option<[u8; 16]> {
        self.0.current().initial_digest
    }

    fn record(&self, key: u32) -> Result<Option<Vec<u8>>, Failure> {
        self.call(|database| database.record(key))
    }

    fn commit(&self, version: u32, transaction: Transaction<'_, OnDisk<D>>) -> Result<(), Failure> {
        wait_for_watched_exports(self.directory());
        self.call(|database| commit(database, version, transaction))
    }

    fn flush(&self, applied: Index) -> Result<(), Failure> {
        wait_for_watched_exports(self.directory());
        self.call(D::flush).map_err(|Failure(cause)| {
            Failure(format!("the database cannot be flushed: {cause}"))
        })?;
        directory::remove_received(self.directory(), applied);
        Ok(())
    }

    fn next_timer(&self) -> Result<Option<(LogTime, D::Command)>, Failure> {
        self.call(D::next_timer)
    }

    fn replace(
        &self,
        index: Index,
        version: u32,
        from: &mut dyn Read,
        records: Records,
    ) -> Result<(), Failure> {
        wait_for_watched_exports(self.directory());
        self.0
            .replace(index, version, from, records)
            .map_err(|error| self.0.fail(error))
    }

    fn export(&self) -> Result<ExportFn, Failure> {
        let export = self.call(D::export)?;
        let view = self.view();
        Ok(Box::new(move |directory| view.copy(export, directory)))
    }

    fn export_bytes(&self, database_bytes: u64) -> u64 {
        D::export_bytes(database_bytes)
            .or_else(|| self.0.measured_export_bytes(database_bytes))
            .unwrap_or(database_bytes)
    }

    fn digest_view(&self) -> Result<DigestFn, Failure> {
        // An error concerns only the comparison, so it is not kept as the cause of a later stop.
        let failure = |error: DiskError| Failure::with_sources(&*error);
        let opened = self.0.current();
        let view = opened.database.digest_view().map_err(failure)?;
        let cancellation = self.cancellation();
        Ok(Box::new(move || {
            let digest = view.digest_until(cancellation).map_err(failure);
            // The files of a replaced database must exist until the view is read.
            drop(opened);
            digest
        }))
    }

    fn directory(&self) -> &Path {
        &self.0.files.root
    }

    fn last_error(&self) -> LastError {
        let last_error = self.0.last_error.clone();
        Box::new(move || lock(&last_error).clone())
    }

    fn cancellation(&self) -> Cancellation {
        self.0.cancellation.clone()
    }
}
