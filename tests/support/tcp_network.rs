//! [`TcpNetwork`]: the TCP transports of the nodes in this process.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use quorate::Tcp;
use quorate::transport::{Peers, TcpListener};

use crate::ports::free_ports;

/// A loopback address for each node, which stays reserved while the node is down.
#[derive(Clone)]
pub struct TcpNetwork(BTreeMap<u64, SocketAddr>);

impl TcpNetwork {
    /// Reserves an address for each of `nodes`.
    pub fn new(nodes: impl IntoIterator<Item = u64>) -> Self {
        let free_address = || SocketAddr::from(([127, 0, 0, 1], free_ports::<1>()[0]));
        Self(nodes.into_iter().map(|id| (id, free_address())).collect())
    }

    /// Returns the address of node `id`.
    pub fn address(&self, id: u64) -> SocketAddr {
        self.0[&id]
    }

    /// Returns the addresses of all nodes.
    pub fn peers(&self) -> Peers {
        Peers::from(&self.0)
    }

    /// Returns the transport of node `id`, which knows the addresses of all nodes.
    pub fn transport(&self, id: u64) -> Tcp {
        self.listen(id).with_peers(id, self.peers())
    }

    /// Listens at the address of node `id`, for a transport that knows other peers or dials
    /// proxies.
    pub fn listen(&self, id: u64) -> TcpListener {
        // A numeric address needs no lookup, so the first poll completes.
        match pin!(Tcp::listen(self.address(id))).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(listener) => listener.expect("the port is free"),
            Poll::Pending => panic!("binding a numeric address waits"),
        }
    }
}
