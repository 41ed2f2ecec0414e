//! Backups: the state of one committed entry in a file of its own, from which a new cluster begins.
//!
//! [`format`] has the bytes; `docs/log-format.md` describes them. [`Node::backup`](crate::Node::backup) writes a backup,
//! [`restore_backup`](crate::restore_backup) begins a cluster with it.

pub(crate) mod format;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io;
use std::sync::Arc;

use consensus_api::{ClusterName, Index, LogTime, Membership, NodeId, StartError, StorageError};
use thiserror::Error;
use tokio::io::AsyncRead;

use crate::backup::format::BackupReader;
use replica::ClusterVersion;

/// What a backup holds. Shown as text, it is for an operator.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct BackupInfo {
    /// The cluster that it was taken of.
    pub cluster: ClusterName,
    /// The engine of that cluster. Any engine can continue with the backup.
    pub engine: String,
    /// The type of the state machine, as the compiler names it. For messages only: the type may be renamed.
    pub service: String,
    /// The last entry whose effect it holds. Everything before is included.
    pub index: Index,
    /// The log time of the state: when its last entry was proposed.
    pub log_time: LogTime,
    /// When the backup was taken, by the clock of the member that took it.
    pub taken_at: LogTime,
    /// The members as of `index`.
    pub membership: Membership,
    /// What they had agreed on: a program that restores the backup runs this version or a later one.
    pub version: ClusterVersion,
    /// The length of the state with the sessions of clients, in bytes.
    pub state_bytes: u64,
    /// CRC32C over the whole backup. Copies of one backup have the same.
    pub checksum: u32,
}

impl BackupInfo {
    /// Reads a backup to its end, checks every byte of it, and describes it. Holds a MiB of it in memory at a time.
    ///
    /// It does not show that the state machine can read the state; [`restore_backup`](crate::restore_backup) does.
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
    /// [`BackupError`] says what is wrong with it, and where.
    pub async fn read(backup: impl AsyncRead + Unpin) -> Result<Self, BackupError> {
        Self::read_with(backup, |_| ()).await
    }

    /// Like [`read`](Self::read). Before it reads the state it tells `described` what the backup says of itself, such as its length; the
    /// checksum is still 0.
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
        let Self { cluster, engine, service, index, state_bytes, checksum, .. } = self;
        let voters = self.membership.voters().iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
        writeln!(f, "backup of cluster {cluster} (engine {engine}), taken at {}", Utc(self.taken_at))?;
        write!(f, "holds every entry up to {index}")?;
        match self.log_time {
            LogTime::ZERO => writeln!(f, "; nothing was proposed yet")?,
            time => writeln!(f, ", the last proposed at {}", Utc(time))?,
        }
        writeln!(f, "voters: {voters}; state machine: {service}, version {}", self.version.machine)?;
        write!(f, "state: {state_bytes} bytes; checksum: {checksum:08x}")
    }
}

/// A date and time as RFC 3339 writes it.
struct Utc(LogTime);

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.0 / 1000;
        let (days, second) = (seconds / 86400, seconds % 86400);
        // The Gregorian calendar repeats every 400 years of 146097 days. Years begin in March here, so that a leap day comes last.
        let since = days + 719_468;
        let (era, day) = (since / 146_097, since % 146_097);
        let year = (day - day / 1460 + day / 36524 - day / 146_096) / 365;
        let day = day - (365 * year + year / 4 - year / 100);
        let month = (5 * day + 2) / 153;
        let (day, month) = (day - (153 * month + 2) / 5 + 1, if month < 10 { month + 3 } else { month - 9 });
        let year = era * 400 + year + u64::from(month <= 2);
        let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
        write!(f, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
    }
}

/// A backup was refused, or the new cluster cannot begin with it.
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The file is something else, or its first bytes are damaged.
    #[error("this is no backup, or its first bytes are damaged: it does not begin as one")]
    NotABackup,
    /// A newer program wrote it.
    #[error(
        "the backup has format version {found}, and this program reads up to {supported}; use a newer one"
    )]
    Version {
        /// Its version.
        found: u32,
        /// The highest version understood.
        supported: u32,
    },
    /// Its end is missing.
    #[error("the backup is cut off after {bytes} bytes; use a complete copy")]
    CutOff {
        /// What there is of it.
        bytes: u64,
    },
    /// Its bytes were changed, or belong to different backups.
    #[error("the backup is damaged between byte {from} and byte {to}; use another copy")]
    Damaged {
        /// The first byte that may be affected.
        from: u64,
        /// The first byte behind those.
        to: u64,
    },
    /// Something follows it.
    #[error("the backup ends at byte {end}, and something else follows; use another copy")]
    Surplus {
        /// Its length.
        end: u64,
    },
    /// It was taken of another cluster, or of a service with other commands.
    #[error("the backup is of {what} {found}, not of {expected}; {remedy}")]
    Foreign {
        /// `cluster` or `service`.
        what: &'static str,
        /// What it was taken of.
        found: String,
        /// What it was to be of.
        expected: String,
        /// The remedy.
        remedy: &'static str,
    },
    /// The state machine cannot continue with the state.
    #[error("{expected} cannot begin with the state that {found} had: {cause}")]
    State {
        /// The type of the state machine that the backup was taken of.
        found: String,
        /// The type of the one that was to read it.
        expected: String,
        /// The cause.
        cause: String,
    },
    /// The source of the backup reported an error.
    #[error("the backup cannot be read after {bytes} bytes: {source}")]
    Io {
        /// What was read of it.
        bytes: u64,
        /// The error.
        source: Arc<io::Error>,
    },
    /// The new cluster cannot have these members or this name, or its log refused.
    #[error(transparent)]
    Start(#[from] StartError),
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
