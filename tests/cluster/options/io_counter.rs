//! [`IoCounter`]: counts a cluster's operations on a simulated disk and on real sockets.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use quorate::transport::Transport;
use quorate_storage_file::disk::Folder;
use quorate_storage_file::internal::simulated::SimulatedDisk;
use quorate_tests::proxy::Wire;
use quorate_tests::watched::Watched;

/// The totals over all members and clients.
#[derive(Debug)]
pub(crate) struct Counts {
    pub(crate) writes: u64,
    /// The syncs of files and directories.
    pub(crate) syncs: u64,
    pub(crate) frames: u64,
    /// The bytes on all sockets, including those that a transport or a client listener sends on its
    /// own.
    pub(crate) bytes: u64,
    pub(crate) connections: u64,
}

/// A source of directories, transports and proxies that count their operations.
pub(crate) struct IoCounter {
    /// All clusters share a thread. On a busy real disk, the syncs of a starting node would block
    /// the other clusters for seconds.
    disk: SimulatedDisk,
    /// The totals of `disk` and `relays` at the last call of `take`.
    taken: Mutex<[u64; 4]>,
    frames: Arc<AtomicU64>,
    relays: Vec<Wire>,
}

impl IoCounter {
    pub(crate) fn new() -> Self {
        Self {
            disk: SimulatedDisk::new(0),
            taken: Mutex::default(),
            frames: Arc::default(),
            relays: Vec::new(),
        }
    }

    /// Opens a directory whose writes and syncs are counted.
    pub(crate) fn directory(&self, name: &str) -> Arc<dyn Folder> {
        self.disk.folder(name)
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
        let disk = self.disk.counts();
        let [connections, bytes] =
            [0, 1].map(|at| self.relays.iter().map(|wire| wire.traffic()[at]).sum());
        let now = [
            disk.writes,
            disk.syncs + disk.folder_syncs,
            connections,
            bytes,
        ];
        let before = std::mem::replace(&mut *self.taken.lock().expect("nobody has panicked"), now);
        let [writes, syncs, connections, bytes] = std::array::from_fn(|at| now[at] - before[at]);
        Counts {
            writes,
            syncs,
            frames: self.frames.swap(0, Relaxed),
            bytes,
            connections,
        }
    }
}
