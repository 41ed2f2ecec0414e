//! [`ThinNetwork`]: TCP transports on connections in memory, with a limited bandwidth to each node.
//! It follows tokio's clock, which may be paused.

use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::Tcp;
use quorate::transport::Incoming;
use quorate_lock::lock;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, copy, duplex, split};
use tokio::time::{Instant, sleep_until};

use crate::duplex_network::{DuplexNetwork, End};

/// The capacity of a sender's socket buffer, which is the default maximum of Linux.
const BUFFER_BYTES: usize = 4 << 20;
/// The connections to a node take turns in sending this many bytes.
const PACKET_BYTES: usize = 16 << 10;
/// Tokio rounds timers up, which must not cost bandwidth.
const ROUNDING: Duration = Duration::from_millis(2);

/// The network of the nodes `1..=nodes`. All connections to a node share its bandwidth.
#[derive(Clone)]
pub struct ThinNetwork {
    connections: DuplexNetwork,
    links: BTreeMap<u64, Arc<Mutex<Link>>>,
}

/// The link to one node.
struct Link {
    megabits_per_second: u64,
    /// The end of the transmission of the last packet.
    busy_until: Instant,
    bytes: usize,
}

impl Link {
    /// Queues a packet, and returns the time of its arrival.
    fn transmit(&mut self, bytes: usize) -> Instant {
        let duration = Duration::from_nanos(bytes as u64 * 8000 / self.megabits_per_second);
        self.busy_until = self.busy_until.max(Instant::now() - ROUNDING) + duration;
        self.bytes += bytes;
        self.busy_until
    }
}

impl ThinNetwork {
    /// Creates a network in which each node receives at most `megabits_per_second`.
    pub fn new(nodes: u64, megabits_per_second: u64) -> Self {
        let link = || Link {
            megabits_per_second,
            busy_until: Instant::now(),
            bytes: 0,
        };
        Self {
            connections: DuplexNetwork::default(),
            links: (1..=nodes)
                .map(|node| (node, Arc::new(Mutex::new(link()))))
                .collect(),
        }
    }

    /// Returns the transport of `node`.
    pub fn transport(&self, node: u64) -> Tcp {
        let (accepted, incoming) = Incoming::channel();
        self.connections
            .listen(&node.to_string(), move |stream| accepted.send(stream));
        let peers: Vec<_> = self.links.keys().map(|id| (*id, id.to_string())).collect();
        let network = self.clone();
        Tcp::from_incoming(node, &peers, incoming.trusted())
            .with_dialer(move |address: String| ready(network.connect(&address)))
    }

    /// Returns the number of bytes that `node` has received on the connections that others dialled.
    pub fn bytes_received(&self, node: u64) -> usize {
        lock(&self.links[&node]).bytes
    }

    fn connect(&self, address: &str) -> io::Result<DuplexStream> {
        let far = self.connections.connect(address)?;
        let link = self.links[&address.parse().map_err(io::Error::other)?].clone();
        let (near, buffer) = duplex(BUFFER_BYTES);
        tokio::spawn(forward(buffer, far, link));
        Ok(near)
    }
}

/// Forwards a connection until one end closes it. Only the dialler's bytes take time.
async fn forward(near: DuplexStream, far: End, link: Arc<Mutex<Link>>) -> io::Result<()> {
    let (mut from_near, mut to_near) = split(near);
    let (mut from_far, mut to_far) = split(far);
    let send = async {
        let mut packet = vec![0; PACKET_BYTES];
        while let bytes @ 1.. = from_near.read(&mut packet).await? {
            let arrival = lock(&link).transmit(bytes);
            sleep_until(arrival).await;
            to_far.write_all(&packet[..bytes]).await?;
            to_far.flush().await?;
        }
        Ok(())
    };
    tokio::select! {
        sent = send => sent,
        received = copy(&mut from_far, &mut to_near) => received.map(drop),
    }
}
