//! [`OpenBackup`]: a backup that is read once, such as a pipe or an upload, as a history.

use std::fmt;
use std::io::{self, Read};
use std::sync::{Arc, Mutex};

use quorate_consensus_api::{Entry, Index};
use quorate_lock::lock;
use tokio::io::AsyncRead;
use tokio::sync::watch;

use crate::recovery::backup::format::BackupReader;
use crate::recovery::backup::signature::ServiceSignature;
use crate::recovery::backup::{BackupError, BackupInfo};
use crate::recovery::history::backup::{Source, StateReader};
use crate::recovery::history::{Base, History, HistoryError, HistoryInfo, Until};

/// A backup whose description has been read, and whose state has not. A program can select the
/// engine from the description, even if the backup is a stream. Pass the backup to
/// `quorate::offline::restore`.
pub struct OpenBackup {
    history: StreamHistory,
    /// Dropping it cancels the restore that reads the state.
    _owner: watch::Sender<()>,
}

impl OpenBackup {
    /// Reads the description of a backup.
    ///
    /// # Errors
    /// [`BackupError`] if the description is missing or damaged.
    pub async fn open(
        backup: impl AsyncRead + Unpin + Send + 'static,
    ) -> Result<Self, BackupError> {
        let source: Source = Box::new(backup);
        let backup = BackupReader::open(source).await?;
        let (sender, owner) = watch::channel(());
        let history = StreamHistory {
            info: backup.info.history_info(),
            backup: backup.info.clone(),
            service: backup.service.clone(),
            state: SharedState(Arc::new(Mutex::new(StateReader::new(backup, Some(owner))))),
        };
        Ok(Self {
            history,
            _owner: sender,
        })
    }

    /// Returns the description. Its checksum is still 0.
    pub const fn info(&self) -> &BackupInfo {
        &self.history.backup
    }

    /// Checks that this is a backup of `cluster`.
    ///
    /// # Errors
    /// [`BackupError::Foreign`] if the backup belongs to another cluster.
    pub fn check_cluster(&self, cluster: &str) -> Result<(), BackupError> {
        if self.info().cluster.as_str() == cluster {
            return Ok(());
        }
        Err(BackupError::Foreign {
            what: "cluster",
            found: self.info().cluster.to_string(),
            expected: cluster.to_owned(),
            remedy: "use a backup of the expected cluster, or name the cluster of this backup",
        })
    }

    /// Returns the backup as a history whose state can be read once, while this value exists.
    pub(crate) fn history(&self) -> Box<dyn History> {
        Box::new(self.history.clone())
    }

    /// Returns the description with the checksum, after the history's state was read.
    pub(crate) fn into_info(self) -> BackupInfo {
        lock(&self.history.state.0).backup.info.clone()
    }
}

impl fmt::Debug for OpenBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OpenBackup").field(self.info()).finish()
    }
}

/// The history of an [`OpenBackup`]. All its bases share one reader.
#[derive(Clone)]
struct StreamHistory {
    info: HistoryInfo,
    backup: BackupInfo,
    service: ServiceSignature,
    state: SharedState,
}

impl History for StreamHistory {
    fn info(&self) -> &HistoryInfo {
        &self.info
    }

    fn base(&mut self, until: Until) -> Result<Base, HistoryError> {
        self.backup.check_until(until)?;
        let state = self.state.clone();
        Ok(Base::of_backup(&self.backup, self.service.clone(), state))
    }

    fn entries(&mut self, _: Index) -> Result<Vec<Entry>, HistoryError> {
        Ok(Vec::new())
    }
}

#[derive(Clone)]
struct SharedState(Arc<Mutex<StateReader>>);

impl Read for SharedState {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        lock(&self.0).read(out)
    }
}
