//! [`RestoreListener`]: receives the backup from which a node bootstraps a new cluster.

use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{
    AtomicBool,
    Ordering::{Acquire, Release},
};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use quorate_consensus_api::{
    ClusterName, Engine, Error, LogStorage, NodeId, StateMachine, StorageError,
};
use quorate_net::internal::{Admission, PortTask};
use quorate_net::{ByteStream, Incoming, Reader, Socket, Writer};
use quorate_node::{BackupError, NewCluster, restore_backup};
use tokio::io::{AsyncRead, AsyncWriteExt, DuplexStream, ReadBuf, copy, duplex, sink};
use tokio::net::ToSocketAddrs;
use tokio::sync::{Mutex, OwnedMutexGuard, mpsc};
use tokio::time::timeout;

use crate::protocol::admin_call::AdminCall;
use crate::protocol::message::Reply;
use crate::protocol::permission::Permission;
use crate::protocol::stream::{read_frame, write_flushed};
use crate::protocol::wire::HEARTBEAT_INTERVAL;
use crate::protocol::wire::{self, CHUNK_BYTES_MAX, Call, Destination, OVERHEAD_BYTES};
use crate::server::accept::{accept, runtime};
use crate::server::access::ClientAccess;
use crate::server::handshake::server_handshake;

/// Timeout of the handshake, of reading the first call, and of writing a reply.
const IO_TIMEOUT: Duration = Duration::from_secs(10);
/// Idle timeout of an upload. Generous, because the sender's disk may be slow, and TCP keepalive
/// detects a dead machine earlier.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
const AWAITING_BACKUP: &str = "this node waits for a backup to restore; send the backup with `quorate restore FILE`, or start it without a restore";

/// A listener that receives the backup from which a new cluster is bootstrapped. An operator sends
/// the backup with `quorate restore FILE` or [`AdminClient::restore`](crate::AdminClient::restore).
/// Only the service can decode its state, so the service opens this listener instead of starting
/// its node, for example when it is run with `--restore`:
///
/// ```no_run
/// # use quorate_consensus_api::{Engine, LogStorage, StateMachine, StorageError};
/// # use quorate_client::{ClientAccess, RestoreListener};
/// # async fn restore<E: Engine, S: StateMachine + Default, L: LogStorage>(
/// #     access: ClientAccess,
/// #     open_log: impl Fn() -> Result<L, StorageError>,
/// # ) -> std::io::Result<S> {
/// let listener = RestoreListener::open("0.0.0.0:6400", "orders-2", access).await?;
/// let state = listener.begin::<E, _, _>("orders", [1, 2, 3], 1, open_log, S::default).await;
/// # Ok(state) }
/// ```
///
/// Then start the node with the same log and the returned state. If the new cluster has several
/// initial members, send each the same backup.
///
/// For a log in a directory, pass the listener to `quorate::offline::restore_upload` instead. It
/// marks the directory, so that no node starts there until a restore has succeeded.
///
/// A restore requires [`Permission::Administer`], which no client has by default.
#[derive(Debug)]
pub struct RestoreListener {
    address: SocketAddr,
    /// The name of the new cluster.
    cluster: ClusterName,
    uploads: mpsc::Receiver<(Upload, UploadLock)>,
    accepting: PortTask,
}

/// The byte stream of an uploaded backup. If the connection breaks before the end of the backup,
/// reading fails with [`UnexpectedEof`](io::ErrorKind::UnexpectedEof).
#[derive(Debug)]
pub struct BackupUpload {
    from: DuplexStream,
    /// Set before `from` ends, if the sender has marked the end of the backup.
    is_complete: Arc<AtomicBool>,
}

impl AsyncRead for BackupUpload {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let capacity = bytes.remaining();
        let before = bytes.filled().len();
        let read = Pin::new(&mut self.from).poll_read(cx, bytes);
        let has_ended =
            matches!(read, Poll::Ready(Ok(()))) && bytes.filled().len() == before && capacity > 0;
        if has_ended && !self.is_complete.load(Acquire) {
            // Without the end marker the operator is told that the restore failed. So the restore
            // must fail, even if no byte is missing.
            let problem = "the connection to the operator broke before the end";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::UnexpectedEof, problem)));
        }
        read
    }
}

/// The lock that allows only a single upload at a time.
type UploadLock = OwnedMutexGuard<()>;

/// An admin connection on which a backup is about to be uploaded.
struct Upload {
    /// The request number, which each reply and each heartbeat repeats.
    number: u64,
    reader: Reader,
    writer: Writer,
}

impl RestoreListener {
    /// Listens for admin clients. `cluster` is the name of the new cluster.
    ///
    /// # Errors
    /// The OS error, such as an address in use; or [`InvalidInput`](io::ErrorKind::InvalidInput)
    /// for an invalid cluster name, or if other machines could restore without a credential.
    pub async fn open(
        address: impl ToSocketAddrs,
        cluster: &str,
        access: ClientAccess,
    ) -> io::Result<Self> {
        Self::serve(quorate_net::listen(address).await?, cluster, access)
    }

    /// Listens like [`open`](Self::open), for connections that the service supplies.
    ///
    /// # Errors
    /// [`InvalidInput`](io::ErrorKind::InvalidInput) as for [`open`](Self::open); another error
    /// outside a tokio runtime.
    pub fn serve(
        incoming: impl Into<Incoming>,
        cluster: &str,
        access: ClientAccess,
    ) -> io::Result<Self> {
        let cluster = ClusterName::new(cluster).ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!(
                    "invalid cluster name {cluster:?}: use 1 to {} bytes",
                    ClusterName::BYTES_MAX
                ),
            )
        })?;
        let incoming = incoming.into();
        let address = incoming.local_addr();
        access.admit_port(&incoming, Permission::Administer)?;
        let (upload_sender, uploads) = mpsc::channel(1);
        let shared = Arc::new((cluster.clone(), access));
        let upload_lock = Arc::<Mutex<()>>::default();
        let serve = move |stream, admission: Admission| {
            let shared = shared.clone();
            let upload_lock = upload_lock.clone();
            let upload_sender = upload_sender.clone();
            async move {
                let (cluster, access) = &*shared;
                if let Some(mut upload) = run_handshake(stream, cluster, access, &admission).await {
                    let lock = with_heartbeats(
                        upload_lock.lock_owned(),
                        &mut upload.writer,
                        upload.number,
                    )
                    .await;
                    let _ = upload_sender.send((upload, lock)).await;
                }
            }
        };
        Ok(Self {
            address,
            cluster,
            uploads,
            accepting: PortTask::spawn(&runtime()?, accept(incoming, 0, serve)),
        })
    }

    /// Returns the address that the listener is bound to, or `0.0.0.0:0` if its connections do not
    /// come from a TCP listener.
    pub const fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Restores the backup that an operator uploads, into any log storage.
    ///
    /// Waits for a backup of the cluster `old`, and initializes the log of `node` from it. `node`
    /// is among the new cluster's initial `members`. Returns the state machine with which to start
    /// the node.
    ///
    /// `open_log` and `machine` are called for each upload. If [`restore_backup`] refuses a backup,
    /// the operator receives the reason and may retry.
    pub async fn begin<E: Engine, S: StateMachine, L: LogStorage>(
        self,
        old: &str,
        members: impl IntoIterator<Item = impl Into<NodeId>>,
        node: impl Into<NodeId>,
        open_log: impl Fn() -> Result<L, StorageError>,
        machine: impl Fn() -> S,
    ) -> S {
        let members = members.into_iter().map(Into::into).collect();
        let new = NewCluster {
            name: self.cluster.to_string(),
            members,
        };
        let node = node.into();
        let restore = async |backup| {
            restore_backup::<E, _>(old, backup, &new, (node, open_log()?), machine()).await
        };
        self.restore(restore).await
    }

    /// Restores an upload with your own steps, for a service that [`begin`](Self::begin) does not
    /// fit.
    ///
    /// Passes each uploaded backup to `restore`, which calls [`restore_backup`], until a restore
    /// succeeds. The operator receives the outcome, and may retry after a refusal.
    pub async fn restore<T>(
        mut self,
        mut restore: impl AsyncFnMut(BackupUpload) -> Result<T, BackupError>,
    ) -> T {
        loop {
            let Some((mut upload, _lock)) = self.uploads.recv().await else {
                // The accept task ends only when the runtime shuts down.
                return std::future::pending().await;
            };
            if !upload.reply(Ok(Bytes::new())).await {
                continue;
            }
            let (to, from) = duplex(CHUNK_BYTES_MAX);
            let is_complete = Arc::<AtomicBool>::default();
            let backup = BackupUpload {
                from,
                is_complete: is_complete.clone(),
            };
            let restored = {
                let Upload {
                    number,
                    reader,
                    writer,
                } = &mut upload;
                let restoring = pin!(restore(backup));
                let receiving = pin!(receive(reader, to, &is_complete));
                let restoring = async {
                    match select(restoring, receiving).await {
                        Either::Left((restored, _)) => restored,
                        Either::Right(((), restoring)) => restoring.await,
                    }
                };
                with_heartbeats(restoring, writer, *number).await
            };
            match restored {
                Ok(restored) => {
                    upload.end(Ok(Bytes::new())).await;
                    // Release the port, which the starting node may bind next.
                    self.close().await;
                    return restored;
                }
                Err(error) => {
                    tracing::warn!("a backup was refused: {error}");
                    upload
                        .end(Err(Error::Refused {
                            reason: error.to_string(),
                        }))
                        .await;
                }
            }
        }
    }

    /// Closes the listener without a restore, and returns once its port is free.
    pub async fn close(self) {
        self.accepting.close().await;
    }
}

/// Runs the handshake and reads the first call. Returns the connection if the call starts a
/// restore; replies to any other call.
async fn run_handshake(
    stream: ByteStream,
    cluster: &ClusterName,
    access: &ClientAccess,
    admission: &Admission,
) -> Option<Upload> {
    let handshake = async {
        let socket = access.secure(stream).await.ok()?;
        let only_group_zero = |destination| {
            if destination == Destination::DEFAULT {
                Ok(())
            } else {
                Err(AWAITING_BACKUP.to_owned())
            }
        };
        // The backup begins a new cluster, so a client of release 0.1.3 is refused.
        let admitted =
            server_handshake(socket, cluster.as_str(), access, || false, only_group_zero)
                .await
                .ok()??;
        let socket = Socket::Plain(admitted.grant.guard(admitted.socket));
        Some((admitted.permission, socket))
    };
    let (permission, socket) = timeout(IO_TIMEOUT, handshake).await.ok()??;
    let (mut reader, writer) = socket.into_split();
    let first = timeout(
        IO_TIMEOUT,
        read_frame(&mut reader, CHUNK_BYTES_MAX + OVERHEAD_BYTES),
    )
    .await;
    let (number, call) = wire::decode_call(first.ok()?.ok()?).ok()?;
    let upload = Upload {
        number,
        reader,
        writer,
    };
    let refused = |reason| Err(Error::Refused { reason });
    let reply = match call {
        Call::Admin(AdminCall::Restore | AdminCall::AwaitsBackup)
            if permission < Permission::Administer =>
        {
            refused(access.denial(permission, Permission::Administer))
        }
        Call::Admin(AdminCall::Restore) => {
            admission.admit();
            return Some(upload);
        }
        // The byte is a Boolean.
        Call::Admin(AdminCall::AwaitsBackup) => Ok(Bytes::from_static(&[1])),
        _ => refused(AWAITING_BACKUP.to_owned()),
    };
    upload.end(reply).await;
    None
}

impl Upload {
    /// Sends a reply. Returns whether the write succeeded.
    async fn reply(&mut self, outcome: Result<Bytes, Error>) -> bool {
        let call_result = (None, outcome.map(Reply::Query));
        let frame = wire::encode_reply(self.number, &call_result, "");
        matches!(
            timeout(IO_TIMEOUT, write_flushed(&mut self.writer, &frame)).await,
            Ok(Ok(()))
        )
    }

    /// Sends the final reply, and waits until the client closes the connection. Closing first with
    /// unread bytes could discard the reply.
    async fn end(mut self, outcome: Result<Bytes, Error>) {
        if self.reply(outcome).await {
            let _ = timeout(IO_TIMEOUT, copy(&mut self.reader, &mut sink())).await;
        }
    }
}

/// Copies chunks to `to` until the empty chunk that marks the end, or until the connection ends.
async fn receive(reader: &mut Reader, mut to: DuplexStream, is_complete: &AtomicBool) {
    loop {
        let next = timeout(
            IDLE_TIMEOUT,
            read_frame(reader, CHUNK_BYTES_MAX + OVERHEAD_BYTES),
        )
        .await;
        let Ok(Ok(contents)) = next else { return };
        match wire::decode_chunk(&contents) {
            Some(chunk) if chunk.is_empty() => return is_complete.store(true, Release),
            Some(chunk) if to.write_all(&chunk).await.is_ok() => {}
            _ => return,
        }
    }
}

/// Runs `work`, and meanwhile sends empty chunks as heartbeats, so that the admin client does not
/// time out.
async fn with_heartbeats<T>(work: impl Future<Output = T>, writer: &mut Writer, number: u64) -> T {
    let mut work = pin!(work);
    loop {
        if let Ok(done) = timeout(HEARTBEAT_INTERVAL, &mut work).await {
            return done;
        }
        // Sending the reply will detect a closed connection.
        let _ = timeout(
            IO_TIMEOUT,
            write_flushed(writer, &wire::encode_chunk(number, &[])),
        )
        .await;
    }
}
