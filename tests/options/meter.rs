//! [`Meter`]: counts what a cluster does on real disks and sockets.

use std::net::{self, SocketAddr};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use quorate::Transport;
use storage_file::disk::{Folder, RealFolder};
use storage_file::faulty::{FaultPlan, Operation};
use tests::watched::Watched;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// What all members and clients have done together.
#[derive(Debug)]
pub(crate) struct Counts {
    pub(crate) writes: u64,
    /// Of files and of folders.
    pub(crate) syncs: u64,
    pub(crate) frames: u64,
    /// On all sockets. They show what a transport or a port sends by itself.
    pub(crate) bytes: u64,
    pub(crate) connections: u64,
}

#[derive(Default)]
pub(crate) struct Meter {
    disks: FaultPlan,
    /// The writes and syncs that `disks` had counted when they were last taken.
    taken: Mutex<[u64; 2]>,
    frames: Arc<AtomicU64>,
    bytes: Arc<AtomicU64>,
    connections: Arc<AtomicU64>,
    relays: JoinSet<()>,
}

impl Meter {
    /// A folder whose writes and syncs are counted.
    pub(crate) fn folder(&self, path: &Path) -> Arc<dyn Folder> {
        self.disks.over(Arc::new(RealFolder::open(path).expect("a folder")))
    }

    /// A transport whose frames are counted.
    pub(crate) fn transport<T: Transport>(&self, transport: T) -> impl Transport + use<T> {
        let frames = self.frames.clone();
        Watched(transport, move |_| {
            frames.fetch_add(1, Relaxed);
        })
    }

    /// An address that leads to `to`, and whose connections and bytes are counted.
    pub(crate) fn relay(&mut self, to: SocketAddr) -> String {
        let listener = net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        listener.set_nonblocking(true).expect("an open socket");
        let listener = TcpListener::from_std(listener).expect("a runtime");
        let address = listener.local_addr().expect("it listens").to_string();
        let (bytes, connections) = (self.bytes.clone(), self.connections.clone());
        self.relays.spawn(async move {
            let mut carried = JoinSet::new();
            while let Ok((near, _)) = listener.accept().await {
                connections.fetch_add(1, Relaxed);
                carried.spawn(carry(near, to, bytes.clone()));
            }
        });
        address
    }

    /// What was counted since the last call.
    pub(crate) fn take(&self) -> Counts {
        let count = |operation| self.disks.count(operation);
        let now = [count(Operation::Write), count(Operation::Sync) + count(Operation::FolderSync)];
        let before = std::mem::replace(&mut *self.taken.lock().expect("nobody has panicked"), now);
        let [frames, bytes, connections] =
            [&self.frames, &self.bytes, &self.connections].map(|count| count.swap(0, Relaxed));
        Counts { writes: now[0] - before[0], syncs: now[1] - before[1], frames, bytes, connections }
    }
}

/// Carries bytes both ways until one way ends.
async fn carry(mut near: TcpStream, to: SocketAddr, bytes: Arc<AtomicU64>) {
    let Ok(mut far) = TcpStream::connect(to).await else { return };
    let _ = (near.set_nodelay(true), far.set_nodelay(true));
    let ((near_in, near_out), (far_in, far_out)) = (near.split(), far.split());
    tokio::select! {
        () = pump(near_in, far_out, &bytes) => {}
        () = pump(far_in, near_out, &bytes) => {}
    }
}

async fn pump(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, bytes: &AtomicU64) {
    let mut buffer = vec![0; 16 << 10];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        bytes.fetch_add(read as u64, Relaxed);
        if to.write_all(&buffer[..read]).await.is_err() {
            return;
        }
    }
}
