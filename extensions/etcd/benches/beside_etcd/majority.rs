//! The latency floor for the puts of a single client: the no-op server and a follower each write the value to a file and sync it, in parallel.
//! A majority of 3 members cannot do less. Both processes block their only thread, so they are unsuitable for concurrent clients.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::client::VALUE;
use crate::process;

/// Each value fills a whole page, so that the kernel never has to read a page before writing it.
const PAGE_BYTES: usize = 4 << 10;
const PAGES: usize = 256;

/// A file used as a ring buffer, so that its syncs change neither its length nor its blocks.
struct Ring {
    file: File,
    written: usize,
}

impl Ring {
    fn create(path: &Path) -> io::Result<Self> {
        let mut file = File::create_new(path)?;
        (0..PAGES).try_for_each(|_| file.write_all(&[0; PAGE_BYTES]))?;
        file.sync_all()?;
        Ok(Self { file, written: 0 })
    }

    fn store(&mut self, value: &[u8]) -> io::Result<()> {
        let mut page = [0; PAGE_BYTES];
        page.as_mut_slice().write_all(value)?;
        self.file.write_all_at(&page, (self.written % PAGES * PAGE_BYTES) as u64)?;
        self.written += 1;
        self.file.sync_data()
    }
}

/// The leader's side of a quorum of 2: a local file and a connection to the follower.
pub struct Majority {
    ring: Ring,
    follower: TcpStream,
}

impl Majority {
    pub fn connect(follower_port: &str, directory: &Path) -> io::Result<Self> {
        let follower = TcpStream::connect(format!("127.0.0.1:{follower_port}"))?;
        follower.set_nodelay(true)?;
        Ok(Self { ring: Ring::create(&directory.join("leader"))?, follower })
    }

    /// Returns once the leader and the follower have synced `value`, which must be as long as [`VALUE`].
    pub fn store(&mut self, value: &[u8]) -> io::Result<()> {
        self.follower.write_all(value)?;
        self.ring.store(value)?;
        self.follower.read_exact(&mut [0])
    }
}

/// Runs the follower: reports its port to the parent process, and syncs values until the leader disconnects.
pub fn follow(directory: &Path) -> io::Result<()> {
    let (listener, mut ring) =
        (TcpListener::bind("127.0.0.1:0")?, Ring::create(&directory.join("follower"))?);
    process::respond(listener.local_addr()?.port());
    let (mut leader, mut value) = (listener.accept()?.0, [0; VALUE.len()]);
    leader.set_nodelay(true)?;
    while leader.read_exact(&mut value).is_ok() {
        ring.store(&value)?;
        leader.write_all(&[0])?;
    }
    Ok(())
}
