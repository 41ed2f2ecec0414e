//! A client listener under foreign protocols, invalid input, and too many clients.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use quorate::client::{ClientRequest, Endpoint, Remote};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::engine::Engine;
use quorate::machine::{Index, Payload, SessionId};
use quorate::storage::SessionOp;
use quorate::{Client, Error, ReadLevel};
use quorate_tests::wait::eventually;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::served::{Counter, LONG, Served};

fn client_config() -> ClientConfig {
    ClientConfig::default().request_timeout(Duration::from_secs(20))
}

fn handshake(cluster: &str) -> Vec<u8> {
    [b"qrclnt01", &[cluster.len() as u8][..], cluster.as_bytes()].concat()
}

/// Connects to member 1 and completes the handshake.
async fn connected(cluster: &Served) -> TcpStream {
    let mut stream = TcpStream::connect(cluster.address(1)).await.unwrap();
    stream.write_all(&handshake("counters")).await.unwrap();
    assert_eq!(stream.read_u8().await.unwrap(), 0);
    stream
}

/// Returns all bytes that the listener sends before it closes the connection.
async fn read_until_closed(stream: &mut TcpStream) -> Vec<u8> {
    let mut received = Vec::new();
    // A reset also counts as closed.
    let _ = stream.read_to_end(&mut received).await;
    received
}

pub(crate) async fn invalid_input_is_refused_and_listener_stays_open<E: Engine>() {
    let cluster = Served::start::<E>(ClientListenerConfig::default()).await;
    let address = cluster.address(1);
    let mut invalid: Vec<Vec<u8>> = vec![
        b"GET / HTTP/1.1\r\nHost: here\r\n\r\n".to_vec(),
        vec![0xff; 4096],
    ];
    let frames: [&[u8]; 5] = [
        &[0xff; 64],                                          // a length beyond all limits
        &[9, 0, 0, 0, 1, 2, 3, 4, 0, 0, 0, 0, 0, 0, 0, 0, 1], // a wrong checksum
        &[0; 8],                      // an empty frame with a valid checksum
        &[1, 0, 0, 0, 0, 0, 0, 0, 7], // too short
        &[64, 0, 0, 0, 0, 0, 0, 0],   // a header without a body
    ];
    invalid.extend(frames.map(|frame| [handshake("counters"), frame.to_vec()].concat()));
    for bytes in invalid {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let _ = stream.write_all(&bytes).await;
        let _ = stream.shutdown().await;
        assert!(
            read_until_closed(&mut stream).await.len() <= 1,
            "at most the handshake response"
        );
    }
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&handshake("others")).await.unwrap();
    let refusal = String::from_utf8_lossy(&read_until_closed(&mut stream).await).into_owned();
    assert!(
        refusal.contains("it belongs to the cluster counters, not to others"),
        "{refusal}"
    );
    assert!(
        cluster.client(client_config()).execute(&1).await.is_ok(),
        "the port still serves"
    );
}

pub(crate) async fn incomplete_request_delays_no_other_client<E: Engine>() {
    let small_budget = ClientListenerConfig::default().bytes_max(1 << 20);
    let cluster = Served::start::<E>(small_budget).await;
    let member = [(1_u64, cluster.address(1).to_string())];
    let client: Client<Counter> =
        Client::with_config(Remote::members("counters", member), client_config());
    client.execute(&1).await.unwrap();
    let mut silent = Vec::new();
    for sent_bytes in [0, 0, 64 << 10, 64 << 10] {
        let header = [(8_u32 << 20).to_le_bytes(), [0; 4]].concat();
        let mut stream = TcpStream::connect(cluster.address(1)).await.unwrap();
        stream
            .write_all(&[handshake("counters"), header, vec![0; sent_bytes]].concat())
            .await
            .unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), 0);
        silent.push(stream);
    }
    // Let the listener read the headers.
    tokio::time::sleep(Duration::from_millis(100)).await;
    let answered = tokio::time::timeout(Duration::from_secs(3), client.execute(&1)).await;
    assert_eq!(
        answered
            .expect("the incomplete requests do not delay the command")
            .unwrap()
            .0,
        2
    );
}

/// Encodes a session request in the client wire format.
fn in_session(number: u64, op: SessionOp, command: &[u8]) -> Vec<u8> {
    let mut contents = number.to_le_bytes().to_vec();
    contents.push(1);
    op.encode(&mut contents);
    contents.extend(command);
    let bit = |crc: u32, _| (crc >> 1) ^ (0x82f6_3b78 & (crc & 1).wrapping_neg());
    let crc32c = !contents
        .iter()
        .fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), bit));
    [
        &(contents.len() as u32).to_le_bytes()[..],
        &crc32c.to_le_bytes(),
        &contents,
    ]
    .concat()
}

/// Reads the next response, and returns its kind and its payload.
async fn reply(stream: &mut TcpStream) -> (u8, Bytes) {
    let len = stream.read_u32_le().await.unwrap() as usize;
    let mut contents = vec![0; 4 + len];
    stream.read_exact(&mut contents).await.unwrap();
    let leader = 4 + 8 + 1;
    let kind = leader + 1 + 8 * usize::from(contents[leader]);
    (contents[kind], Bytes::from(contents).slice(kind + 1..))
}

pub(crate) async fn unread_responses_are_dropped_and_can_be_retried<E: Engine>() {
    const COMMANDS: u64 = 10;
    const DROPPED: u8 = 6;
    let io_timeout = Duration::from_secs(60);
    let small_budget = ClientListenerConfig::default()
        .answers_bytes_max(1 << 20)
        .io_timeout(io_timeout);
    let cluster = Served::start::<E>(small_budget).await;
    let member = [(1_u64, cluster.address(1).to_string())];
    let client: Client<Counter> =
        Client::with_config(Remote::members("counters", member), client_config());
    client.execute(&0).await.unwrap();

    let mut stream = connected(&cluster).await;
    stream
        .write_all(&in_session(
            0,
            SessionOp::Open {
                idle_max_ms: 60_000,
            },
            &[],
        ))
        .await
        .unwrap();
    let (_, mut opened) = reply(&mut stream).await;
    opened.advance(8);
    let session = SessionId {
        index: Index(opened.get_u64_le()),
        offset: opened.get_u32_le(),
    };
    let mut command = BytesMut::new();
    LONG.encode(&mut command).unwrap();
    let request = |sequence| {
        in_session(
            sequence,
            SessionOp::Command {
                session,
                sequence,
                acknowledged: 1,
            },
            &command,
        )
    };
    for sequence in 1..=COMMANDS {
        stream.write_all(&request(sequence)).await.unwrap();
    }
    let count = async || {
        client
            .query(&())
            .await
            .expect("other clients get their responses")
    };
    eventually("all commands are applied", async || {
        count().await >= COMMANDS * LONG
    })
    .await;
    let mut dropped = 0;
    for _ in 1..=COMMANDS {
        dropped += u64::from(reply(&mut stream).await.0 == DROPPED);
    }
    assert!(
        dropped > 0,
        "20 MiB of responses were queued despite a limit of 1 MiB"
    );
    for sequence in 1..=COMMANDS {
        stream.write_all(&request(sequence)).await.unwrap();
        assert_ne!(reply(&mut stream).await.0, DROPPED);
    }
    assert_eq!(
        client.query(&()).await,
        Ok(COMMANDS * LONG),
        "each command was applied once"
    );
}

pub(crate) async fn unreachable_member_delays_no_read<E: Engine>() {
    let cluster = Served::start::<E>(ClientListenerConfig::default()).await;
    cluster.client(client_config()).execute(&1).await.unwrap();
    let members = [
        (1_u64, "127.0.0.1:1".to_owned()),
        (2, cluster.address(2).to_string()),
    ];
    let long = client_config().backoff(Duration::from_secs(10));
    let client: Client<Counter> = Client::with_config(Remote::members("counters", members), long);
    for _ in 0..4 {
        let answered = tokio::time::timeout(Duration::from_secs(5), client.query(&())).await;
        assert_eq!(answered.expect("the other member is asked at once"), Ok(1));
    }
}

pub(crate) async fn clients_beyond_the_limit_are_refused_with_a_reason<E: Engine>() {
    let few = ClientListenerConfig::default().connections_max(1);
    let cluster = Served::start::<E>(few).await;
    let _first = connected(&cluster).await;
    let mut second = TcpStream::connect(cluster.address(1)).await.unwrap();
    second.write_all(&handshake("counters")).await.unwrap();
    let refusal = String::from_utf8_lossy(&read_until_closed(&mut second).await).into_owned();
    assert!(
        refusal.contains("has reached its limit of clients"),
        "{refusal}"
    );
    assert!(
        cluster.client(client_config()).execute(&1).await.is_ok(),
        "another member takes the client"
    );
}

pub(crate) async fn listener_with_extreme_options_serves_or_fails_to_open<E: Engine>() {
    let many = ClientListenerConfig::default().requests_max(usize::MAX);
    let cluster = Served::start::<E>(many).await;
    assert!(cluster.client(client_config()).execute(&1).await.is_ok());
    let nobody = ClientListenerConfig::default().connections_max(0);
    let refused = nobody
        .open("127.0.0.1:0", cluster.node(1).clone())
        .await
        .unwrap_err();
    assert!(
        refused
            .to_string()
            .contains("connections_max is 0; it may be 1 or more"),
        "{refused}"
    );
}

/// A failure of the client's machine does not close the connection, so the listener needs
/// keepalive.
pub(crate) async fn idle_connection_has_keepalive<E: Engine>() {
    let cluster = Served::start::<E>(ClientListenerConfig::default()).await;
    let stream = connected(&cluster).await;
    #[cfg(target_os = "linux")]
    eventually("the connection has a keepalive timer", async || {
        quorate_tests::keepalive::is_probed(cluster.address(1), stream.local_addr().unwrap())
    })
    .await;
}

pub(crate) async fn member_errors_reach_client<E: Engine>() {
    let cluster = Served::start::<E>(ClientListenerConfig::default()).await;
    let mut stream = TcpStream::connect(cluster.address(1)).await.unwrap();
    drop(stream.write_all(&handshake("counters")).await);
    for id in 2..=3 {
        cluster.node(id).shutdown().await;
    }
    let short_deadline = ClientConfig::default().request_timeout(Duration::from_secs(4));
    let refused = cluster.client(short_deadline.clone()).query(&()).await;
    assert!(
        matches!(refused, Err(Error::NoLeader { .. })),
        "{refused:?}"
    );
    let refused = cluster
        .client(short_deadline)
        .execute(&1)
        .await
        .unwrap_err();
    // The client could not even open a session.
    assert!(!refused.may_have_happened(), "{refused}");
}

pub(crate) async fn silent_unauthenticated_connections_block_no_client<E: Engine>() {
    // No timeout expires during this test.
    let io_timeout = Duration::from_secs(3600);
    let config = ClientListenerConfig::default()
        .connections_max(1)
        .io_timeout(io_timeout);
    let cluster = Served::start::<E>(config).await;
    let mut unauthenticated = Vec::new();
    for _ in 0..64 {
        unauthenticated.push(TcpStream::connect(cluster.address(1)).await.unwrap());
    }
    let member = [(1_u64, cluster.address(1).to_string())];
    let client: Client<Counter> =
        Client::with_config(Remote::members("counters", member), client_config());
    assert_eq!(client.execute(&1).await.unwrap().0, 1);
    let received = tokio::time::timeout(
        Duration::from_secs(20),
        read_until_closed(&mut unauthenticated[0]),
    )
    .await;
    assert_eq!(received.expect("the oldest connection is closed"), b"");
}

pub(crate) async fn client_awaiting_response_is_not_idle<E: Engine>() {
    let idle_timeout = Duration::from_millis(200);
    let cluster =
        Served::start::<E>(ClientListenerConfig::default().idle_timeout(idle_timeout)).await;
    for id in 2..=3 {
        cluster.node(id).shutdown().await;
    }
    // The response is delayed while the node waits for a leader.
    let member = Remote::new("counters", cluster.address(1).to_string());
    let query = ClientRequest::Query {
        level: ReadLevel::Linearizable,
        query: Bytes::new(),
    };
    let answer = member.ask(query).await;
    assert!(
        matches!(answer, Err(Error::NoLeader { waited, .. }) if waited > idle_timeout),
        "{answer:?}"
    );
}
