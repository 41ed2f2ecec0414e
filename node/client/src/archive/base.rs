//! [`BaseJob`]: takes a base in the background, while the archiver keeps reading entries.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use quorate_consensus_api::{ClusterId, Index, LogTime};
use quorate_node::BackupInfo;
use tokio::io::{AsyncReadExt, DuplexStream, duplex};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::archive::directory::Directory;
use crate::archive::members::Member;

/// Size of each write in bytes.
const PIECE_BYTES: usize = 1 << 20;
/// Timeout of the write that precedes a base.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The progress of a base.
#[derive(Clone, Default, Debug)]
pub(super) struct Progress {
    /// The description, once the member has taken its snapshot.
    pub(super) info: Option<BackupInfo>,
    pub(super) written_bytes: u64,
}

/// The task that stages a base. Dropping it ends the task.
pub(super) struct BaseJob {
    task: JoinHandle<Result<BackupInfo, String>>,
    progress: watch::Receiver<Progress>,
}

impl BaseJob {
    /// Begins a base of `cluster` from `member`. The base must be newer than the entry `after`.
    /// No state before the wall time `cutoff` is kept.
    pub(super) fn begin(
        directory: Directory,
        member: Arc<Member>,
        cluster: ClusterId,
        after: Index,
        cutoff: LogTime,
    ) -> Self {
        let (sender, progress) = watch::channel(Progress::default());
        let task = tokio::spawn(async move {
            let staged = stage(&directory, &member, cluster, after, cutoff, sender).await;
            let address = member.client.address();
            staged.map_err(|cause| format!("no base from the member at {address}: {cause}"))
        });
        Self { task, progress }
    }

    pub(super) fn progress(&self) -> Progress {
        self.progress.borrow().clone()
    }

    pub(super) fn is_finished(&self) -> bool {
        self.task.is_finished()
    }

    /// Returns the description of the staged base.
    pub(super) async fn finish(mut self) -> Result<BackupInfo, String> {
        let joined = (&mut self.task).await;
        joined.unwrap_or_else(|error| Err(error.to_string()))
    }
}

impl Drop for BaseJob {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn stage(
    directory: &Directory,
    member: &Member,
    cluster: ClusterId,
    after: Index,
    cutoff: LogTime,
    progress: watch::Sender<Progress>,
) -> Result<BackupInfo, String> {
    let probed = member.read(Some(cluster), None, 0).await;
    probed.map_err(|miss| miss.cause().to_owned())?;
    // Without an entry of its own, a cluster has no snapshot, or only the snapshot from which it was
    // restored. That snapshot has the ID of the old cluster.
    let admin = member.client.admin();
    timeout(WRITE_TIMEOUT, admin.noop_write(Bytes::new()))
        .await
        .map_err(|_| "it does not respond")?
        .map_err(|error| error.to_string())?;
    // The buffer holds the whole description, which `store` awaits before it reads.
    let (to, from) = duplex(2 * PIECE_BYTES);
    let (described, description) = oneshot::channel();
    let receiving = admin.backup_with(to, false, |info| drop(described.send(info.clone())));
    let storing = async {
        let Ok(info) = description.await else {
            return Ok(());
        };
        if info.index <= after {
            return Err("the cluster is behind the archive".to_owned());
        }
        store(directory, from, info, cutoff, &progress).await
    };
    let (received, stored) = join(receiving, storing).await;
    // The client sees an error of the disk only as a broken pipe.
    stored?;
    received.map_err(|error| error.to_string())
}

/// Writes the backup in `from` as the staged base, and syncs it.
async fn store(
    directory: &Directory,
    mut from: DuplexStream,
    info: BackupInfo,
    cutoff: LogTime,
    progress: &watch::Sender<Progress>,
) -> Result<(), String> {
    let state_bytes = info.state_bytes;
    let staging = directory.run(move |writer| writer.stage_base(state_bytes, cutoff));
    let mut file = staging.await?;
    progress.send_modify(|progress| progress.info = Some(info));
    loop {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        let mut limited = (&mut from).take(PIECE_BYTES as u64);
        let read = limited.read_to_end(&mut piece).await;
        let len = read.map_err(|error| error.to_string())?;
        if len == 0 {
            return directory.run(move |_| file.sync()).await;
        }
        let writing = directory.run(move |_| file.write(&piece).map(|()| file));
        file = writing.await?;
        progress.send_modify(|progress| progress.written_bytes += len as u64);
    }
}
