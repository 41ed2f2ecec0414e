//! Tests of how `Inbox` treats successive connections of a peer.

use std::pin::pin;

use super::*;

#[test]
fn superseded_connection_delivers_nothing() {
    let inbox = Arc::new(Inbox::default());
    let peer = NodeId(2);
    let old = inbox.inbox_sender(peer, Purpose::Consensus, 1_000);
    assert!(old.deliver(&mut vec![Frame::default()]));
    let bulk = inbox.inbox_sender(peer, Purpose::Bulk, 1_000);
    assert!(
        old.deliver(&mut vec![Frame::default()]),
        "a bulk connection does not revoke the consensus connection"
    );
    let new = inbox.inbox_sender(peer, Purpose::Consensus, 1_000);
    assert!(!old.deliver(&mut vec![Frame::default()]));
    assert!(new.deliver(&mut vec![Frame::default()]));
    assert!(bulk.deliver(&mut vec![Frame::default()]));
    assert_eq!(inbox.state().items.len(), 4);
}

#[test]
fn reconnect_does_not_reset_budget() {
    let inbox = Arc::new(Inbox::default());
    let peer = NodeId(2);
    let mut cx = Context::from_waker(Waker::noop());
    let old = inbox.inbox_sender(peer, Purpose::Consensus, 1);
    assert!(old.deliver(&mut vec![Frame::default()]));
    let new = inbox.inbox_sender(peer, Purpose::Consensus, 1);
    let bulk = inbox.inbox_sender(peer, Purpose::Bulk, 1);
    let mut old_capacity = pin!(old.wait_for_capacity());
    let mut new_capacity = pin!(new.wait_for_capacity());
    assert!(old_capacity.as_mut().poll(&mut cx).is_pending());
    assert!(
        new_capacity.as_mut().poll(&mut cx).is_pending(),
        "the old connection's frames still use the budget"
    );
    assert!(
        pin!(bulk.wait_for_capacity()).poll(&mut cx).is_ready(),
        "each purpose has its own budget"
    );
    let mut items = VecDeque::new();
    inbox.take(&mut items, &cx);
    items.into_iter().for_each(|item| drop(item.release()));
    assert!(old_capacity.poll(&mut cx).is_ready());
    assert!(new_capacity.poll(&mut cx).is_ready(), "both are woken");
}
