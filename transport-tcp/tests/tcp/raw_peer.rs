//! [`RawPeer`]: a peer that a test drives frame by frame, with valid or invalid bytes. Implemented
//! from `FORMAT.md` without the crate's code, so that the specification and the crate
//! check each other.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_consensus_api::Identity;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

pub(crate) const HELLO: u8 = 1;
pub(crate) const REFUSAL: u8 = 2;
pub(crate) const MESSAGE: u8 = 3;
pub(crate) const PING: u8 = 4;
pub(crate) const PONG: u8 = 5;

const TIMEOUT: Duration = Duration::from_secs(20);

/// The fields of a frame, which a test may set to invalid values.
#[derive(Clone)]
pub(crate) struct RawFrame {
    pub(crate) version: u8,
    pub(crate) kind: u8,
    pub(crate) flags: u16,
    pub(crate) lane: u8,
    pub(crate) head: Vec<u8>,
    pub(crate) body: Vec<u8>,
    pub(crate) sequence: u32,
}

impl RawFrame {
    pub(crate) fn hello(hello: &[u8]) -> Self {
        let head = hello.to_vec();
        let body = Vec::new();
        Self {
            version: 0,
            kind: HELLO,
            flags: 1,
            lane: 0,
            head,
            body,
            sequence: 0,
        }
    }

    pub(crate) fn message(sequence: u32, head: &[u8]) -> Self {
        let head = head.to_vec();
        let body = Vec::new();
        Self {
            version: 1,
            kind: MESSAGE,
            flags: 1,
            lane: 1,
            head,
            body,
            sequence,
        }
    }

    pub(crate) fn bytes(&self) -> Vec<u8> {
        let mut out = b"qF".to_vec();
        out.extend([self.version, self.kind]);
        out.extend(self.flags.to_le_bytes());
        out.extend([self.lane, 0]);
        out.extend((self.head.len() as u32).to_le_bytes());
        out.extend((self.body.len() as u32).to_le_bytes());
        out.extend(0u32.to_le_bytes());
        out.extend(self.sequence.to_le_bytes());
        let payload = [&self.head[..], &self.body].concat();
        out.extend(crc32c::crc32c(&payload).to_le_bytes());
        out.extend(crc32c::crc32c(&out).to_le_bytes());
        out.extend(payload);
        out
    }
}

/// Encodes the payload of a hello.
pub(crate) fn hello(versions: [u8; 2], me: &Identity, to: u64) -> Vec<u8> {
    let mut out = versions.to_vec();
    out.extend([0, 0]);
    out.extend((64u32 << 20).to_le_bytes());
    out.extend(me.node.0.to_le_bytes());
    out.extend(to.to_le_bytes());
    out.extend(me.store.0.to_le_bytes());
    out.extend(me.incarnation.0.to_le_bytes());
    for name in [me.cluster.as_str(), me.engine.0] {
        out.push(name.len() as u8);
        out.extend(name.as_bytes());
    }
    out.extend(5u32.to_le_bytes()); // offers the features `groups` and `large`
    out.extend([0; 4 + 32]); // no required features, and a zero nonce
    out
}

/// A TCP connection on which a test sends and receives raw frames.
pub(crate) struct RawPeer {
    pub(crate) stream: TcpStream,
}

impl RawPeer {
    pub(crate) async fn dial(address: SocketAddr) -> Self {
        Self {
            stream: TcpStream::connect(address).await.unwrap(),
        }
    }

    /// Connects and sends `hello`.
    pub(crate) async fn dial_with_hello(address: SocketAddr, hello: &[u8]) -> Self {
        let mut raw_peer = Self::dial(address).await;
        raw_peer.write(&RawFrame::hello(hello).bytes()).await;
        raw_peer
    }

    /// Dials and completes the handshake.
    pub(crate) async fn connect_as(address: SocketAddr, me: &Identity, to: u64) -> Self {
        let mut raw_peer = Self::dial_with_hello(address, &hello([1, 1], me, to)).await;
        assert_eq!(raw_peer.read_frame().await.unwrap().kind, HELLO);
        raw_peer
    }

    /// Accepts a connection and completes the handshake as node `me`.
    pub(crate) async fn accept(listener: &TcpListener, me: &Identity, peer: u64) -> Self {
        let (stream, _) = timeout(TIMEOUT, listener.accept()).await.unwrap().unwrap();
        let mut raw_peer = Self { stream };
        assert_eq!(raw_peer.read_frame().await.unwrap().kind, HELLO);
        raw_peer
            .write(&RawFrame::hello(&hello([1, 1], me, peer)).bytes())
            .await;
        raw_peer
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).await.unwrap();
    }

    /// Returns the next frame, or `None` if the other side has closed the connection.
    pub(crate) async fn read_frame(&mut self) -> Option<RawFrame> {
        let mut header = [0; 32];
        let read = timeout(TIMEOUT, self.stream.read_exact(&mut header))
            .await
            .expect("a frame or the end of the stream arrives in time");
        read.ok()?;
        let number = |at: usize| u32::from_le_bytes(header[at..at + 4].try_into().unwrap());
        let mut head = vec![0; number(8) as usize];
        let mut body = vec![0; number(12) as usize];
        self.stream.read_exact(&mut head).await.unwrap();
        self.stream.read_exact(&mut body).await.unwrap();
        let flags = u16::from_le_bytes([header[4], header[5]]);
        let wire = RawFrame {
            version: header[2],
            kind: header[3],
            flags,
            lane: header[6],
            head,
            body,
            sequence: number(20),
        };
        assert_eq!(
            wire.bytes()[..32],
            header,
            "the header matches the specification"
        );
        Some(wire)
    }

    /// Waits until the other side closes.
    pub(crate) async fn wait_closed(&mut self) {
        while self.read_frame().await.is_some() {}
    }
}
