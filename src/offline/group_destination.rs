//! [`GroupDestination`]: the group of a stopped host whose log a restore replaces.

use std::path::{Path, PathBuf};

use quorate_consensus_api::{
    ClusterName, GroupId, Identity, Incarnation, LogStorage, NodeId, StorageError, StoreId,
};
use quorate_node::NewCluster;
use quorate_node::internal::{History, NewLog, Restore, Until};
use quorate_storage_file::internal::{is_log_file, snapshot_group};
use quorate_storage_file::{FileLogConfig, SharedFileLog, StoppedLog};

use crate::offline::database::DatabaseCopy;
use crate::offline::destination::{Destination, on_thread};
use crate::offline::error::OfflineError;
use crate::offline::files::{copy_tree, remove_tree, storage_error};
use crate::offline::replaced_log::ReplacedLog;

/// The name of the copy of a replaced log while it is written.
const PARTIAL: &str = "replaced.partial";

/// One group of a stopped host.
#[derive(Debug)]
pub struct GroupDestination {
    host: PathBuf,
    identity: Identity,
    group: GroupId,
}

impl GroupDestination {
    /// Selects `group` in the data directory `host`. Changes nothing, and blocks.
    ///
    /// # Errors
    /// [`OfflineError`] if there is no stopped log in `host`, or if `group` is 0.
    pub fn new(host: &Path, group: GroupId) -> Result<Self, OfflineError> {
        if group == GroupId::ZERO {
            let problem = "keeps its group 0, whose log identifies the host; restore that group into a new cluster";
            return Err(OfflineError::directory(host, problem));
        }
        let host = StoppedLog::locate(host).unwrap_or_else(|| host.to_owned());
        Ok(Self {
            identity: identity_of(&host)?,
            host,
            group,
        })
    }

    /// Returns the name of the host's cluster.
    pub fn cluster(&self) -> &str {
        self.identity.cluster.as_str()
    }

    /// Replaces the group's log with the state that `history` had at `until`. Returns the directory
    /// with a copy of the old log, unless this call has continued an interrupted attempt.
    ///
    /// # Errors
    /// [`OfflineError`] with the cause. The host then has its old log, or refuses to start until the
    /// call is repeated.
    pub async fn restore(
        self,
        history: impl History + 'static,
        until: Until,
        members: &[NodeId],
        database: Option<&DatabaseCopy>,
    ) -> Result<Option<PathBuf>, OfflineError> {
        let cluster = NewCluster {
            name: self.cluster().to_owned(),
            members: members.to_vec(),
        };
        let new = NewLog::new(&cluster, self.identity.node, self.identity.engine)?;
        let destination = Destination::lock(&self.host, Some(self.group), database)?;
        on_thread(move || {
            let restore = Restore::new(history, until, new)?;
            destination.check_database(&restore)?;
            let old_log = if destination.is_repeated()? {
                None
            } else {
                Some(self.set_aside()?)
            };
            // The lock of the storage keeps a host from starting before the mark is set.
            let storage =
                SharedFileLog::open_in(destination.mark.folder()?, FileLogConfig::default())?;
            destination.set_mark()?;
            restore.defer(ReplacedLog::new(storage, &self.identity, self.group)?)?;
            destination.finish().map(|()| old_log)
        })
        .await
    }

    /// Copies the shared log, with the snapshots that a recovery of this group needs, into a new
    /// subdirectory of the host. Returns its path.
    fn set_aside(&self) -> Result<PathBuf, OfflineError> {
        let mut log = StoppedLog::open(&self.host)?;
        match log.attach(&self.identity) {
            Err(StorageError::DirectoryOfHost { .. }) => {}
            Err(error) => return Err(error.into()),
            Ok(_) => {
                let problem = "holds a single node, or a host that has never run a group other than 0; name the data directory of a host of that group";
                return Err(OfflineError::directory(&self.host, problem));
            }
        }
        let is_copied = |path: &Path| {
            let name = path.file_name().and_then(|name| name.to_str());
            let name = name.unwrap_or_default();
            if path.parent() == Some(&self.host) {
                is_log_file(name)
            } else {
                snapshot_group(name).is_none_or(|group| group == self.group)
            }
        };
        let partial = self.host.join(PARTIAL);
        remove_tree(&partial)?;
        copy_tree(&self.host, &partial, &is_copied).inspect_err(|_| drop(remove_tree(&partial)))?;
        let named = |number: u32| {
            let name = format!("replaced-group-{}.{number}", self.group);
            self.host.join(name)
        };
        let free = (1..u32::MAX).map(named).find(|path| !path.exists());
        let old_log = free.unwrap_or_else(|| named(0));
        quorate_durable::rename(&partial, &old_log).map_err(storage_error)?;
        Ok(old_log)
    }
}

/// Returns the identity of the stopped host in `directory`.
fn identity_of(directory: &Path) -> Result<Identity, OfflineError> {
    let log = StoppedLog::open(directory)?;
    let engine = crate::offline::engine_named(log.engine_name());
    let (Some(cluster), Some(engine)) = (ClusterName::new(log.cluster()), engine) else {
        let problem = "holds a log of an engine that this program was built without";
        return Err(OfflineError::directory(directory, problem));
    };
    Ok(Identity {
        cluster,
        node: log.node(),
        engine: engine.name,
        store: StoreId::default(),
        incarnation: Incarnation::default(),
    })
}
