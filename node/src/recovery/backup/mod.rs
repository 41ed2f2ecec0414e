//! Backups: a file with the state at a committed index, from which a new cluster can be
//! bootstrapped.
//!
//! [`format`](mod@format) has the encoding, which `storage-file/FORMAT.md` specifies.
//! [`Node::backup`](crate::Node::backup) writes a backup, and
//! [`restore_backup`](crate::restore_backup) restores it.

pub(crate) mod format;
pub(crate) mod signature;
pub(crate) mod take;
#[cfg(test)]
mod tests;
pub(crate) mod write_backup;

use std::sync::Arc;
use std::{fmt, io};

use jiff::Timestamp;
use quorate_consensus_api::internal::{Explain, Explanation};
use quorate_consensus_api::{
    ClusterName, GroupId, Index, LogTime, Membership, NodeId, StartError, StorageError,
};
use quorate_replica::ClusterVersion;
use quorate_text::printable;
use thiserror::Error;
use tokio::io::AsyncRead;

use crate::recovery::backup::format::BackupReader;

/// The description of a backup. Its `Display` output is meant for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BackupInfo {
    /// The name of the source cluster.
    pub cluster: ClusterName,
    /// The group of the source on its host, which is 0 for a single node. `None` in the backups of
    /// releases before 0.1.4, and in those of [`write_backup`](crate::write_backup).
    pub group: Option<GroupId>,
    /// Whether [`Node::backup_local`](crate::Node::backup_local) has taken the backup, so that it
    /// may lack acknowledged writes.
    pub is_local: bool,
    /// The engine of the source cluster. A backup can be restored on any engine.
    pub engine: String,
    /// The compiler's name for the state machine's type. Use it only in messages, because the type
    /// may be renamed.
    pub service: String,
    /// The index of the last entry that the state includes.
    pub index: Index,
    /// The log time of the state, which is the time at which its last entry was proposed.
    pub log_time: LogTime,
    /// The time at which the backup began, by the wall clock of the member that took it.
    pub taken_at: LogTime,
    /// The membership as of `index`.
    pub membership: Membership,
    /// The agreed cluster version. A program that restores the backup must run this version or a
    /// later version.
    pub version: ClusterVersion,
    /// The length in bytes of the state, including the client sessions.
    pub state_bytes: u64,
    /// The CRC32C of the whole backup. Copies of a backup have the same checksum.
    pub checksum: u32,
}

impl BackupInfo {
    /// Reads a whole backup, verifies its checksums, and returns its description. Holds 1 MiB in
    /// memory at a time.
    ///
    /// This does not prove that the state machine can restore the state.
    /// [`restore_backup`](crate::restore_backup) checks that.
    ///
    /// ```no_run
    /// # use quorate_node::{BackupError, BackupInfo};
    /// # async fn describe(file: impl tokio::io::AsyncRead + Unpin) -> Result<(), BackupError> {
    /// println!("{}", BackupInfo::read(file).await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`BackupError`] with the kind and the position of the fault.
    pub async fn read(backup: impl AsyncRead + Unpin) -> Result<Self, BackupError> {
        Self::read_with(backup, |_| ()).await
    }

    /// Reads a backup like [`read`](Self::read), and calls `described` before it reads the state.
    /// The description then has the length of the state, but its checksum is still 0.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    pub async fn read_with(
        backup: impl AsyncRead + Unpin,
        described: impl FnOnce(&Self),
    ) -> Result<Self, BackupError> {
        let mut backup = BackupReader::open(backup).await?;
        described(&backup.info);
        while backup.chunk().await?.is_some() {}
        Ok(backup.info)
    }
}

impl fmt::Display for BackupInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            cluster,
            engine,
            service,
            index,
            state_bytes,
            checksum,
            ..
        } = self;
        let voters = self
            .membership
            .voters()
            .iter()
            .map(NodeId::to_string)
            .collect::<Vec<_>>()
            .join(", ");
        let cluster = printable(cluster.as_str());
        let engine = printable(engine);
        let service = printable(service);
        f.write_str("backup of ")?;
        if let Some(group) = self.group.filter(|group| *group != GroupId::ZERO) {
            write!(f, "group {group} of ")?;
        }
        let taken_at = Utc(self.taken_at);
        write!(
            f,
            "cluster {cluster} (engine {engine}), taken at {taken_at}"
        )?;
        if self.is_local {
            f.write_str(" without a majority")?;
        }
        writeln!(f)?;
        write!(f, "holds every entry up to {index}")?;
        match self.log_time {
            LogTime::ZERO => writeln!(f, "; nothing was proposed yet")?,
            time => writeln!(f, ", the last proposed at {}", Utc(time))?,
        }
        writeln!(
            f,
            "voters: {voters}; state machine: {service}, version {}",
            self.version.machine
        )?;
        write!(f, "state: {state_bytes} bytes; checksum: {checksum:08x}")
    }
}

/// Formats a time as RFC 3339 in UTC: in whole seconds, unless the format has a precision.
#[derive(Debug)]
pub struct Utc(pub LogTime);

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LogTime(millis) = self.0;
        let digits = f.precision().unwrap_or(0);
        match Timestamp::from_millisecond(i64::try_from(millis).unwrap_or(i64::MAX)) {
            Ok(time) => write!(f, "{time:.digits$}"),
            Err(_) => write!(f, "{millis} ms after 1970"),
        }
    }
}

/// The reason why a backup cannot be read or restored.
#[derive(Clone, Error)]
#[error("{}", self.explain())]
#[non_exhaustive]
pub enum BackupError {
    /// The file is not a backup, or its first bytes are damaged.
    NotABackup,
    /// The backup has a newer format.
    Version {
        /// The backup's format version.
        found: u32,
        /// The highest supported format version.
        supported: u32,
    },
    /// The backup is truncated.
    CutOff {
        /// The number of bytes that are present.
        bytes: u64,
    },
    /// The backup is corrupt, or mixes parts of different backups.
    Damaged {
        /// The offset of the first byte that may be affected.
        from: u64,
        /// The offset after the last byte that may be affected.
        to: u64,
    },
    /// Extra bytes follow the backup.
    Surplus {
        /// The length of the backup in bytes.
        end: u64,
    },
    /// The backup belongs to another cluster, or to a service with other commands.
    Foreign {
        /// The thing that differs: `cluster` or `service`.
        what: &'static str,
        /// The name in the backup.
        found: String,
        /// The expected name.
        expected: String,
        /// The remedy.
        remedy: &'static str,
    },
    /// The state machine cannot restore the state.
    State {
        /// The type of the state machine that wrote the backup.
        found: String,
        /// The type of the state machine that tried to restore it.
        expected: String,
        /// The cause.
        cause: String,
    },
    /// Reading the backup failed.
    Io {
        /// The number of bytes that were read.
        bytes: u64,
        /// The error.
        source: Arc<io::Error>,
    },
    /// The new cluster's name or members are invalid, or its log cannot be written.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The file is a backup of partitions, and not of a single group.
    OfPartitions,
    /// The file is a backup of a single group, and not of partitions.
    OfGroup,
    /// The program has changed the type of its commands since it took the backup.
    ChangedCommands {
        /// The name of the Rust type.
        type_name: &'static str,
        /// The change, with the name of the field or the variant.
        edit: String,
    },
    /// The file is a snapshot of etcd or of `quorate-etcd`.
    OfEtcd,
}

impl Explain for BackupError {
    fn explain(&self) -> Explanation {
        match self {
            Self::NotABackup => Explanation::new("this is not a backup, or its header is damaged")
                .with_remedy("if the file is compressed, decompress it first"),
            Self::Version { found, supported } => Explanation::new(format!(
                "the backup has format version {found}, and this program reads up to {supported}"
            ))
            .with_remedy("use a newer one"),
            Self::CutOff { bytes } => {
                Explanation::new(format!("the backup is cut off after {bytes} bytes"))
                    .with_remedy("use a complete copy")
            }
            Self::Damaged { from, to } => Explanation::new(format!(
                "the backup is damaged between byte {from} and byte {to}"
            ))
            .with_remedy("use another copy"),
            Self::Surplus { end } => Explanation::new(format!(
                "the backup ends at byte {end}, and something else follows"
            ))
            .with_remedy("use another copy"),
            Self::Foreign {
                what,
                found,
                expected,
                remedy,
            } if found == expected => Explanation::new(format!(
                "the backup is of an incompatible version of {what} {found}"
            ))
            .with_remedy(remedy),
            Self::Foreign {
                what,
                found,
                expected,
                remedy,
            } => Explanation::new(format!(
                "the backup is of {what} {found}, not of {expected}"
            ))
            .with_remedy(remedy),
            Self::State {
                found,
                expected,
                cause,
            } => Explanation::new(format!(
                "{expected} cannot begin with the state that {found} had: {cause}"
            )),
            Self::Io { bytes, source } => Explanation::new(format!(
                "the backup cannot be read after {bytes} bytes: {source}"
            )),
            Self::Start(error) => error.explain(),
            Self::OfPartitions => Explanation::new("this is a backup of partitions").with_remedy(
                "use `quorate partitions restore`, or `quorate partitions backup --check`",
            ),
            Self::OfGroup => Explanation::new("this is a backup of a single group")
                .with_remedy("use `quorate restore`, or `quorate backup --check`"),
            Self::ChangedCommands { type_name, edit } => Explanation::new(format!(
                "this program has changed `{type_name}`, the type of its commands: {edit}"
            ))
            .with_remedy("undo that edit, or use the program that wrote the backup"),
            Self::OfEtcd => Explanation::new("this is a snapshot of etcd or quorate-etcd")
                .with_remedy("use `quorate-etcd snapshot restore`, or `etcdctl snapshot status`"),
        }
    }
}

impl From<StorageError> for BackupError {
    fn from(error: StorageError) -> Self {
        Self::Start(error.into())
    }
}

/// A `main` that returns an error prints it with `Debug`.
impl fmt::Debug for BackupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
