//! Tests of the transport on connections that the service supplies and dials.

use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::poll_fn;
use quorate_consensus_api::{Frame, Lane, NodeId, Transport, TransportError, TransportEvent};
use quorate_test_base::duplex_network::DuplexNetwork;
use quorate_transport_tcp::{ByteStream, Dialer, Incoming, Secret, Tcp};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::captured_log;
use crate::member::{Member, bytes, config, identity};

const URLS: [(u64, &str); 2] = [
    (1, "memory://one.example/members"),
    (2, "memory://two.example/members"),
];
const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the transport of `node`, which listens at `address` of `network`.
fn transport_at(network: &DuplexNetwork, node: u64, address: &str) -> Tcp {
    captured_log::start();
    let (sender, incoming) = Incoming::channel();
    network.listen(address, move |stream| sender.send(stream));
    Tcp::from_incoming(node, URLS, incoming.trusted())
        .with_dialer(network.dialer())
        .with_config(config())
}

fn start(network: &DuplexNetwork, node: u64, configure: impl FnOnce(Tcp) -> Tcp) -> Member {
    Member::attach(
        configure(transport_at(network, node, URLS[node as usize - 1].1)),
        &identity(node),
    )
}

/// Starts nodes 1 and 2 on in-memory connections, with `configure` applied to each transport.
pub(crate) fn pair_in_memory(configure: impl Fn(Tcp, u64) -> Tcp) -> [Member; 2] {
    let network = DuplexNetwork::default();
    [1, 2].map(|node| start(&network, node, |tcp| configure(tcp, node)))
}

/// Starts nodes 1 and 2 on Unix sockets in `directory`, with `configure` applied to each transport.
#[cfg(unix)]
pub(crate) fn pair_on_unix_sockets(
    directory: &std::path::Path,
    configure: impl Fn(Tcp, u64) -> Tcp,
) -> [Member; 2] {
    use tokio::net::{UnixListener, UnixStream};

    let peers = [1, 2].map(|node| (node, format!("{}/node {node}.sock", directory.display())));
    peers.clone().map(|(node, path)| {
        let tcp = Tcp::from_incoming(node, &peers, UnixListener::bind(path).unwrap());
        let tcp = tcp
            .with_dialer(UnixStream::connect::<String>)
            .with_config(config());
        Member::attach(configure(tcp, node), &identity(node))
    })
}

/// Waits until nodes 1 and 2 are connected, and asserts that small and large frames arrive.
pub(crate) async fn assert_frames_arrive([one, two]: &mut [Member; 2]) {
    for member in [&*one, &*two] {
        timeout(TIMEOUT, member.until_open())
            .await
            .expect("the members connect");
    }
    one.exchange_frames(two).await;
    let large = Frame {
        head: bytes(100, 1),
        body: bytes(300_000, 2),
    };
    one.send(2, Lane::Data, &large);
    assert_eq!(two.frame().await, (NodeId(1), large));
}

fn secret(byte: u8) -> Secret {
    Secret::new([byte; 32]).unwrap()
}

#[tokio::test]
async fn bound_tcp_listener_works_with_default_dialer() {
    let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listeners = [(1, bind().await), (2, bind().await)];
    let peers = listeners
        .each_ref()
        .map(|(node, listener)| (*node, listener.local_addr().unwrap()));
    let mut members = listeners.map(|(node, listener)| {
        Member::attach(Tcp::from_incoming(node, peers, listener), &identity(node))
    });
    assert_eq!(members[0].tcp.local_addr(), peers[0].1);
    assert!(members[0].tcp.check_address(URLS[0].1).is_err());
    assert_frames_arrive(&mut members).await;
}

#[tokio::test]
async fn in_memory_streams_admit_only_same_secret() {
    assert_frames_arrive(&mut pair_in_memory(|tcp, _| tcp.with_secret(secret(1)))).await;
    for member in &mut pair_in_memory(|tcp, node| tcp.with_secret(secret(node as u8))) {
        let (_, reason) = member.refusal().await;
        assert!(reason.contains("secret"), "{reason}");
    }
}

#[cfg(unix)]
#[tokio::test]
async fn unix_sockets_with_secret_carry_frames() {
    let directory = tempfile::tempdir().unwrap();
    assert_frames_arrive(&mut pair_on_unix_sockets(directory.path(), |tcp, _| {
        tcp.with_secret(secret(1))
    }))
    .await;
}

#[tokio::test]
async fn peer_restarted_at_new_url_is_reached_after_set_address() {
    let network = DuplexNetwork::default();
    let mut members = [1, 2].map(|node| start(&network, node, |tcp| tcp));
    assert_eq!(
        members[0].tcp.advertised_address().as_deref(),
        Some(URLS[0].1)
    );
    assert_frames_arrive(&mut members).await;
    let [mut one, two] = members;
    drop(two);
    one.until(&TransportEvent::Unreachable(NodeId(2))).await;
    let moved = "memory://Elsewhere/a path?b=c";
    let two = Member::attach(transport_at(&network, 2, moved), &identity(2));
    one.tcp
        .set_address(NodeId(2), &one.tcp.check_address(moved).unwrap());
    assert_frames_arrive(&mut [one, two]).await;
}

#[tokio::test]
async fn dialer_that_fails_hangs_or_panics_is_retried() {
    let network = DuplexNetwork::default();
    let attempts = AtomicUsize::new(0);
    let connections = network.clone();
    let unreliable = move |address: String| {
        let attempt = attempts.fetch_add(1, Relaxed);
        let connections = connections.clone();
        async move {
            match attempt {
                0 => Err(io::Error::other("the proxy is down")),
                1 => pending().await,
                2 => panic!("a bug in the dialer"),
                _ => connections.connect(&address),
            }
        }
    };
    let config = config().connect_timeout(Duration::from_millis(500));
    let one = start(&network, 1, |tcp| {
        tcp.with_dialer(unreliable).with_config(config)
    });
    assert_frames_arrive(&mut [one, start(&network, 2, |tcp| tcp)]).await;
}

#[tokio::test(start_paused = true)]
async fn error_of_dialer_reaches_operator() {
    let failing = async |_: String| Err::<ByteStream, _>(io::Error::other("the tunnel is closed"));
    let _one = start(&DuplexNetwork::default(), 1, |tcp| tcp.with_dialer(failing));
    sleep(config().idle_timeout * 2).await;
    assert_eq!(
        captured_log::lines_with(&["WARN", URLS[1].1, "the tunnel is closed"]),
        1
    );
}

/// A dialer that accepts only absolute paths.
struct Paths;

#[async_trait]
impl Dialer for Paths {
    async fn dial(&self, _: &str) -> io::Result<ByteStream> {
        pending().await
    }

    fn check_address(&self, address: &str) -> Result<String, TransportError> {
        let path = Some(address.trim().to_owned()).filter(|path| path.starts_with('/'));
        path.ok_or_else(|| TransportError("write an absolute path".to_owned()))
    }
}

#[tokio::test]
async fn dialer_validates_configured_and_entered_addresses() {
    let transport = |peers: [(u64, &str); 2]| {
        Tcp::from_incoming(1, peers, Incoming::channel().1.trusted()).with_dialer(Paths)
    };
    let refused = transport([(1, "/a"), (2, "b")])
        .attach(&identity(1))
        .unwrap_err();
    assert_eq!(
        refused.0,
        "node 2 cannot be dialled: write an absolute path"
    );
    let tcp = Member::attach(transport([(1, "a"), (2, "/b")]), &identity(1)).tcp;
    assert_eq!(tcp.advertised_address(), None);
    assert_eq!(tcp.check_address(" /c ").unwrap(), "/c");
    assert!(tcp.check_address("10.0.0.1:7000").is_err());
}

#[tokio::test]
async fn errors_and_end_of_incoming_close_no_connection() {
    let network = DuplexNetwork::default();
    let (sender, mut receiver) = mpsc::unbounded_channel();
    (0..3).for_each(|_| {
        sender
            .send(Err(io::Error::other("out of descriptors")))
            .unwrap();
    });
    network.listen(URLS[0].1, move |stream| {
        sender
            .send(Ok(stream))
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    });
    // The stream ends after the errors and the two connections of node 2.
    let connections = futures::StreamExt::take(poll_fn(move |cx| receiver.poll_recv(cx)), 3 + 2);
    let one = Tcp::from_incoming(1, URLS, Incoming::new(connections).trusted())
        .with_dialer(network.dialer());
    let two = start(&network, 2, |tcp| tcp);
    let mut members = [Member::attach(one, &identity(1)), two];
    assert_frames_arrive(&mut members).await;
    assert!(network.connect(URLS[0].1).is_err(), "the stream has ended");
    assert_frames_arrive(&mut members).await;
    for warning in ["out of descriptors", "incoming connections has ended"] {
        assert!(
            captured_log::lines_with(&["WARN", warning]) > 0,
            "{warning}"
        );
    }
}

#[tokio::test]
async fn silent_streams_beyond_limit_are_closed_and_block_no_peer() {
    let network = DuplexNetwork::default();
    let config = config()
        .handshakes_max(4)
        .handshake_timeout(Duration::from_secs(3600));
    let one = start(&network, 1, |tcp| tcp.with_config(config));
    let mut silent = [(); 10].map(|()| network.connect(URLS[0].1).unwrap());
    for stream in &mut silent[..6] {
        assert_eq!(
            timeout(TIMEOUT, stream.read(&mut [0]))
                .await
                .unwrap()
                .unwrap(),
            0
        );
    }
    assert_frames_arrive(&mut [one, start(&network, 2, |tcp| tcp)]).await;
}
