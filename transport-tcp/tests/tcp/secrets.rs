//! Tests of authentication by a shared secret.

use std::time::Duration;

use quorate_consensus_api::{NodeId, PeerRefusalKind, Transport, TransportEvent};
use quorate_transport_tcp::{Secret, Tcp};

use crate::member::{Member, config, dead_address, frame, identity, listen};
use crate::raw_peer::{HELLO, REFUSAL, RawFrame, RawPeer, hello};

const PROOF: u8 = 6;
const QUIET_PERIOD: Duration = Duration::from_millis(300);
const SAME: &str = "the very same secret";

fn secret(text: &str) -> Secret {
    Secret::new(text).unwrap()
}

/// Starts two members with these secrets, without waiting for a connection.
async fn pair(secrets: [Option<Secret>; 2]) -> [Member; 2] {
    let configure = |tcp: Tcp, node: u64| match &secrets[node as usize - 1] {
        Some(secret) => tcp.with_secret(secret.clone()),
        None => tcp,
    };
    Member::pair_with(configure).await
}

/// Asserts that both members report a refusal that contains `text`, that both show it in their
/// status, and that no frame arrives.
async fn refuse_each_other(mut members: [Member; 2], text: &str) {
    for (at, other) in [(0, 2), (1, 1)] {
        members[at].send(
            other,
            quorate_consensus_api::Lane::Data,
            &frame(b"not for you"),
        );
        let (peer, reason) = members[at].refusal().await;
        assert_eq!(peer, Some(NodeId(other)));
        assert!(reason.contains(text), "{reason:?} lacks {text:?}");
        let shown = members[at].tcp.peers()[0].refusal.clone().unwrap();
        assert_eq!(shown.kind, PeerRefusalKind::Secret);
    }
    for member in &mut members {
        for event in member.events_within(QUIET_PERIOD).await {
            let expected = matches!(
                event,
                TransportEvent::Unreachable(_) | TransportEvent::Refused { .. }
            );
            assert!(expected, "{event:?} came after the refusal");
        }
    }
}

#[tokio::test]
async fn same_secret_connects() {
    let [mut a, mut b] = pair([SAME, SAME].map(|text| Some(secret(text)))).await;
    a.exchange_frames(&mut b).await;
}

#[tokio::test]
async fn different_secret_is_refused() {
    let members = pair([SAME, "another secret, alas"].map(|text| Some(secret(text)))).await;
    refuse_each_other(
        members,
        "were given different secrets; give all nodes the same",
    )
    .await;
}

#[tokio::test]
async fn missing_secret_is_refused() {
    let members = pair([Some(secret(SAME)), None]).await;
    refuse_each_other(
        members,
        "node 1 demands proof of a shared secret, and node 2 was given none",
    )
    .await;
}

/// Notepad and PowerShell may save text as UTF-16.
#[tokio::test]
async fn utf_16_secret_file_matches_same_text_in_utf_8() {
    let in_utf_16 = SAME
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect::<Vec<u8>>();
    let saved = [&[0xff, 0xfe][..], &in_utf_16].concat();
    let file =
        std::env::temp_dir().join(format!("quorate-secret-in-utf-16-{}", std::process::id()));
    std::fs::write(&file, &saved).unwrap();
    let from_file = Secret::from_file(&file).unwrap();
    std::fs::remove_file(&file).unwrap();
    let [mut a, mut b] = pair([Some(from_file), Some(secret(SAME))]).await;
    a.exchange_frames(&mut b).await;
}

/// Returns a hello that offers and requires a proof of the secret.
fn hello_with_secret(me: &quorate_consensus_api::Identity, nonce: [u8; 32]) -> Vec<u8> {
    let mut bytes = hello([1, 1], me, 1);
    let tail = bytes.len() - 40;
    bytes[tail..tail + 8].copy_from_slice(&[7, 0, 0, 0, 2, 0, 0, 0]);
    bytes[tail + 8..].copy_from_slice(&nonce);
    bytes
}

#[tokio::test]
async fn guessed_proof_is_refused_and_nonce_is_fresh() {
    let (_reserved_port, dead_address) = dead_address();
    let tcp = listen()
        .await
        .with_peers(1, [(2, dead_address)])
        .with_config(config());
    let mut a = Member::attach(tcp.with_secret(secret(SAME)), &identity(1));
    let me = identity(2);
    let mut nonces = Vec::new();
    for _ in 0..2 {
        // The peer sends the same hello each time, and guesses the proof.
        let mut raw_peer =
            RawPeer::dial_with_hello(a.tcp.local_addr(), &hello_with_secret(&me, [7; 32])).await;
        let response = raw_peer.read_frame().await.unwrap();
        assert_eq!(response.kind, HELLO);
        nonces.push(response.head[response.head.len() - 32..].to_vec());
        raw_peer
            .write(
                &RawFrame {
                    kind: PROOF,
                    sequence: 1,
                    ..RawFrame::hello(&[9; 32])
                }
                .bytes(),
            )
            .await;
        let refusal = raw_peer.read_frame().await.unwrap();
        assert_eq!(
            (refusal.kind, refusal.head[0]),
            (REFUSAL, 9),
            "the node sends no proof before the peer's proof is valid"
        );
        raw_peer.wait_closed().await;
    }
    assert_ne!(nonces[0], nonces[1], "each connection has a fresh nonce");
    assert!(a.refusal().await.1.contains("different secrets"));
}

#[tokio::test]
async fn unauthenticated_connection_does_not_displace_peer() {
    let [mut a, mut b] = pair([SAME, SAME].map(|text| Some(secret(text)))).await;
    a.exchange_frames(&mut b).await;
    // A process that claims to be a newer incarnation of node 2 replaces neither its connection nor
    // its incarnation.
    let mut rogue = RawPeer::dial_with_hello(
        a.tcp.local_addr(),
        &hello_with_secret(&identity(2), [7; 32]),
    )
    .await;
    assert_eq!(rogue.read_frame().await.unwrap().kind, HELLO);
    b.send(1, quorate_consensus_api::Lane::Data, &frame(b"undisturbed"));
    assert_eq!(a.frame().await, (NodeId(2), frame(b"undisturbed")));
    rogue
        .write(&RawFrame::message(1, b"let me in").bytes())
        .await;
    rogue.wait_closed().await;
    b.send(1, quorate_consensus_api::Lane::Data, &frame(b"still")); // on the connection it had
    assert_eq!(a.frame().await, (NodeId(2), frame(b"still")));
    assert_eq!(b.events_within(QUIET_PERIOD).await, []);
}
