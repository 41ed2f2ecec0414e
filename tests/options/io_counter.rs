//! [`IoCounter`]: counts a cluster's operations on real disks and sockets.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use quorate::transport::Transport;
use storage_file::disk::{Folder, RealFolder};
use storage_file::faulty::{FaultPlan, Operation};
use tests::proxy::Wire;
use tests::watched::Watched;

/// The totals over all members and clients.
#[derive(Debug)]
pub(crate) struct Counts {
    pub(crate) writes: u64,
    /// The syncs of files and directories.
    pub(crate) syncs: u64,
    pub(crate) frames: u64,
    /// The bytes on all sockets, including those that a transport or a client listener sends on its own.
    pub(crate) bytes: u64,
    pub(crate) connections: u64,
}

/// A source of directories, transports and proxies that count their operations.
#[derive(Default)]
pub(crate) struct IoCounter {
    disks: FaultPlan,
    /// The totals of `disks` and `relays` at the last call of `take`.
    taken: Mutex<[u64; 4]>,
    frames: Arc<AtomicU64>,
    relays: Vec<Wire>,
}

impl IoCounter {
    /// Opens a directory whose writes and syncs are counted.
    pub(crate) fn directory(&self, path: &Path) -> Arc<dyn Folder> {
        self.disks.over(Arc::new(RealFolder::open(path).expect("a directory")))
    }

    /// Wraps `transport` so that its frames are counted.
    pub(crate) fn transport<T: Transport>(&self, transport: T) -> impl Transport + use<T> {
        let frames = self.frames.clone();
        Watched(transport, move |_, _: &_| {
            frames.fetch_add(1, Relaxed);
        })
    }

    /// Starts a proxy to `to` whose connections and bytes are counted. Returns the proxy's address.
    pub(crate) fn relay(&mut self, to: SocketAddr) -> String {
        let wire = Wire::to(to);
        let address = wire.address().to_string();
        self.relays.push(wire);
        address
    }

    /// Returns the counts since the last call.
    pub(crate) fn take(&self) -> Counts {
        let count = |operation| self.disks.count(operation);
        let [connections, bytes] = [0, 1].map(|at| self.relays.iter().map(|wire| wire.traffic()[at]).sum());
        let now = [
            count(Operation::Write),
            count(Operation::Sync) + count(Operation::FolderSync),
            connections,
            bytes,
        ];
        let before = std::mem::replace(&mut *self.taken.lock().expect("nobody has panicked"), now);
        let [writes, syncs, connections, bytes] = std::array::from_fn(|at| now[at] - before[at]);
        Counts { writes, syncs, frames: self.frames.swap(0, Relaxed), bytes, connections }
    }
}
