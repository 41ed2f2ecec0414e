//! Fuzzes a running transport: replays mutated recordings of a connection after a valid handshake.

use quorate_consensus_api::{Identity, Lane, NodeId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Duration, timeout};

use crate::member::{Member, config, dead_address, frame, identity, listen};
use crate::raw_peer::{HELLO, RawFrame, RawPeer, hello};

/// Number of replayed connections.
const REPLAYS: u64 = 300;

// The size of a frame header and the offsets of its fields, as specified in `FORMAT.md`.
const HEADER_BYTES: usize = 32;
const HEAD_LENGTH_AT: usize = 8;
const BODY_LENGTH_AT: usize = 12;
const PAYLOAD_CHECKSUM_AT: usize = 24;
const HEADER_CHECKSUM_AT: usize = 28;

/// Records the bytes that a member sends on a consensus connection, starting with its hello.
async fn recorded() -> Vec<u8> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    let mut member = Member::start(listen().await, &identity(2), &[(1, at)], config());
    for number in 0..20_u8 {
        let lane = if number % 3 == 0 {
            Lane::Control
        } else {
            Lane::Data
        };
        member.send(1, lane, &frame(&vec![number; usize::from(number) * 40]));
    }
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut bytes = vec![0; HEADER_BYTES];
    stream.read_exact(&mut bytes).await.unwrap();
    let mut rest = vec![0; usize::from(bytes[HEAD_LENGTH_AT])];
    stream.read_exact(&mut rest).await.unwrap();
    bytes.extend(rest);
    stream
        .write_all(&RawFrame::hello(&hello([1, 1], &identity(1), 2)).bytes())
        .await
        .unwrap();
    while bytes.len() < 7_600 {
        let mut more = [0; 4_096];
        let read = stream.read(&mut more).await.unwrap();
        bytes.extend_from_slice(&more[..read]);
    }
    bytes
}

/// Returns the next number of a deterministic generator (LCG).
fn next_random(seed: &mut u64) -> usize {
    *seed = seed
        .wrapping_mul(6_364_136_223_846_793_005)
        .wrapping_add(1_442_695_040_888_963_407);
    (*seed >> 33) as usize
}

/// Mutates the bytes after the hello. Repairs the checksums in half of the cases.
fn mutated(session: &[u8], hello_len: usize, seed: &mut u64) -> Vec<u8> {
    let mut bytes = session.to_vec();
    for _ in 0..=next_random(seed) % 4 {
        let at = hello_len + next_random(seed) % (bytes.len() - hello_len);
        match next_random(seed) % 4 {
            0 => bytes[at] ^= 1 << (next_random(seed) % 8),
            1 => bytes[at..].fill(next_random(seed) as u8),
            2 => bytes.truncate(at + 1),
            _ => {
                let repeated = bytes[at..].to_vec();
                bytes.extend(repeated);
            }
        }
    }
    if next_random(seed).is_multiple_of(2) {
        let mut at = hello_len;
        while at + HEADER_BYTES <= bytes.len() {
            let number =
                |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize;
            let end = (at + HEADER_BYTES)
                .saturating_add(number(at + HEAD_LENGTH_AT))
                .saturating_add(number(at + BODY_LENGTH_AT))
                .min(bytes.len());
            let payload = crc32c::crc32c(&bytes[at + HEADER_BYTES..end]).to_le_bytes();
            bytes[at + PAYLOAD_CHECKSUM_AT..][..4].copy_from_slice(&payload);
            let header = crc32c::crc32c(&bytes[at..at + HEADER_CHECKSUM_AT]).to_le_bytes();
            bytes[at + HEADER_CHECKSUM_AT..][..4].copy_from_slice(&header);
            at = end;
        }
    }
    bytes
}

#[tokio::test]
async fn mutated_traffic_does_not_affect_other_peers() {
    let session = recorded().await;
    let hello_len = HEADER_BYTES + usize::from(session[HEAD_LENGTH_AT]);
    let (_reserved_port, dead_address) = dead_address();
    let mut a = Member::start(
        listen().await,
        &identity(1),
        &[(2, dead_address), (3, dead_address)],
        config(),
    );
    let at = a.tcp.local_addr();
    let honest_identity: Identity = identity(3);
    let mut honest = RawPeer::connect_as(at, &honest_identity, 1).await;
    let mut seed = 7;
    let mut sequence = 0;
    for replay in 0..REPLAYS {
        let bytes = mutated(&session, hello_len, &mut seed);
        let mut peer = TcpStream::connect(at).await.unwrap();
        let _written = peer.write_all(&bytes).await;
        let _ = peer.shutdown().await;
        let mut sent = Vec::new();
        let ended = timeout(Duration::from_secs(20), peer.read_to_end(&mut sent)).await;
        assert!(
            ended.is_ok(),
            "play {replay}: the node did not close the connection after the peer's shutdown"
        );
        assert!(sent.is_empty() || sent[3] == HELLO, "play {replay}");
        // Another peer is still served on its existing connection.
        sequence += 1;
        honest
            .write(&RawFrame::message(sequence, &sequence.to_le_bytes()).bytes())
            .await;
        loop {
            let (from, received) = a.frame().await;
            if from == NodeId(3) {
                assert_eq!(received, frame(&sequence.to_le_bytes()), "play {replay}");
                break;
            }
        }
    }
}
