//! [`Directories`]: the databases of a host's partitions on disk.
//!
//! ```text
//! LOCK                    locked while a process uses the directory
//! group-<id>/             the state directory of a replica
//! orphan-<id>-<n>/        a state directory whose log was lost; the operator may delete it
//! tmp/                    exports and migrations of pages in progress; emptied at startup
//! ```

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::{io, iter};

use bytes::Bytes;
use quorate_consensus_api::internal::database::{Database, ExportFn, Records};
use quorate_consensus_api::{ApplyContext, Failure, GroupId, Index, LogTime, Payload};
use quorate_durable::Access;
use quorate_durable::internal::{Claim, LockedFile};
use quorate_lock::lock;
use quorate_node::internal::OnDiskInternals;
use quorate_node::{DiskError, Host, OnDisk};

use crate::builder::PartitionsBuilder;
use crate::directory_lock::DirectoryLock;
use crate::disk_partition::{DiskPartition, Page};
use crate::handle::Partitions;
use crate::host_disk::{GROUP, HostDisk, SCRATCH};
use crate::image::Spool;
use crate::key::KeyRange;
use crate::shard::backend::{Disk, EncodedPage, Migration, PageError};
use crate::shard::database;
use crate::shard::events::{Numbers, numbers_of};
use crate::shard::factory::Factory;
use crate::shard::request::encode_with_header;
use crate::span::Span;

/// The user's function that opens or creates the database in a directory.
type OpenFn<D> = dyn Fn(&Path) -> Result<D, DiskError> + Send + Sync;

impl<D: DiskPartition> Partitions<OnDisk<D>> {
    /// Returns a builder for partitions that keep their states on disk, each replica in a
    /// subdirectory of `directory`. This function blocks briefly. `directory` is created if it is
    /// missing, and belongs together with the host's logs.
    ///
    /// `open` opens the database in the directory that it gets, or creates an empty database there,
    /// as for [`OnDisk::open`]. It is called for each replica, so give each database a small cache.
    ///
    /// # The directory
    ///
    /// | name | content |
    /// |---|---|
    /// | `group-ID` | the state directory of a replica |
    /// | `orphan-ID-N` | a state directory with data, whose log was missing |
    /// | `tmp` | backups in progress, and pages that are being migrated |
    /// | `LOCK` | the lock that keeps a second process out |
    ///
    /// If the log of a replica is missing, the host logs a warning, and the replica starts empty.
    /// Delete the orphan once the partition is healthy. Each replica keeps one file open in
    /// addition to the files of its database. The time to create the partitions grows faster than
    /// their number.
    ///
    /// # Disk space and memory
    ///
    /// A move needs a temporary copy of the partition on the sender, a split needs room for the
    /// upper half, and a backup needs two temporary copies of a partition. None of them uses the
    /// reserve of a host's disk. When space is short, a move waits, and a backup tries the other
    /// replicas. A split is abandoned unless each host has room for another copy of the partition.
    /// A restore stops, and can be repeated once there is space.
    ///
    /// A split holds up to `inflight_pieces_max` pages of `piece_bytes_max` in memory, whatever the
    /// size of the range. While a split is in progress, a timer of the upper half delays the later
    /// timers of the lower half.
    ///
    /// # Errors
    /// An error of the file system. Also fails if another host uses `directory`. To open it again in
    /// the same process, first await [`shutdown`](Self::shutdown).
    pub fn open_on_disk<H: 'static, E: 'static>(
        host: &Host<H, E>,
        directory: impl AsRef<Path>,
        open: impl Fn(&Path) -> Result<D, DiskError> + Send + Sync + 'static,
    ) -> io::Result<PartitionsBuilder<OnDisk<D>, H, E>> {
        let root = directory.as_ref();
        let with_path = |error: io::Error| {
            io::Error::new(
                error.kind(),
                format!("cannot open the partitions in {}: {error}", root.display()),
            )
        };
        let directories = Directories::new(root, Arc::new(open)).map_err(with_path)?;
        Ok(Self::with_factory(
            host,
            Factory::Disk(Arc::new(directories)),
        ))
    }
}

/// The directory with a host's databases, and the user's function that opens a database.
pub(crate) struct Directories<D> {
    disk: HostDisk,
    open: Arc<OpenFn<D>>,
    /// The groups that have a directory.
    groups: Mutex<BTreeSet<GroupId>>,
    /// Number of temporary directories so far, which names the next directory.
    scratches: AtomicU64,
    lock: DirectoryLock,
}

impl<D: DiskPartition> Directories<D> {
    /// Creates and locks `root`, and removes the exports of an earlier process.
    pub(crate) fn new(root: &Path, open: Arc<OpenFn<D>>) -> io::Result<Self> {
        let root = std::path::absolute(root)?;
        quorate_durable::create_directory(&root, Access::OwnerOnly)?;
        let lock = File::create(root.join("LOCK"))?;
        let lock = LockedFile::exclusive(lock).map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("another host uses it; stop that host"),
            TryLockError::Error(error) => error,
        })?;
        remove_directory(&root.join(SCRATCH))?;
        let mut groups = BTreeSet::new();
        for entry in fs::read_dir(&root)? {
            let name = entry?.file_name();
            if let Some(name) = name.to_str()
                && let Some(number) = name.strip_prefix(GROUP)
                && let Ok(number) = number.parse()
            {
                groups.insert(GroupId(number));
            }
        }
        Ok(Self {
            disk: HostDisk {
                root,
                export_bytes: D::export_bytes,
            },
            open,
            groups: Mutex::new(groups),
            scratches: AtomicU64::new(0),
            lock: DirectoryLock::new(lock),
        })
    }

    fn open_state(&self, path: &Path) -> Result<OnDisk<D>, Failure> {
        let open = self.open.clone();
        OnDisk::open(path, move |directory| open(directory)).map_err(failure)
    }

    fn create_scratch(&self) -> io::Result<Scratch> {
        let number = self.scratches.fetch_add(1, Ordering::Relaxed);
        let scratch = Scratch(self.disk.root.join(SCRATCH).join(number.to_string()));
        create_private(&scratch.0)?;
        Ok(scratch)
    }

    /// Writes the pages of `range` to a temporary file, within `claim`, and checks that they have
    /// the pending events. Also returns the highest version that a page needs, which is at least the
    /// database's `version`.
    fn spool_pages(
        &self,
        database: &D,
        mut version: u32,
        range: KeyRange,
        bytes_max: usize,
        mut claim: Claim,
    ) -> Result<(Spool, u32), Failure> {
        let pages = pages_of(database, range, bytes_max).map(|page| {
            let page = page?;
            self.lock.share()?; // a shutdown must not wait for the remaining pages
            claim.spend(page.command.len() as u64)?;
            version = page.version.max(version);
            Ok::<_, Failure>(page.command)
        });
        let spool = Spool::in_file(self.temporary_file()?, pages)?;
        let pending = D::OUTBOX.map_or(Ok(None), |outbox| (outbox.pending)(database))?;
        self.check_has_events(&spool, version, pending)?;
        Ok((spool, version))
    }

    /// Fails unless the pages in `spool` bring the oldest and the newest of the `pending` events into
    /// a new database.
    fn check_has_events(
        &self,
        spool: &Spool,
        version: u32,
        pending: Numbers,
    ) -> Result<(), Failure> {
        let Some(pending) = pending else {
            return Ok(());
        };
        let mut missing = BTreeSet::from([*pending.start(), *pending.end()]);
        let scratch = self.create_scratch()?;
        let state = self.open_state(&scratch.0)?;
        let database = database::of(&state)?;
        for number in 0..spool.image(Span::Range(KeyRange::all()), version).chunks {
            self.lock.share()?; // a shutdown must not wait for the remaining pages
            // The database holds one page at a time, so it needs little space.
            apply(
                &*database,
                version,
                LogTime::ZERO,
                D::delete_range(KeyRange::all()),
            )?;
            apply(
                &*database,
                version,
                LogTime::ZERO,
                decode_page::<D>(spool.chunk(number)?)?,
            )?;
            if let Some(events) = numbers_of(&state)? {
                missing.retain(|end| end != events.start() && end != events.end());
            }
            if missing.is_empty() {
                break;
            }
        }
        missing.first().map_or(Ok(()), |sequence| Err(Failure(format!(
            "no page has event {sequence} of the outbox; unless a split is moving it, let `copy_range` return the pending events of its keys, with their numbers"
        ))))
    }

    /// Renames the directory of `group`, if it exists. Data is not deleted: with wrong log files,
    /// it may be the only copy.
    fn set_aside(&self, group: GroupId) -> io::Result<()> {
        let path = self.disk.path_of(group);
        if !path.try_exists()? {
            return Ok(());
        }
        // A database is created before its log. So a start that fails or is interrupted leaves an
        // empty database.
        if self
            .open_state(&path)
            .is_ok_and(|state| database::is_unused(&state))
        {
            return remove_directory(&path);
        }
        let mut names = (1..=u32::MAX)
            .map(|number| self.disk.root.join(format!("orphan-{}-{number}", group.0)));
        let orphan = names
            .find(|name| !name.exists())
            .ok_or(io::ErrorKind::AlreadyExists)?;
        quorate_durable::rename(&path, &orphan)?;
        tracing::warn!(
            "group {group} has a database but no log, so the database is moved to {}; delete it once the partition is healthy",
            orphan.display()
        );
        Ok(())
    }

    fn known_groups(&self) -> MutexGuard<'_, BTreeSet<GroupId>> {
        lock(&self.groups)
    }
}

impl<D: DiskPartition> Disk<OnDisk<D>> for Directories<D> {
    fn host_disk(&self) -> &HostDisk {
        &self.disk
    }

    fn lock(&self) -> &DirectoryLock {
        &self.lock
    }

    fn open(&self, group: GroupId, has_log: bool) -> Result<OnDisk<D>, Failure> {
        if !has_log {
            self.set_aside(group)?;
        }
        self.known_groups().insert(group);
        self.open_state(&self.disk.path_of(group))
    }

    fn program_version(&self) -> Result<u32, Failure> {
        let scratch = self.create_scratch()?;
        let state = self.open_state(&scratch.0)?;
        Ok(D::machine_version(&state))
    }

    fn groups(&self) -> Vec<GroupId> {
        self.known_groups().iter().copied().collect()
    }

    fn remove(&self, group: GroupId) -> Result<(), Failure> {
        let path = self.disk.path_of(group);
        remove_directory(&path)
            .map_err(|error| Failure(format!("cannot remove {}: {error}", path.display())))?;
        self.known_groups().remove(&group);
        Ok(())
    }

    fn delete(&self, range: KeyRange) -> D::Command {
        D::delete_range(range)
    }

    fn page(
        &self,
        state: &OnDisk<D>,
        range: &KeyRange,
        bytes_max: usize,
    ) -> Result<Option<EncodedPage>, PageError> {
        page_of(&**state, range, bytes_max)
    }

    fn export_with(
        &self,
        state: &OnDisk<D>,
        version: u32,
        records: Records,
    ) -> Result<ExportFn, Failure> {
        state.export_with(version, records)
    }

    fn spool(
        &self,
        state: &Path,
        export: ExportFn,
        version: u32,
        range: KeyRange,
        bytes_max: usize,
    ) -> Result<(Spool, u32), Failure> {
        let _share = self.lock.share()?;
        // Claim the space of the pages first, so that no export is made in vain.
        let claim = self.disk.claim_copy_of(state)?;
        let scratch = self.create_scratch()?;
        let directory = scratch.0.join("copy");
        create_private(&directory)?;
        export(&directory)?;
        let copy = (self.open)(&directory).map_err(failure)?;
        self.spool_pages(&copy, version, range, bytes_max, claim)
    }

    fn spool_snapshot(
        &self,
        version: u32,
        from: &mut dyn Read,
        bytes_max: usize,
    ) -> Result<(Spool, u32), Failure> {
        let _share = self.lock.share()?;
        let scratch = self.create_scratch()?;
        let database = database::of(&self.open_state(&scratch.0)?)?;
        database.replace(Index::ZERO, version, from, Records::new())?;
        let claim = self.disk.claim_copy_of(&scratch.0)?;
        self.spool_pages(&database.view(), version, KeyRange::all(), bytes_max, claim)
    }

    fn temporary_file(&self) -> io::Result<File> {
        // The open file outlives its name, so that nothing is left behind.
        File::create_new(self.create_scratch()?.0.join("file"))
    }

    fn migrate(&self, migration: Migration, bytes_max: usize) -> Result<Vec<EncodedPage>, Failure> {
        let _share = self.lock.share()?;
        let scratch = self.create_scratch()?;
        let state = self.open_state(&scratch.0)?;
        let version = D::machine_version(&state);
        if version < migration.to {
            return Err(Failure(format!(
                "a host runs version {version}; upgrade all hosts"
            )));
        }
        let database = database::of(&state)?;
        let page = decode_page::<D>(migration.page)?;
        apply(&*database, migration.from, LogTime(migration.time_ms), page)?;
        database.commit(migration.to, &mut |_| Ok(Records::new()))?;
        pages_of(&*state, migration.range, bytes_max).collect()
    }
}

fn decode_page<D: DiskPartition>(page: Bytes) -> Result<D::Command, Failure> {
    D::Command::decode(page).map_err(|error| Failure(format!("the page does not decode: {error}")))
}

/// Commits `command` in a temporary database.
fn apply<D: DiskPartition>(
    database: &dyn Database<OnDisk<D>>,
    version: u32,
    time: LogTime,
    command: D::Command,
) -> Result<(), Failure> {
    let at = ApplyContext {
        index: Index::ZERO,
        offset: 0,
        time,
    };
    let mut command = Some(command);
    database.commit(version, &mut |execute| {
        command
            .take()
            .map(|command| execute(at, command))
            .transpose()?;
        Ok(Records::new())
    })
}

/// Returns all pages of `range`, up to the first error.
fn pages_of<D: DiskPartition>(
    database: &D,
    range: KeyRange,
    bytes_max: usize,
) -> impl Iterator<Item = Result<EncodedPage, Failure>> {
    let mut rest = Some(range);
    iter::from_fn(move || {
        let range = rest.take()?;
        let page = page_of(database, &range, bytes_max).transpose()?;
        if let Ok(EncodedPage {
            next: Some(next), ..
        }) = &page
        {
            rest = Some(KeyRange {
                start: next.clone(),
                end: range.end,
            });
        }
        Some(page.map_err(Failure::from))
    })
}

/// Calls `copy_range`, and checks that the page makes progress within `range`.
fn page_of<D: DiskPartition>(
    database: &D,
    range: &KeyRange,
    bytes_max: usize,
) -> Result<Option<EncodedPage>, PageError> {
    let Some(Page { command, next }) = database.copy_range(range, bytes_max).map_err(failure)?
    else {
        return Ok(None);
    };
    if let Some(next) = next.as_ref().filter(|next| range.cut(next).is_none()) {
        return Err(Failure(format!(
            "`copy_range` returned the next key {next} for {range}; it must be in that range, after the keys of the page"
        ))
        .into());
    }
    let unencodable = |error| {
        let cause = format!(
            "the page from key {} on cannot be encoded: {error}",
            range.start
        );
        PageError::Unencodable(Failure(cause))
    };
    let bytes = encode_with_header(&[], &command).map_err(unencodable)?;
    Ok(Some(EncodedPage {
        command: bytes,
        version: D::version_needed(&command),
        next,
    }))
}

/// A temporary directory, which is removed when this value is dropped.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = remove_directory(&self.0) {
            tracing::warn!(
                "cannot remove {}, which the next start removes: {error}",
                self.0.display()
            );
        }
    }
}

/// Creates a temporary directory and its parents, without a sync. Only the owner of the process can
/// read them.
fn create_private(path: &Path) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(path)
}

fn remove_directory(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn failure(error: DiskError) -> Failure {
    Failure::with_sources(&*error)
}
