//! Tests of authentication by a shared secret.

use std::time::Duration;

use quorate_consensus_api::health::{Findings, ProblemKind};
use quorate_consensus_api::{Identity, Lane, NodeId, PeerRefusalKind, Transport, TransportEvent};
use quorate_net::Side;
use quorate_net::noise::Initiator;
use quorate_transport_tcp::{Secret, Tcp};
use tokio::net::TcpSocket;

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
        members[at].send(other, Lane::Data, &frame(b"not for you"));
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
    quorate_test_base::files::write_private(&file, &saved);
    let from_file = Secret::from_file(&file).unwrap();
    std::fs::remove_file(&file).unwrap();
    let [mut a, mut b] = pair([Some(from_file), Some(secret(SAME))]).await;
    a.exchange_frames(&mut b).await;
}

/// Returns a hello that offers and requires a proof of the secret.
fn hello_with_secret(me: &Identity, nonce: [u8; 32]) -> Vec<u8> {
    hello_offering(15, me, nonce)
}

fn hello_offering(features: u8, me: &Identity, nonce: [u8; 32]) -> Vec<u8> {
    let mut bytes = hello([1, 1], me, 1);
    let tail = bytes.len() - 40;
    bytes[tail..tail + 8].copy_from_slice(&[features, 0, 0, 0, 2, 0, 0, 0]);
    bytes[tail + 8..].copy_from_slice(&nonce);
    bytes
}

#[tokio::test]
async fn guessed_proof_is_refused_and_nonce_is_fresh() {
    let (mut a, _reserved_port) = alone().await;
    let me = identity(2);
    let mut nonces = Vec::new();
    for _ in 0..2 {
        // The peer sends the same hello each time, and guesses the proof.
        let mut raw_peer =
            RawPeer::dial_with_hello(a.tcp.local_addr(), &hello_with_secret(&me, [7; 32])).await;
        let response = raw_peer.read_frame().await.unwrap();
        assert_eq!(response.kind, HELLO);
        nonces.push(response.head[response.head.len() - 32..].to_vec());
        raw_peer.write(&proof_frame(&[9; 48])).await;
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
    b.send(1, Lane::Data, &frame(b"undisturbed"));
    assert_eq!(a.frame().await, (NodeId(2), frame(b"undisturbed")));
    rogue
        .write(&RawFrame::message(1, b"let me in").bytes())
        .await;
    rogue.wait_closed().await;
    b.send(1, Lane::Data, &frame(b"still")); // on the connection it had
    assert_eq!(a.frame().await, (NodeId(2), frame(b"still")));
    assert_eq!(b.events_within(QUIET_PERIOD).await, []);
}

/// Starts node 1 with a secret, and with an unreachable peer 2, which the test can impersonate.
async fn alone() -> (Member, TcpSocket) {
    let (reserved_port, dead_address) = dead_address();
    let tcp = listen().await.with_peers(1, [(2, dead_address)]);
    let tcp = tcp.with_config(config()).with_secret(secret(SAME));
    (Member::attach(tcp, &identity(1)), reserved_port)
}

fn proof_frame(proof: &[u8]) -> Vec<u8> {
    let frame = RawFrame {
        kind: PROOF,
        sequence: 1,
        ..RawFrame::hello(proof)
    };
    frame.bytes()
}

/// An attacker on the path may append bytes to the last message of a genuine handshake.
#[tokio::test]
async fn unencrypted_frame_after_handshake_is_not_delivered() {
    for travels_with_proof in [true, false] {
        let (mut a, _reserved_port) = alone().await;
        let sent = hello_with_secret(&identity(2), [7; 32]);
        let mut peer = RawPeer::dial_with_hello(a.tcp.local_addr(), &sent).await;
        let received = peer.read_frame().await.unwrap().head;
        let key = secret(SAME).proving_key();
        let (initiator, request) = Initiator::start(&key, &[&sent, &received]).unwrap();
        let mut bytes = proof_frame(&request);
        // The first two bytes count as the length of a record, which this frame completes.
        let forged = |len| RawFrame::message(2, &vec![1; len]).bytes();
        if travels_with_proof {
            bytes.extend(forged(8));
        }
        peer.write(&bytes).await;
        let response = peer.read_frame().await.unwrap().head;
        assert!(initiator.finish(&response).is_some());
        if !travels_with_proof {
            peer.write(&forged(30_000)).await;
        }
        peer.wait_closed().await;
        let events = a.events_within(QUIET_PERIOD).await;
        let is_frame = |event: &TransportEvent| matches!(event, TransportEvent::Frame { .. });
        assert!(!events.iter().any(is_frame), "{events:?}");
    }
}

#[tokio::test]
async fn member_of_last_release_is_refused_by_default() {
    let (a, _reserved_port) = alone().await;
    let sent = hello_offering(7, &identity(2), [7; 32]);
    let mut old = RawPeer::dial_with_hello(a.tcp.local_addr(), &sent).await;
    assert_eq!(old.read_frame().await.unwrap().kind, REFUSAL);
}

#[tokio::test]
async fn member_of_last_release_is_accepted_until_node_refuses_it() {
    let (mut a, _reserved_port) = alone().await;
    a.tcp.refuse_old_members(false);
    let sent = hello_offering(7, &identity(2), [7; 32]);
    let mut old = RawPeer::dial_with_hello(a.tcp.local_addr(), &sent).await;
    let received = old.read_frame().await.unwrap().head;
    let key = secret(SAME).proving_key();
    old.write(&proof_frame(&key.proof(Side::Caller, &sent, &received)))
        .await;
    let proof = old.read_frame().await.unwrap().head;
    assert!(key.is_proof(&proof, Side::Called, &sent, &received));
    old.write(&RawFrame::message(2, b"in the clear").bytes())
        .await;
    assert_eq!(a.frame().await, (NodeId(2), frame(b"in the clear")));

    a.tcp.refuse_old_members(true);
    old.wait_closed().await;
    let mut old = RawPeer::dial_with_hello(a.tcp.local_addr(), &sent).await;
    assert_eq!(old.read_frame().await.unwrap().kind, REFUSAL);
    assert!(a.refusal().await.1.contains("upgrade node 2"));
}

#[tokio::test]
async fn optional_secret_connects_with_and_without_secret_and_names_next_step() {
    for (other, state) in [
        (None, "no connection with it to node 2"),
        (Some(SAME), "all other members have it"),
    ] {
        let configure = |tcp: Tcp, node| match (node, other) {
            (1, _) => tcp.with_optional_secret(secret(SAME)),
            (_, Some(text)) => tcp.with_secret(secret(text)),
            (_, None) => tcp,
        };
        let [mut a, mut b] = Member::pair_with(configure).await;
        a.exchange_frames(&mut b).await;
        let mut findings = Findings::default();
        a.tcp.check_health(&mut findings);
        let [condition] = &findings.conditions[..] else {
            panic!("{findings:?}");
        };
        assert_eq!(condition.kind, ProblemKind::SecretOptional);
        assert!(condition.cause.contains(state), "{condition:?}");
    }
}

#[tokio::test]
async fn optional_secret_refuses_different_secret() {
    let configure = |tcp: Tcp, node| tcp.with_optional_secret(secret(&format!("{SAME} {node}")));
    refuse_each_other(Member::pair_with(configure).await, "different secrets").await;
}
