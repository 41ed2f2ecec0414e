//! [`RestoreSource`]: the backup or the archive that the command `restore` of any program reads.

use std::fmt;
use std::path::{Path, PathBuf};

use quorate_consensus_api::internal::{Explain, Explanation};
use quorate_consensus_api::{GroupId, NodeId, StateMachine};
use quorate_node::internal::{
    Archive, History, HistoryError, HistoryInfo, Loss, OpenBackupInternals, ServiceSignature, Until,
};
use quorate_node::{BackupError, BackupInfo, EngineKind, OpenBackup};

use crate::offline::destination::Destination;
use crate::offline::error::OfflineError;
use crate::offline::group_destination::GroupDestination;
use crate::offline::new_member::NewMember;
use crate::offline::replay::open_history;

/// The source of a restore. An error is a complete message for the operator, which begins with the
/// name of the source if that is at fault.
pub struct RestoreSource {
    /// The name under which the operator knows the source, such as its path.
    name: String,
    history: Box<dyn History>,
    /// The backup that `history` reads, if that can be read only once.
    backup: Option<OpenBackup>,
}

impl RestoreSource {
    /// Takes the result of [`OpenBackup::open`] for the backup that messages call `name`.
    pub fn backup(
        name: String,
        opened: Result<OpenBackup, BackupError>,
    ) -> Result<Self, Explanation> {
        let backup = opened.map_err(|error| describe(&name, error.into()))?;
        Ok(Self {
            name,
            history: backup.history(),
            backup: Some(backup),
        })
    }

    /// Opens the archive in `directory`. Blocks.
    pub fn archive(directory: &Path) -> Result<Self, Explanation> {
        Ok(Self::at(directory, Box::new(Archive::open(directory)?)))
    }

    /// Opens the backup, the archive or the stopped node's directory at `path`. Blocks.
    pub fn open(path: &Path) -> Result<Self, Explanation> {
        let history = open_history(path, None);
        let name = path.display().to_string();
        Ok(Self::at(
            path,
            history.map_err(|error| describe(&name, error.into()))?,
        ))
    }

    fn at(path: &Path, history: Box<dyn History>) -> Self {
        Self {
            name: path.display().to_string(),
            history,
            backup: None,
        }
    }

    /// Replaces the history by a wrapper of it, for example to show the progress.
    #[must_use]
    pub fn wrap<H: History + 'static>(self, wrap: impl FnOnce(Box<dyn History>) -> H) -> Self {
        Self {
            history: Box::new(wrap(self.history)),
            ..self
        }
    }

    /// Returns the description of the source.
    pub fn info(&self) -> &HistoryInfo {
        self.history.info()
    }

    /// Checks that the source is of the cluster that `--cluster` names.
    pub fn check_cluster(&self, cluster: &str) -> Result<(), Explanation> {
        let found = &self.info().cluster;
        if found.as_str() == cluster {
            return Ok(());
        }
        let cause = format!("{} is of cluster {found}, not of {cluster}", self.name);
        Err(Explanation::new(cause)
            .with_remedy("use another source, or name the cluster of this source with --cluster"))
    }

    /// Checks that the source is of `group`, which the operator has named.
    pub fn check_group(&self, group: GroupId) -> Result<(), Explanation> {
        match self.info().group {
            Some(found) if found != group => Err(Explanation::new(format!(
                "{} is of group {found}, not of {group}",
                self.name
            ))
            .with_remedy(format!(
                "use a source of group {group}. To copy the data of group {found} on purpose, add --source-group {found}"
            ))),
            _ => Ok(()),
        }
    }

    /// Checks that the source has every write up to `--until`, and that `service` can read it.
    /// Returns the report of the restore. Blocks.
    pub fn loss(
        &mut self,
        until: Option<Until>,
        service: Option<&ServiceSignature>,
    ) -> Result<Loss, Explanation> {
        let until = until.unwrap_or_default();
        let mut check = || {
            let loss = Loss::of(&mut self.history, until)?;
            if let Some(service) = service {
                self.history
                    .base(loss.from.into())?
                    .check_service(service)?;
            }
            Ok(loss)
        };
        check().map_err(|error: HistoryError| describe(&self.name, error.into()))
    }

    /// Creates the log of `member` with the state before `until`, and returns `machine` with it.
    pub async fn restore<S: StateMachine>(
        self,
        until: Until,
        destination: Destination,
        engine: EngineKind,
        member: &NewMember,
        machine: S,
    ) -> Result<S, Explanation> {
        let restored = destination.restore(self.history, until, engine, member, machine);
        let restored = restored.await;
        restored.map_err(|error| describe(&self.name, error))
    }

    /// Creates the log of `member` without the state machine. Returns the complete description of a
    /// [backup](Self::backup).
    pub async fn restore_deferred(
        self,
        until: Until,
        destination: Destination,
        engine: EngineKind,
        member: &NewMember,
    ) -> Result<Option<BackupInfo>, Explanation> {
        let restored = destination.restore_deferred(self.history, until, engine, member);
        restored
            .await
            .map_err(|error| describe(&self.name, error))?;
        Ok(self.backup.map(OpenBackupInternals::into_info))
    }

    /// Replaces the log of a group, like [`GroupDestination::restore`].
    pub async fn restore_group(
        self,
        until: Until,
        destination: GroupDestination,
        members: &[NodeId],
    ) -> Result<Option<PathBuf>, Explanation> {
        let restored = destination.restore(self.history, until, members, None);
        restored.await.map_err(|error| describe(&self.name, error))
    }
}

impl fmt::Debug for RestoreSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RestoreSource").field(&self.name).finish()
    }
}

/// Formats an error of restoring the source `name`. Names the source only if it is at fault.
fn describe(name: &str, error: OfflineError) -> Explanation {
    match error {
        OfflineError::Backup(BackupError::Start(error)) => error.explain(),
        OfflineError::Backup(error) => error.explain().with_context(name),
        error => error.explain(),
    }
}
