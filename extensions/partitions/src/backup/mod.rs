//! Backups of all partitions in one stream, which can be restored onto an empty cluster of any
//! size.
//!
//! [`Partitions::backup`](crate::Partitions::backup) takes a backup, [`Summary::verify`] checks a
//! backup, and [`Partitions::restore`](crate::Partitions::restore) restores a backup.
//! [`PartitionsAdmin`](crate::PartitionsAdmin) does the same from another process. A table of
//! `quorate-transactions` has its own methods, and uses the same format. A restore also accepts the
//! backup of a single group, which becomes the first range.

mod adoption;
mod batch_size;
mod export_reader;
pub(crate) mod format;
mod image_restore;
pub(crate) mod images;
pub(crate) mod restore;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::{fmt, io};

use quorate_consensus_api::internal::{Explain, Explanation};
use quorate_consensus_api::{Index, LogTime};
use quorate_node::internal::{GROUP_BACKUP_MAGIC, Utc, byte_size};
use quorate_node::{BackupError, BackupInfo};
use quorate_text::printable;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt};

pub use self::restore::Restored;
use crate::backup::format::Reader;
use crate::image::ImageFormat;
use crate::key::KeyRange;
use crate::span::Span;

/// The description of a complete backup. Its `Display` output is meant for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Summary {
    /// The name of the source cluster.
    pub cluster: String,
    /// The compiler's name for the state machine's type. Use it only in messages, because the type
    /// may be renamed.
    pub service: String,
    /// The wall-clock time at the start of the backup.
    pub taken_at: LogTime,
    /// The bits of the hybrid timestamp at which a table's backup is consistent. `None` for plain
    /// partitions.
    pub timestamp: Option<u64>,
    /// The partitions, sorted by range or slot. They cover every key exactly once.
    pub spans: Vec<Span>,
    /// The number of a table's keys. `None` for plain partitions.
    pub keys: Option<u64>,
    /// The size of a table's keys and values, or of the partitions' states, in bytes.
    pub data_bytes: u64,
    /// The CRC32C of the whole backup. Copies of a backup have the same checksum.
    pub checksum: u32,
    /// The newest format of the images. `None` for a table.
    pub(crate) format: Option<ImageFormat>,
    /// The last entry in the backup of a single group. `None` for a backup of partitions.
    pub(crate) group_index: Option<Index>,
    /// The record numbers of the images that lack chunks, because their export failed and was
    /// repeated.
    pub(crate) superseded: BTreeSet<u64>,
}

impl Summary {
    /// Reads a whole backup, and verifies its checksums and that its partitions cover every key.
    /// Holds one record in memory at a time. The backup of a single group counts as one range.
    ///
    /// # Errors
    /// [`Error::File`] with the kind and the position of the fault.
    pub async fn verify(mut backup: impl AsyncRead + Unpin) -> Result<Self, Error> {
        let mut magic = Vec::new();
        let mut start = (&mut backup).take(GROUP_BACKUP_MAGIC.len() as u64);
        let read = start.read_to_end(&mut magic).await;
        read.map_err(|error| BackupError::Io {
            bytes: magic.len() as u64,
            source: Arc::new(error),
        })?;
        let backup = (&magic[..]).chain(backup);
        if magic == GROUP_BACKUP_MAGIC {
            return Ok(Self::of_group(BackupInfo::read(backup).await?));
        }
        let mut reader = Reader::open(backup).await?;
        while reader.next().await?.is_some() {}
        Ok(reader.end().await?)
    }

    fn of_group(info: BackupInfo) -> Self {
        Self {
            cluster: info.cluster.to_string(),
            service: info.service,
            taken_at: info.taken_at,
            timestamp: None,
            spans: vec![Span::Range(KeyRange::all())],
            keys: None,
            data_bytes: info.state_bytes,
            checksum: info.checksum,
            // The hosts convert the state to their own storage.
            format: Some(ImageFormat {
                version: info.version.machine,
                is_on_disk: false,
            }),
            group_index: Some(info.index),
            superseded: BTreeSet::new(),
        }
    }

    /// Returns true for the backup of a single group.
    pub const fn is_single_group(&self) -> bool {
        self.group_index.is_some()
    }

    /// Returns true for the backup of a table of `quorate-transactions`.
    pub const fn is_table(&self) -> bool {
        self.timestamp.is_some()
    }

    /// Returns the [version](quorate_consensus_api::StateMachine::machine_version) of the state
    /// machine that a restore needs at least. `None` for a table.
    pub fn version(&self) -> Option<u32> {
        self.format.map(|format| format.version)
    }

    /// Returns the identity of the backup, which the partitions store during and after its restore.
    pub fn id(&self) -> u64 {
        self.taken_at.0 << 32 | u64::from(self.checksum)
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            cluster,
            service,
            checksum,
            ..
        } = self;
        let cluster = printable(cluster);
        let service = printable(service);
        writeln!(
            f,
            "backup of cluster {cluster}, taken at {}",
            Utc(self.taken_at)
        )?;
        match self.keys {
            Some(keys) => writeln!(f, "a table, consistent at one timestamp; keys: {keys}")?,
            None if self.is_single_group() => writeln!(
                f,
                "a single group of {service}, version {}, which is restored as one range",
                self.version().unwrap_or(0)
            )?,
            None => writeln!(
                f,
                "partitions of {service}, version {}, each consistent separately",
                self.version().unwrap_or(0)
            )?,
        }
        let partitions = self.spans.len();
        let data = byte_size(self.data_bytes);
        write!(
            f,
            "partitions: {partitions}; data: {data}; checksum: {checksum:08x}"
        )
    }
}

/// The reason why a backup or a restore has failed.
#[derive(Clone, Error)]
#[error("{}", self.explain())]
#[non_exhaustive]
pub enum Error {
    /// The backup is damaged, truncated or unreadable. **The cluster is unchanged.**
    #[error(transparent)]
    File(#[from] BackupError),
    /// The output has failed. It holds an incomplete backup, which a restore refuses.
    Write(Arc<io::Error>),
    /// The cluster has refused the call, or is unavailable. **No data has changed.**
    Failed {
        /// The cause and the remedy.
        reason: String,
    },
    /// A restore has begun, and is incomplete. **Partitions may serve nothing until the restore is
    /// repeated or aborted.**
    Incomplete {
        /// The cause.
        reason: String,
    },
    /// An earlier call has restored this backup, and all partitions serve. **Nothing was loaded,
    /// and clients may have changed the data since.**
    AlreadyRestored,
}

impl Explain for Error {
    fn explain(&self) -> Explanation {
        match self {
            Self::File(error) => error.explain(),
            Self::Write(error) => {
                Explanation::new(format!("the backup cannot be written: {error}"))
            }
            Self::Failed { reason } => Explanation::new(reason),
            Self::Incomplete { reason } => Explanation::new(format!(
                "the restore is incomplete: {reason}. Partitions serve nothing until the restore is repeated \
                 or aborted"
            )),
            Self::AlreadyRestored => Explanation::new("this backup was restored earlier")
                .with_outcome("nothing was loaded, and the writes since then are kept")
                .with_remedy("to return to the state of the backup, restore it onto a new cluster"),
        }
    }
}

impl Error {
    /// Returns true if the call may have changed the cluster.
    pub const fn may_have_happened(&self) -> bool {
        matches!(self, Self::Incomplete { .. })
    }

    /// Creates an [`Error::Failed`].
    pub fn failed(reason: impl fmt::Display) -> Self {
        Self::Failed {
            reason: reason.to_string(),
        }
    }

    pub(crate) fn write(error: io::Error) -> Self {
        Self::Write(Arc::new(error))
    }

    /// Creates an [`Error::Incomplete`].
    pub(crate) fn incomplete(cause: impl fmt::Display) -> Self {
        Self::Incomplete {
            reason: cause.to_string(),
        }
    }

    /// Creates the [`Error::Incomplete`] for a step of a restore that has failed with `error`. Only
    /// the cause is kept, because the outcome and the remedy are those of the single step.
    pub fn after_failed_step(error: impl Explain) -> Self {
        Self::incomplete(error.explain().cause)
    }

    /// Converts an error that has occurred while partitions are stopped.
    fn into_incomplete(self) -> Self {
        match self {
            Self::Incomplete { .. } => self,
            _ => Self::incomplete(self),
        }
    }
}

impl From<crate::Error> for Error {
    fn from(error: crate::Error) -> Self {
        Self::failed(error)
    }
}

/// Same as `Display`, because a `main` that returns an error prints it with `Debug`.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
