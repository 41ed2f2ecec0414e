//! An emulated network for benchmarks and tests.
//!
//! Each host is a Linux network namespace with one TUN device. A thread of this process forwards
//! every packet between the hosts, and applies the [`Link`] of its direction. So programs use the
//! kernel's TCP, and the kernel needs no `netem`. Traffic within a host is not delayed. The hosts
//! have no route to anything else, so every port is free.
//!
//! ```no_run
//! use std::net::TcpStream;
//! use std::time::Duration;
//!
//! use quorate_network::{Link, Network};
//!
//! let network = Network::new(3)?;
//! network.set_all(Link::with_round_trip(Duration::from_millis(60)));
//! let mut server = network.command_on(0, "server").spawn()?;
//! let client = network.run_on(1, || TcpStream::connect((network.address(0), 7000)))??;
//! network.isolate(0);
//! server.kill()?;
//! # Ok::<(), std::io::Error>(())
//! ```
//!
//! Set the delays before the programs connect, because TCP remembers the shortest round trip of a
//! connection.
//!
//! The crate needs root, `/dev/net/tun`, `ip` of iproute2, and `nsenter` of util-linux. It is empty
//! on systems other than Linux.

#![cfg(target_os = "linux")]

mod forwarder;
mod link;
mod namespace;

use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, UdpSocket};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{panic, thread};

use crate::forwarder::Forwarder;
pub use crate::link::Link;
use crate::namespace::Namespace;

/// Maximum number of hosts in a network.
pub const HOSTS_MAX: usize = 32;

/// Hosts with the indexes `0..hosts`, and a [`Link`] for each ordered pair of hosts.
///
/// A method panics if it gets the index of a host that does not exist. Dropping the network stops
/// the forwarding and deletes the namespaces. It does not end the processes on the hosts.
pub struct Network {
    forwarder: Forwarder,
    namespaces: Vec<Namespace>,
}

impl Network {
    /// Creates `hosts` hosts, with links that have no delay, loss or limit.
    ///
    /// Also deletes the namespaces that ended processes have left behind. The error has the kind
    /// [`ErrorKind::Unsupported`] if this process lacks a privilege, the TUN driver or a program.
    pub fn new(hosts: usize) -> io::Result<Self> {
        if !(1..=HOSTS_MAX).contains(&hosts) {
            let message = format!("invalid number of hosts {hosts}: use 1 to {HOSTS_MAX}");
            return Err(io::Error::new(ErrorKind::InvalidInput, message));
        }
        namespace::delete_stale();
        let created: io::Result<Vec<_>> = (0..hosts).map(Namespace::create).collect();
        let (namespaces, devices) = created?.into_iter().unzip();
        Ok(Self {
            forwarder: Forwarder::start(devices)?,
            namespaces,
        })
    }

    /// Returns the number of hosts.
    pub fn hosts(&self) -> usize {
        self.namespaces.len()
    }

    /// Returns the address of `host`. Host 0 has 10.77.0.1.
    pub fn address(&self, host: usize) -> Ipv4Addr {
        self.namespaces[host].address()
    }

    /// Returns a command that runs `program` on `host`. The ID of the spawned process is that of
    /// `program`.
    pub fn command_on(&self, host: usize, program: impl AsRef<OsStr>) -> Command {
        self.namespaces[host].command(program.as_ref())
    }

    /// Runs `work` in a new thread on `host`, and waits for its result.
    ///
    /// The sockets, threads and processes that `work` creates stay on `host`, even after this call.
    pub fn run_on<T: Send>(&self, host: usize, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        let namespace = &self.namespaces[host];
        thread::scope(|scope| {
            let thread = thread::Builder::new()
                .spawn_scoped(scope, || namespace.enter().map(|()| work()))?;
            thread
                .join()
                .unwrap_or_else(|payload| panic::resume_unwind(payload))
        })
    }

    /// Sets the link from `from` to `to`. Packets in flight keep their time of arrival.
    pub fn set_one_way(&self, from: usize, to: usize, link: Link) {
        self.forwarder.queues()[from][to].link = link;
    }

    /// Sets both links between `a` and `b`.
    pub fn set_between(&self, a: usize, b: usize, link: Link) {
        self.set_one_way(a, b, link);
        self.set_one_way(b, a, link);
    }

    /// Sets all links. This also ends all cuts.
    pub fn set_all(&self, link: Link) {
        self.forwarder
            .queues()
            .iter_mut()
            .flatten()
            .for_each(|queue| queue.link = link);
    }

    /// Cuts all links from and to `host`. No connection is reset.
    pub fn isolate(&self, host: usize) {
        (0..self.hosts()).for_each(|other| self.set_between(host, other, Link::CUT));
    }

    /// Returns the bytes that `from` has sent to `to`, including IP headers and lost packets.
    pub fn sent_bytes(&self, from: usize, to: usize) -> u64 {
        self.forwarder.queues()[from][to].sent_bytes
    }

    /// Returns the packets of all links since the previous call. The first call begins the
    /// recording.
    pub fn record(&self) -> Vec<u8> {
        let mut queues = self.forwarder.queues();
        let take = |queue: &mut link::Queue| queue.recording.replace(Vec::new());
        queues
            .iter_mut()
            .flatten()
            .filter_map(take)
            .flatten()
            .collect()
    }

    /// Measures the time that a datagram takes from `a` to `b` and back. Fails after 10 seconds if
    /// a packet is lost.
    pub fn round_trip(&self, a: usize, b: usize) -> io::Result<Duration> {
        let bind = |host| {
            let socket = self.run_on(host, || UdpSocket::bind((self.address(host), 0)))??;
            socket
                .set_read_timeout(Some(Duration::from_secs(10)))
                .map(|()| socket)
        };
        let near = bind(a)?;
        let far = bind(b)?;
        let begin = Instant::now();
        for (sender, receiver) in [(&near, &far), (&far, &near)] {
            sender.send_to(&[0], receiver.local_addr()?)?;
            receiver.recv(&mut [0]).map_err(|error| {
                io::Error::new(
                    error.kind(),
                    format!("no round trip between hosts {a} and {b}: {error}"),
                )
            })?;
        }
        Ok(begin.elapsed())
    }

    /// Returns true if the forwarding thread has real-time priority, which needs `chrt`. Otherwise,
    /// busy processors add to the delays.
    pub fn is_real_time(&self) -> bool {
        self.forwarder.is_real_time()
    }
}
