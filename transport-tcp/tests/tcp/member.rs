//! [`Member`]: a test fixture that drives a transport as a node would.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{
    ClusterName, ConnectionState, EngineName, Frame, Identity, Incarnation, Lane, NodeId, StoreId,
    Transport, TransportEvent,
};
use quorate_test_base::wait::eventually;
use quorate_transport_tcp::{Listener, Tcp, TcpConfig};
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::timeout;

/// Generous timeout, which only a failing test reaches.
const TIMEOUT: Duration = Duration::from_secs(20);

/// An attached transport.
pub(crate) struct Member {
    pub(crate) tcp: Tcp,
}

/// Returns the identity of a new incarnation of `node`.
pub(crate) fn identity(node: u64) -> Identity {
    static INCARNATIONS: AtomicU64 = AtomicU64::new(1);
    Identity {
        cluster: ClusterName::new("orchard").unwrap(),
        node: NodeId(node),
        engine: EngineName("raft"),
        store: StoreId(node.into()),
        incarnation: Incarnation(INCARNATIONS.fetch_add(1, Ordering::Relaxed)),
    }
}

/// Returns a configuration with a short backoff, which keeps the tests fast.
pub(crate) fn config() -> TcpConfig {
    TcpConfig::default()
        .backoff_min(Duration::from_millis(2))
        .backoff_max(Duration::from_millis(20))
}

pub(crate) async fn listen() -> Listener {
    crate::captured_log::start();
    Tcp::listen("127.0.0.1:0").await.unwrap()
}

/// Returns an address without a listener. The socket reserves the port, which another test could
/// otherwise bind.
pub(crate) fn dead_address() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

pub(crate) fn bytes(len: usize, seed: usize) -> Bytes {
    (0..len).map(|at| (at * 31 + seed) as u8).collect()
}

pub(crate) fn frame(head: &[u8]) -> Frame {
    Frame {
        head: Bytes::copy_from_slice(head),
        body: Bytes::new(),
    }
}

impl Member {
    pub(crate) fn start(
        listener: Listener,
        identity: &Identity,
        peers: &[(u64, SocketAddr)],
        config: TcpConfig,
    ) -> Self {
        Self::attach(
            listener
                .with_peers(identity.node, peers)
                .with_config(config),
            identity,
        )
    }

    /// Attaches a transport that the test has configured itself.
    pub(crate) fn attach(mut tcp: Tcp, identity: &Identity) -> Self {
        tcp.attach(identity).unwrap();
        Self { tcp }
    }

    /// Starts nodes 1 and 2 as peers, with `configure` applied to each transport.
    pub(crate) async fn pair_with(configure: impl Fn(Tcp, u64) -> Tcp) -> [Self; 2] {
        let a = listen().await;
        let b = listen().await;
        let peers = [(1, a.local_addr()), (2, b.local_addr())];
        [(a, 1), (b, 2)].map(|(listener, node)| {
            let tcp = listener.with_peers(node, peers).with_config(config());
            Self::attach(configure(tcp, node), &identity(node))
        })
    }

    /// Starts node 1 with an unreachable peer 2, which the test can impersonate. Also returns the
    /// address of node 1, and the socket that reserves the address of node 2.
    pub(crate) async fn alone() -> (Self, SocketAddr, TcpSocket) {
        let (reserved_port, dead_address) = dead_address();
        let member = Self::start(listen().await, &identity(1), &[(2, dead_address)], config());
        let address = member.tcp.local_addr();
        (member, address, reserved_port)
    }

    /// Starts node 1. Also returns the listener at which node 1 dials node 2, which the test
    /// impersonates.
    pub(crate) async fn dialling(config: TcpConfig) -> (Self, TcpListener) {
        let peer = TcpListener::bind("127.0.0.1:0").await.unwrap();
        (
            Self::start(
                listen().await,
                &identity(1),
                &[(2, peer.local_addr().unwrap())],
                config,
            ),
            peer,
        )
    }

    /// Starts nodes 1 and 2 as peers, without waiting for a connection.
    pub(crate) async fn pair(config: TcpConfig) -> (Self, Self) {
        Self::pair_as([identity(1), identity(2)], config).await
    }

    pub(crate) async fn pair_as(identities: [Identity; 2], config: TcpConfig) -> (Self, Self) {
        let a = listen().await;
        let b = listen().await;
        let peers = [(1, a.local_addr()), (2, b.local_addr())];
        let a = Self::start(a, &identities[0], &peers, config.clone());
        let b = Self::start(b, &identities[1], &peers, config);
        (a, b)
    }

    /// Starts nodes 1 and 2 as peers, and waits until both are connected.
    pub(crate) async fn connected_pair(config: TcpConfig) -> (Self, Self) {
        let (mut a, mut b) = Self::pair(config).await;
        a.until(&TransportEvent::Connected(NodeId(2))).await;
        b.until(&TransportEvent::Connected(NodeId(1))).await;
        (a, b)
    }

    pub(crate) fn send(&mut self, to: u64, lane: Lane, frame: &Frame) {
        self.tcp.send(NodeId(to), lane, frame.clone()).unwrap();
    }

    pub(crate) async fn next(&mut self) -> TransportEvent {
        let next = poll_fn(|cx| self.tcp.poll_arrival(cx));
        timeout(TIMEOUT, next)
            .await
            .expect("an event arrives in time")
    }

    /// Waits for the event `awaited`, and discards earlier events.
    pub(crate) async fn until(&mut self, awaited: &TransportEvent) {
        while self.next().await != *awaited {}
    }

    /// Waits until the connection to the first peer is open.
    pub(crate) async fn until_open(&self) {
        eventually("the connection opens", async || {
            self.tcp.peers()[0].reach == ConnectionState::Open
        })
        .await;
    }

    /// Returns the next frame, and discards other events.
    pub(crate) async fn frame(&mut self) -> (NodeId, Frame) {
        loop {
            if let TransportEvent::Frame { from, frame } = self.next().await {
                return (from, frame);
            }
        }
    }

    /// Returns the next refusal, and discards other events.
    pub(crate) async fn refusal(&mut self) -> (Option<NodeId>, String) {
        loop {
            if let TransportEvent::Refused { peer, reason } = self.next().await {
                return (peer, reason);
            }
        }
    }

    /// Sends a frame in each direction between node 1 (`self`) and node 2, and asserts that both
    /// frames arrive.
    pub(crate) async fn exchange_frames(&mut self, other: &mut Self) {
        self.send(2, Lane::Data, &frame(b"there"));
        assert_eq!(other.frame().await, (NodeId(1), frame(b"there")));
        other.send(1, Lane::Bulk, &frame(b"and back"));
        assert_eq!(self.frame().await, (NodeId(2), frame(b"and back")));
    }

    /// Returns all events that arrive within `wait`.
    pub(crate) async fn events_within(&mut self, wait: Duration) -> Vec<TransportEvent> {
        let mut events = Vec::new();
        let gather = async {
            loop {
                events.push(poll_fn(|cx| self.tcp.poll_arrival(cx)).await);
            }
        };
        let _: Result<(), _> = timeout(wait, gather).await;
        events
    }
}
