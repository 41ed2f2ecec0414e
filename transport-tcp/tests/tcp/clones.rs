//! Tests with two processes that run on copies of the same disk.

use quorate_consensus_api::{NodeId, PeerRefusalKind, Transport, TransportEvent};

use crate::member::{Member, config, identity, listen};
use crate::raw_peer::RawPeer;

#[tokio::test]
async fn clone_of_a_running_member_is_refused_with_both_addresses() {
    let (mut a, mut original) = Member::connected_pair(config()).await;
    a.exchange_frames(&mut original).await;
    let mut clone = Member::start(
        listen().await,
        &identity(2),
        &[(1, a.tcp.local_addr())],
        config(),
    );
    let at_original = original.tcp.local_addr();
    let at_clone = clone.tcp.local_addr();
    for reason in [a.refusal().await.1, clone.refusal().await.1] {
        assert!(
            reason.contains(&format!("the member runs at {at_original}")),
            "{reason}"
        );
        assert!(
            reason.contains(&format!("stop the process at {at_clone}")),
            "{reason}"
        );
    }
    assert_eq!(
        clone.tcp.peers()[0].refusal.as_ref().unwrap().kind,
        PeerRefusalKind::SameNode
    );
    a.exchange_frames(&mut original).await;
    assert_eq!(
        [&a, &original].map(|member| member.tcp.peers()[0].refusal.clone()),
        [None, None]
    );
}

/// The member's machine has lost power, so its connections stay open.
#[tokio::test]
async fn moved_member_with_unresponsive_old_process_is_admitted() {
    let (mut a, listener) = Member::dialling(config()).await;
    let old = identity(2);
    let at_a = a.tcp.local_addr();
    let _accepted = RawPeer::accept(&listener, &old, 1).await;
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    let mut inbound = RawPeer::connect_as(at_a, &old, 1).await;
    let _moved = RawPeer::connect_as(at_a, &identity(2), 1).await;
    inbound.wait_closed().await;
}

/// The clone was admitted while this node could not reach the original.
#[tokio::test]
async fn original_responding_at_its_address_replaces_clone() {
    let (mut a, at_a, _reserved_port) = Member::alone().await;
    let mut original = Member::start(listen().await, &identity(2), &[(1, at_a)], config());
    original.until(&TransportEvent::Connected(NodeId(1))).await;
    let mut clone = Member::start(listen().await, &identity(2), &[(1, at_a)], config());
    let at_original = original.tcp.local_addr().to_string();
    let at_clone = clone.tcp.local_addr().to_string();
    let (_, reason) = original.refusal().await;
    assert!(
        reason.contains(&at_original) && reason.contains(&at_clone),
        "{reason}"
    );

    a.tcp.set_address(NodeId(2), &at_original);
    a.until(&TransportEvent::Connected(NodeId(2))).await;
    original.until(&TransportEvent::Connected(NodeId(1))).await;
    assert!(
        clone
            .refusal()
            .await
            .1
            .contains(&format!("stop the process at {at_clone}"))
    );
    a.exchange_frames(&mut original).await;
}
