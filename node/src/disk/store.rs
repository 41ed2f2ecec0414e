//! [`Store`]: owns the directory of a state on disk, and replaces the database in it.

use std::error::Error;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use quorate_consensus_api::internal::Cancellation;
use quorate_consensus_api::internal::database::{FIRST_RECORD_KEY, Records, Transaction};
use quorate_consensus_api::{Failure, Index};
use quorate_durable::internal::LockedFile;
use quorate_lock::lock;
use quorate_replica::internal::{Digesting, REPLACE_NODE};

use crate::disk::archive::{ARCHIVE_MAGIC, Archive, CHECKPOINT_MAGIC, MAGIC_BYTES, Unpacker};
use crate::disk::directory::{self, OwnedDirectory};
use crate::disk::export_watch::ExportCost;
use crate::disk::{ApplyBatch, DiskError, DiskStateMachine, OnDisk};

/// The key of the record that every database has from its creation on: 1 byte, and then the digest
/// of the initial files, if any.
const CREATION_KEY: u32 = 0;

/// Opens the database in a directory.
pub(super) type OpenFn<D> = dyn Fn(&Path) -> Result<D, DiskError> + Send + Sync;

/// An open database. A database that was replaced is deleted once its last reader has finished.
pub(super) struct Opened<D> {
    pub(super) database: D,
    /// The digest of the existing files that the database was created from, if any.
    pub(super) initial_digest: Option<[u8; 16]>,
    /// The `n` in the name of the directory, `db-<n>`.
    number: u64,
    pub(super) directory: OwnedDirectory,
}

/// The locked directory of a state on disk, with its current database.
pub(super) struct Store<D> {
    current: Mutex<Arc<Opened<D>>>,
    pub(super) files: Files<D>,
    /// The last error of the database, which `Node::database_error` returns.
    pub(super) last_error: Arc<Mutex<Option<Arc<dyn Error + Send + Sync>>>>,
    pub(super) cancellation: Cancellation,
    export_cost: Mutex<Option<ExportCost>>,
}

/// The directory, and the function that opens a database in it.
pub(super) struct Files<D> {
    pub(super) root: PathBuf,
    open: Box<OpenFn<D>>,
    _lock: LockedFile,
}

impl<D: DiskStateMachine> Store<D> {
    /// Opens the newest database in `root`. Creates it first, empty or as a copy of `initial`, if
    /// it has no entries yet.
    pub(super) fn open(
        root: &Path,
        initial: Option<&Path>,
        open: Box<OpenFn<D>>,
    ) -> Result<Self, DiskError> {
        let root = std::path::absolute(root)?;
        let (lock, newest) = directory::open(&root)?;
        let files = Files {
            root,
            open,
            _lock: lock,
        };
        let existing = match newest {
            Some(number) => files.open_or_set_aside(number)?,
            None => None,
        };
        let current = match (existing, initial) {
            (Some(current), None) => current,
            (Some(current), _) if current.database.record(FIRST_RECORD_KEY)?.is_some() => current,
            // The operator has deleted the initial files, after they were copied.
            (Some(current), Some(initial))
                if current.initial_digest.is_some() && is_missing_or_empty(initial) =>
            {
                current
            }
            (current, Some(initial)) => files.create_from(initial, current)?,
            (None, None) => files.install(
                OwnedDirectory::temporary(&files.root)?.path(),
                1,
                None,
                0,
                Records::new(),
            )?,
        };
        Ok(Self {
            current: Mutex::new(Arc::new(current)),
            export_cost: Mutex::new(ExportCost::load(&files.root)),
            files,
            last_error: Arc::default(),
            cancellation: Cancellation::default(),
        })
    }

    pub(super) fn current(&self) -> Arc<Opened<D>> {
        lock(&self.current).clone()
    }

    /// Returns the expected size of an export of `database_bytes`, if an export has shown it.
    pub(super) fn measured_export_bytes(&self, database_bytes: u64) -> Option<u64> {
        lock(&self.export_cost).and_then(|cost| cost.estimate(database_bytes))
    }

    pub(super) fn record_export_cost(&self, cost: ExportCost) {
        *lock(&self.export_cost) = Some(cost);
        cost.store(&self.files.root);
    }

    /// Keeps an error of the database, and returns its text. Cancelled work also ends with an
    /// error, which is no fault of the database.
    pub(super) fn fail(&self, error: DiskError) -> Failure {
        let failure = Failure::with_sources(&*error);
        if !self.cancellation.is_cancelled() {
            *lock(&self.last_error) = Some(error.into());
        }
        failure
    }

    /// Replaces the database with the snapshot data in `from`, and stores `records` in it.
    pub(super) fn replace(
        &self,
        index: Index,
        version: u32,
        from: &mut dyn Read,
        records: Records,
    ) -> Result<(), DiskError> {
        let root = &self.files.root;
        let mut magic = Vec::new();
        from.take(MAGIC_BYTES as u64).read_to_end(&mut magic)?;
        let staged = if magic == CHECKPOINT_MAGIC {
            let received = directory::received(root, index);
            if !received.try_exists()? {
                return Err(lacks_entries(root, index).into());
            }
            OwnedDirectory::permanent(received)
        } else if magic == ARCHIVE_MAGIC {
            let mut unpacker = Unpacker::new(root)?;
            io::copy(
                &mut io::BufReader::with_capacity(256 << 10, from),
                &mut unpacker,
            )?;
            unpacker.finish()?
        } else {
            let staged = OwnedDirectory::temporary(root)?;
            let database = (self.files.open)(staged.path())?;
            database.import(version, &mut magic.chain(from))?;
            // The import may have taken the error of a cancelled read for the end of the snapshot.
            self.cancellation.check()?;
            database.flush()?;
            staged
        };
        let replaced = self.current();
        *lock(&self.current) = Arc::new(self.files.install(
            staged.path(),
            replaced.number + 1,
            None,
            version,
            records,
        )?);
        replaced.directory.make_obsolete();
        directory::remove_received(root, index);
        tracing::info!(index = index.0, "replaced the database with a snapshot");
        Ok(())
    }
}

impl<D: DiskStateMachine> Files<D> {
    /// Opens the database that has this number. Sets it aside if its files were lost or replaced,
    /// so that the node treats it like a missing database.
    fn open_or_set_aside(&self, number: u64) -> Result<Option<Opened<D>>, DiskError> {
        let opened = self.open(number)?;
        if opened.is_none() {
            let path = directory::set_aside(&self.root, number)?;
            tracing::warn!(?path, "set aside a database that lacks the node's records");
        }
        Ok(opened)
    }

    /// Opens the database that has this number. Returns `None` if it lacks the node's records.
    fn open(&self, number: u64) -> Result<Option<Opened<D>>, DiskError> {
        let path = directory::database(&self.root, number);
        let database = (self.open)(&path)?;
        let Some(creation) = database.record(CREATION_KEY)? else {
            return Ok(None);
        };
        let initial_digest = creation.get(1..).and_then(<[u8]>::first_chunk).copied();
        Ok(Some(Opened {
            database,
            initial_digest,
            number,
            directory: OwnedDirectory::permanent(path),
        }))
    }

    /// Returns a database with the files of `initial`. `current` has no entries, and is kept if it
    /// was created from the same files.
    fn create_from(
        &self,
        initial: &Path,
        current: Option<Opened<D>>,
    ) -> Result<Opened<D>, DiskError> {
        if initial.is_file()
            || is_missing_or_empty(initial)
            || self.root.starts_with(std::path::absolute(initial)?)
        {
            let remedy =
                "pass a separate directory that contains only the files of the closed database";
            return Err(format!(
                "{} cannot be the initial database; {remedy}",
                initial.display()
            )
            .into());
        }
        let mut copy = DigestingUnpacker {
            digest: Digesting::new(()),
            unpacker: Unpacker::new(&self.root)?,
        };
        Archive::of(initial, Vec::new())?.write_from(MAGIC_BYTES as u64, &mut copy)?;
        let digest = Some(copy.digest.finish());
        let staged = copy.unpacker.finish()?;
        match current {
            Some(current) if current.initial_digest == digest => Ok(current),
            replaced => {
                let number = replaced.as_ref().map_or(1, |replaced| replaced.number + 1);
                let created = self.install(staged.path(), number, digest, 0, Records::new())?;
                if let Some(replaced) = replaced {
                    replaced.directory.make_obsolete();
                }
                Ok(created)
            }
        }
    }

    /// Opens the database in `directory`, and stores `records` in it durably. `version` is the
    /// agreed version of its content, which the state machine may store with every batch.
    pub(super) fn store_records(
        &self,
        directory: &Path,
        version: u32,
        records: &Records,
    ) -> Result<D, DiskError> {
        let database = (self.open)(directory)?;
        commit(&database, version, &mut |_| Ok(records.clone()))?;
        database.flush()?;
        Ok(database)
    }

    /// Stores `records` in the database in `staged`, and makes it the database with this number.
    ///
    /// The rename is the only step that changes the current database, so a crash leaves either the
    /// old or the new database.
    fn install(
        &self,
        staged: &Path,
        number: u64,
        digest: Option<[u8; 16]>,
        version: u32,
        mut records: Records,
    ) -> Result<Opened<D>, DiskError> {
        let mut creation = vec![1];
        if let Some(digest) = digest {
            creation.extend_from_slice(&digest);
        }
        records.push((CREATION_KEY, creation));
        let database = self.store_records(staged, version, &records)?;
        for (key, value) in &records {
            if database.record(*key)?.as_ref() != Some(value) {
                let remedy = "`DiskStateMachine::apply` must store and commit each record, and `record` must return it";
                return Err(format!(
                    "the database does not return record {key} as it was stored; {remedy}"
                )
                .into());
            }
        }
        drop(database);
        quorate_durable::sync_directory(staged)?;
        quorate_durable::rename(staged, &directory::database(&self.root, number))?;
        let Some(installed) = self.open(number)? else {
            return Err(format!(
                "the database in {} lacks the node's records after a rename; keep all its files in the directory that the opening function gets",
                self.root.display()
            )
            .into());
        };
        Ok(installed)
    }
}

/// Describes a database in `root` that is older than the checkpoint at `index`, and that no peer
/// can replace.
pub(crate) fn lacks_entries(root: &Path, index: Index) -> String {
    format!(
        "the database in {} lacks entries up to {index}, which its last checkpoint covers; it was deleted or replaced by an older copy, or \
         its `flush` is not durable; bring the database back, or {REPLACE_NODE}",
        root.display()
    )
}

/// Returns whether `directory` is missing or empty.
fn is_missing_or_empty(directory: &Path) -> bool {
    match directory::names_in(directory) {
        Ok(names) => names.is_empty(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// Runs a transaction in `database`.
pub fn commit<D: DiskStateMachine>(
    database: &D,
    version: u32,
    transaction: Transaction<'_, OnDisk<D>>,
) -> Result<(), DiskError> {
    database.apply(ApplyBatch {
        version,
        transaction,
    })
}

/// Unpacks an archive, and computes its digest.
struct DigestingUnpacker {
    digest: Digesting,
    unpacker: Unpacker,
}

impl Write for DigestingUnpacker {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = self.unpacker.write(bytes)?;
        self.digest.write_all(&bytes[..taken])?;
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
