//! Models of the TCP transport's `Inbox` and `Outbox`.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::thread;

use quorate_consensus_api::{Frame, Lane, NodeId, TransportEvent};

use crate::config::TcpConfig;
use crate::hello::Purpose;
use crate::transport::inbox::{Inbox, InboxSender, Item};
use crate::transport::outbox::Outbox;
use crate::worker::block_on::block_on;

models! {
    inbox_exhausted_budget_pauses_reader_until_release: [3, 4],
    inbox_old_connection_delivers_nothing_after_new_connection: [2, 3],
    outbox_frames_and_ping_wake_dialer: [3, 4],
}

fn frame(text: &'static str) -> Frame {
    Frame {
        head: text.into(),
        ..Frame::default()
    }
}

/// Returns the sender of a new connection. Each frame exhausts the budget.
fn connect(inbox: &Arc<Inbox>) -> InboxSender {
    inbox.inbox_sender(NodeId(2), Purpose::Consensus, 1)
}

/// Delivers a frame and waits for capacity, like a connection's reader.
fn read(sender: &InboxSender, text: &'static str) {
    if sender.deliver(&mut vec![frame(text)]) {
        block_on(sender.wait_for_capacity());
    }
}

/// Waits for frames, and releases their budget.
fn receive(inbox: &Inbox) -> Vec<Frame> {
    let mut items = VecDeque::new();
    block_on(poll_fn(|cx| {
        inbox.take(&mut items, cx);
        if items.is_empty() {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    }));
    let frames = items
        .into_iter()
        .map(Item::release)
        .map(|event| match event {
            TransportEvent::Frame { frame, .. } => frame,
            other => panic!("{other:?} is no frame"),
        });
    frames.collect()
}

fn inbox_exhausted_budget_pauses_reader_until_release() {
    let inbox = Arc::<Inbox>::default();
    let sender = connect(&inbox);
    thread::spawn(move || ["first", "second"].map(|text| read(&sender, text)));
    assert_eq!(receive(&inbox), [frame("first")]);
    assert_eq!(receive(&inbox), [frame("second")]);
}

/// Both connections share a budget, so both may wait for the same release.
fn inbox_old_connection_delivers_nothing_after_new_connection() {
    let inbox = Arc::<Inbox>::default();
    let old = connect(&inbox);
    let reconnected = inbox.clone();
    let readers = [
        thread::spawn(move || read(&old, "old")),
        thread::spawn(move || read(&connect(&reconnected), "new")),
    ];
    while receive(&inbox).last() != Some(&frame("new")) {}
    readers
        .into_iter()
        .for_each(|reader| reader.join().unwrap());
    let mut late = VecDeque::new();
    inbox.take(&mut late, &Context::from_waker(Waker::noop()));
    assert!(late.is_empty());
}

fn outbox_frames_and_ping_wake_dialer() {
    let outbox = Arc::new(Outbox::new(&TcpConfig::default()));
    let of_node = outbox.clone();
    let of_timer = outbox.clone();
    let sent = ["first", "second"].map(|text| (Lane::Control, frame(text)));
    let queued = sent.clone();
    thread::spawn(move || queued.map(|(lane, frame)| of_node.try_push(lane, frame).unwrap()));
    thread::spawn(move || of_timer.request_ping());
    let mut frames = Vec::new();
    let mut has_pinged = false;
    while frames.len() < sent.len() || !has_pinged {
        has_pinged |= block_on(outbox.take(&mut frames, 1));
    }
    assert_eq!(frames, sent);
}
