//! The server side of admin calls, including the streaming of backups.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join;
use quorate_consensus_api::{Error, GroupId, Index, PeerConnection};
use quorate_node::internal::{AnyNode, HealthInternals, NodeInternals};
use quorate_node::{Host, ReadLevel, Status};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

use crate::protocol::admin_call::AdminCall;
use crate::protocol::digest::ReplicaDigest;
use crate::protocol::status;
use crate::protocol::wire::{self, CHUNK_BYTES_MAX, HEARTBEAT_INTERVAL};
use crate::server::archive;
use crate::server::budget::{Outgoing, Reservation};
use crate::server::connection::Caller;

/// Maximum number of queued chunks per backup.
const CHUNKS_MAX: usize = 4;

const ALREADY_RUNNING: &str = "this node runs already, and a restore bootstraps a new cluster; name a node that waits for a backup";

/// The refusal of a request for a list, on a connection to a group.
const NAMES_A_GROUP: &str =
    "groups and extensions are listed only on a connection that names no group";

/// A type-erased [`Host`].
pub(crate) trait AnyHost: Send + Sync {
    /// Returns the groups that have a log on the host, served or not.
    fn groups(&self) -> Vec<GroupId>;

    fn connections(&self) -> Vec<PeerConnection>;
}

impl<D, E> AnyHost for Host<D, E> {
    fn groups(&self) -> Vec<GroupId> {
        Self::groups(self)
    }

    fn connections(&self) -> Vec<PeerConnection> {
        self.status().connections
    }
}

/// Returns the node's status with its peer connections. For a group the host owns the connections,
/// and operators need them before a removal.
fn status_with_connections(node: &AnyNode, host: Option<&dyn AnyHost>) -> Status {
    let mut status = node.status();
    if let Some(host) = host
        && status.connections.is_empty()
    {
        status.connections = host.connections();
        status
            .connections
            .retain(|connection| status.membership.contains(connection.peer));
    }
    status
}

/// Returns the node's explanation of a missing leader, if `reply` is that error.
pub(crate) fn no_leader_reason<T>(node: &AnyNode, reply: &Result<T, Error>) -> Option<String> {
    match reply {
        Err(Error::NoLeader { removed: None, .. }) => node.status().why_no_leader(),
        _ => None,
    }
}

/// Executes an admin call on `node`, which forwards to the leader if necessary. Returns the encoded
/// result.
pub(crate) async fn execute_admin_call(
    call: AdminCall,
    node: &AnyNode,
    host: Option<&dyn AnyHost>,
    caller: Caller<'_>,
) -> Result<Bytes, Error> {
    match call {
        AdminCall::Status | AdminCall::Schema => {
            let status = status_with_connections(node, host);
            return Ok(status::encode(
                &status,
                node.cluster_id(),
                node.leader_placement(),
            ));
        }
        AdminCall::Health | AdminCall::RecentHealth => {
            return Ok(node.health().await.encode().into());
        }
        AdminCall::Members => return Ok(node.members().await?.encode()),
        AdminCall::TakeSnapshot => {
            let Index(index) = node.take_snapshot().await?;
            return Ok(Bytes::copy_from_slice(&index.to_le_bytes()));
        }
        AdminCall::NoopRead => {
            let Index(index) = node.read_barrier(ReadLevel::Linearizable).await?;
            return Ok(Bytes::copy_from_slice(&index.to_le_bytes()));
        }
        AdminCall::Digest { marker } => {
            return send_digest(node, marker, caller.number, caller.replies).await;
        }
        AdminCall::ReadEntries { tail } => return archive::read_entries(node, tail).await,
        AdminCall::ReportArchive {
            cluster,
            report,
            progress,
        } => {
            return archive::record_report(node, cluster, report, progress);
        }
        AdminCall::BeginComparison => node.begin_comparison().await,
        AdminCall::TrustState => return Ok(vec![node.trust_state().await?.into()].into()),
        AdminCall::ForgetArchives => node.forget_archives().await,
        // The byte is a Boolean. Only a `RestoreListener` waits for a backup.
        AdminCall::AwaitsBackup => return Ok(Bytes::from_static(&[0])),
        AdminCall::Groups | AdminCall::Extensions => {
            return Err(Error::Refused {
                reason: NAMES_A_GROUP.to_owned(),
            });
        }
        AdminCall::Backup { .. } | AdminCall::Restore => {
            return Err(Error::Refused {
                reason: ALREADY_RUNNING.to_owned(),
            });
        }
        AdminCall::AddLearner {
            node: other,
            address,
        } => node.add_learner(other, address).await,
        AdminCall::Promote { node: other } => node.promote(other).await,
        AdminCall::Remove {
            node: other,
            forced: false,
        } => node.remove(other).await,
        AdminCall::Remove {
            node: other,
            forced: true,
        } => node.force_remove(other).await,
        AdminCall::SetAddress {
            node: other,
            address,
        } => node.set_address(other, address).await,
        AdminCall::TransferLeadership { to } => node.transfer_leadership(to).await,
        AdminCall::FinalizeUpgrade { version } => node.finalize_upgrade(version).await,
        AdminCall::NoopWrite { padding } => node.propose_noop_or_marker(padding).await,
    }
    .map(|()| Bytes::new())
}

/// Streams a backup of `node` in chunks. The reply that follows the chunks reports whether the
/// backup is complete.
pub(crate) async fn send_backup(
    node: &AnyNode,
    is_local: bool,
    number: u64,
    replies: &mpsc::Sender<Outgoing>,
) -> Result<(), Error> {
    let (to, from) = duplex(CHUNK_BYTES_MAX);
    let backup = async {
        if is_local {
            node.backup_local(to).await
        } else {
            node.backup(to).await
        }
    };
    let (result, ()) = join(backup, send_chunks(from, number, replies)).await;
    result.map(drop)
}

/// Returns the encoded digest of the state at `marker`. Sends a chunk once the node expects the
/// marker, and heartbeats from then on.
async fn send_digest(
    node: &AnyNode,
    marker: [u8; 16],
    number: u64,
    replies: &mpsc::Sender<Outgoing>,
) -> Result<Bytes, Error> {
    let (mut to, from) = duplex(1);
    let digest = async move {
        let digest = node.prepare_digest(marker).await?;
        // The client may have disconnected.
        let _ = to.write_all(&[1]).await;
        let (index, digest) = digest.await?;
        Ok(ReplicaDigest {
            node: node.id(),
            index,
            digest,
        }
        .encode())
    };
    let (result, ()) = join(digest, send_chunks(from, number, replies)).await;
    result
}

/// Queues the bytes of `from` as chunks, and an empty chunk whenever `HEARTBEAT_INTERVAL` passes
/// without data.
pub(crate) async fn send_chunks(
    mut from: DuplexStream,
    number: u64,
    replies: &mpsc::Sender<Outgoing>,
) {
    let slots = Arc::new(Semaphore::new(CHUNKS_MAX));
    let mut chunk = vec![0; CHUNK_BYTES_MAX];
    loop {
        let len = match timeout(HEARTBEAT_INTERVAL, from.read(&mut chunk)).await {
            Ok(Ok(len @ 1..)) => len,
            Ok(_) => break,
            Err(_) => 0,
        };
        let Ok(slot) = slots.clone().acquire_owned().await else {
            break;
        };
        let frame = wire::encode_chunk(number, &chunk[..len]);
        if replies
            .send((frame, Reservation::Chunk(slot)))
            .await
            .is_err()
        {
            break;
        }
    }
}
