//! [`DiskSnapshots`]: the snapshots of a state on disk, as transfers and backups see them.
//!
//! The log's own snapshot storage holds only a checkpoint. A snapshot for a peer or a backup is
//! exported from the database on demand, and is deleted after its last reader. The files of a
//! received snapshot are written next to the database, and a checkpoint then refers to them.
//!
//! No copy may use the disk's reserve. An export is also abandoned while it is read, once other
//! data has taken the space beside that reserve.

use std::io::{self, Write};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_consensus_api::internal::database::ExportFn;
use quorate_consensus_api::{
    IncomingSnapshot, SNAPSHOT_CHUNK_BYTES_MAX, SnapshotMark, SnapshotReader, SnapshotStorage,
    SnapshotWriter, StorageError,
};
use quorate_durable::internal::{Claim, Purpose, check_reserve};
use quorate_mutation::mutated;
use quorate_replica::internal::SnapshotHeader;

use crate::disk::archive::{ARCHIVE_MAGIC, Archive, CHECKPOINT_MAGIC, MAGIC_BYTES, Unpacker};
use crate::disk::directory::{self, OwnedDirectory};
use crate::pool::Pool;

/// Maximum size in bytes of the header and the sessions that precede the files. The skipped
/// commands in the header take up to 512 MiB.
const PREFIX_BYTES_MAX: usize = 768 << 20;

/// A consistent view of the database, with the mark, the header and the sessions of its snapshot.
pub(crate) struct View {
    pub(crate) mark: SnapshotMark,
    /// The encoded header and sessions, which precede the files.
    pub(crate) prefix: Vec<u8>,
    /// Writes the files of this view into a directory.
    pub(crate) export: ExportFn,
}

/// Takes a view on the thread of the state machine.
pub(crate) type TakeView = Box<dyn Fn() -> BoxFuture<'static, Result<View, String>> + Send + Sync>;

/// The threads that copy a state on disk. An export may take minutes, so a host runs exports and
/// chunks on different pools.
pub(crate) struct CopyPools {
    /// Copies whole databases.
    pub(crate) exports: Arc<Pool>,
    /// Reads and writes the chunks of transfers, and deletes copies.
    pub(crate) chunks: Arc<Pool>,
}

/// The snapshot storage that transfers and backups of a state on disk use.
pub(crate) struct DiskSnapshots {
    context: Context,
    export_pool: Arc<Pool>,
    take_view: TakeView,
    /// The export that is being read, if any. Concurrent transfers share it.
    export: futures::lock::Mutex<Weak<OnPool<Exported>>>,
}

/// The places that a transfer writes to, and the threads that it writes on.
#[derive(Clone)]
struct Context {
    /// The log's own snapshot storage.
    checkpoints: Arc<dyn SnapshotStorage>,
    /// The directory in which exported and received copies are created.
    root: Arc<Path>,
    pool: Arc<Pool>,
}

/// Runs file I/O in `root` on `pool`.
async fn run<T: Send + 'static>(
    pool: &Arc<Pool>,
    root: &Path,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, StorageError> {
    let done = pool
        .call(work)
        .await
        .unwrap_or_else(|panic| Err(io::Error::other(format!("it panicked: {panic}"))));
    done.map_err(StorageError::io("cannot copy the database in", root))
}

impl DiskSnapshots {
    pub(crate) fn new(
        checkpoints: Arc<dyn SnapshotStorage>,
        root: &Path,
        pools: CopyPools,
        take_view: TakeView,
    ) -> Self {
        Self {
            context: Context {
                checkpoints,
                root: root.into(),
                pool: pools.chunks,
            },
            export_pool: pools.exports,
            take_view,
            export: futures::lock::Mutex::default(),
        }
    }

    /// Copies the database.
    async fn export(&self) -> Result<OnPool<Exported>, StorageError> {
        let Context { root, pool, .. } = &self.context;
        let view = (self.take_view)().await;
        let owned_root = root.to_path_buf();
        let owned_pool = pool.clone();
        let copy = move || {
            let View {
                mark,
                prefix,
                export,
            } = view.map_err(io::Error::other)?;
            let directory = OwnedDirectory::temporary(&owned_root)?;
            export(directory.path()).map_err(io::Error::other)?;
            let archive = Archive::of(directory.path(), prefix)?;
            tracing::info!(
                index = mark.index.0,
                bytes = archive.len(),
                "exported the database for a transfer or a backup"
            );
            Ok(OnPool::new(
                Exported {
                    mark,
                    archive,
                    directory,
                },
                owned_pool,
            ))
        };
        run(&self.export_pool, root, copy).await
    }
}

#[async_trait]
impl SnapshotStorage for DiskSnapshots {
    async fn begin(&self, mark: &SnapshotMark) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        let context = self.context.clone();
        let mark = mark.clone();
        Ok(Box::new(Receiver {
            context,
            mark,
            len: 0,
            prefix: Vec::new(),
            body: None,
        }))
    }

    async fn receive(
        &self,
        incoming: &IncomingSnapshot,
    ) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        // Refuse before any chunk is acknowledged, so that the sender backs off. The files claim
        // their space when their manifest arrives.
        let Context { root, pool, .. } = &self.context;
        let owned_root = root.clone();
        let len = incoming.len;
        let check = move || Claim::new(&owned_root, len, Purpose::Copy).map(drop);
        run(pool, root, check).await?;
        self.begin(&incoming.mark).await
    }

    async fn latest(&self) -> Result<Option<Box<dyn SnapshotReader>>, StorageError> {
        let mut shared = self.export.lock().await;
        // The log may lack the entries between an older export and the checkpoint.
        let checkpoint = self
            .context
            .checkpoints
            .latest()
            .await?
            .map(|checkpoint| checkpoint.mark().index);
        let export = match shared
            .upgrade()
            .filter(|export| Some(export.mark.index) >= checkpoint)
        {
            Some(export) => export,
            None => Arc::new(self.export().await?),
        };
        *shared = Arc::downgrade(&export);
        Ok(Some(Box::new(ExportReader(export))))
    }
}

/// A copy of the database in a temporary directory.
struct Exported {
    mark: SnapshotMark,
    /// The prefix and the files in `directory`, as one sequence of bytes.
    archive: Archive,
    directory: OwnedDirectory,
}

/// Reads an export, and keeps its files until it is dropped.
struct ExportReader(Arc<OnPool<Exported>>);

#[async_trait]
impl SnapshotReader for ExportReader {
    fn mark(&self) -> &SnapshotMark {
        &self.0.mark
    }

    fn len(&self) -> u64 {
        self.0.archive.len()
    }

    async fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError> {
        let export = self.0.clone();
        run(&self.0.pool, self.0.directory.path(), move || {
            if !mutated("node/copy-ignores-reserve") {
                check_reserve(export.directory.path())?;
            }
            export.archive.read_at(offset, bytes_max)
        })
        .await
    }
}

/// Receives a snapshot.
struct Receiver {
    context: Context,
    mark: SnapshotMark,
    /// Number of bytes received so far.
    len: u64,
    /// The header and the sessions. Until `body` is set, all bytes so far.
    prefix: Vec<u8>,
    body: Option<Body>,
}

/// The destination of a snapshot's data.
enum Body {
    /// The files of another member's database, which are unpacked into a directory.
    Files(OnPool<Unpacker>),
    /// The snapshot of a member that still runs the service's earlier `StateMachine`. It is stored
    /// as it is, and imported.
    Plain(Box<dyn SnapshotWriter>),
}

impl Receiver {
    /// Chooses the destination by the magic that follows the sessions, which identifies the format.
    /// Returns `None` while more bytes are needed.
    async fn begin_body(&mut self) -> Result<Option<Body>, StorageError> {
        let len = SnapshotHeader::len_with_sessions(&self.prefix)
            .and_then(|len| usize::try_from(len).ok());
        let magic = len.and_then(|len| self.prefix.get(len..)?.get(..MAGIC_BYTES));
        match len.zip(magic) {
            None if self.prefix.len() < PREFIX_BYTES_MAX => Ok(None),
            Some((len, magic)) if magic == ARCHIVE_MAGIC => {
                let files = Bytes::from(self.prefix.split_off(len)).slice(MAGIC_BYTES..);
                let Context { root, pool, .. } = self.context.clone();
                let create = move || Ok(OnPool::new(Unpacker::new(&root)?, pool));
                let unpacker = run(&self.context.pool, &self.context.root, create).await?;
                Ok(Some(Body::Files(self.unpack(unpacker, files).await?)))
            }
            _ => Ok(Some(Body::Plain(self.store_prefix().await?))),
        }
    }

    /// Writes `chunk` to the received files, on the pool.
    async fn unpack(
        &mut self,
        mut unpacker: OnPool<Unpacker>,
        chunk: Bytes,
    ) -> Result<OnPool<Unpacker>, StorageError> {
        let write = move || {
            if let Some(files) = &mut unpacker.value {
                files.write_all(&chunk)?;
            }
            Ok(unpacker)
        };
        run(&self.context.pool, &self.context.root, write).await
    }

    /// Begins a snapshot in the log's own storage, with the bytes in `prefix`.
    async fn store_prefix(&mut self) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        let mut writer = self.context.checkpoints.begin(&self.mark).await?;
        for chunk in std::mem::take(&mut self.prefix).chunks(SNAPSHOT_CHUNK_BYTES_MAX) {
            writer.append(Bytes::copy_from_slice(chunk)).await?;
        }
        Ok(writer)
    }
}

#[async_trait]
impl SnapshotWriter for Receiver {
    fn len(&self) -> u64 {
        self.len
    }

    async fn append(&mut self, chunk: Bytes) -> Result<(), StorageError> {
        self.len += chunk.len() as u64;
        self.body = match self.body.take() {
            Some(Body::Files(unpacker)) => Some(Body::Files(self.unpack(unpacker, chunk).await?)),
            Some(Body::Plain(mut writer)) => {
                writer.append(chunk).await?;
                Some(Body::Plain(writer))
            }
            None => {
                self.prefix.extend_from_slice(&chunk);
                self.begin_body().await?
            }
        };
        Ok(())
    }

    async fn finish(mut self: Box<Self>) -> Result<(), StorageError> {
        match self.body.take() {
            Some(Body::Plain(writer)) => return writer.finish().await,
            Some(Body::Files(mut unpacker)) => {
                // The files must be durable under their final name before the checkpoint refers to
                // them.
                let path = directory::received(&self.context.root, self.mark.index);
                let keep = move || {
                    unpacker
                        .value
                        .take()
                        .map_or(Ok(()), |unpacker| keep_received(unpacker, path))
                };
                run(&self.context.pool, &self.context.root, keep).await?;
                self.prefix.extend_from_slice(CHECKPOINT_MAGIC);
            }
            None => {}
        }
        self.store_prefix().await?.finish().await
    }
}

/// Gives a complete copy the name `path`, unless another member has sent the same state.
fn keep_received(unpacker: Unpacker, path: PathBuf) -> io::Result<()> {
    let files = unpacker.finish()?;
    if path.try_exists()? {
        quorate_durable::sync_name(&path)?;
    } else {
        quorate_durable::rename(files.path(), &path)?;
    }
    Ok(())
}

/// A value that is dropped on a pool, because deleting large files would block the runtime.
struct OnPool<T: Send + 'static> {
    /// `None` once the value is taken.
    value: Option<T>,
    pool: Arc<Pool>,
}

impl<T: Send + 'static> OnPool<T> {
    const fn new(value: T, pool: Arc<Pool>) -> Self {
        Self {
            value: Some(value),
            pool,
        }
    }
}

impl Deref for OnPool<Exported> {
    type Target = Exported;

    fn deref(&self) -> &Exported {
        self.value
            .as_ref()
            .expect("an export is taken only in `drop`")
    }
}

impl<T: Send + 'static> Drop for OnPool<T> {
    fn drop(&mut self) {
        if let Some(value) = self.value.take() {
            self.pool.run(move || drop(value));
        }
    }
}
