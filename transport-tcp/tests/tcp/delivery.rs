//! Tests that frames arrive intact, in order, and by lane priority.

use bytes::Bytes;
use quorate_consensus_api::{Frame, Lane, NodeId, Transport};

use crate::member::{Member, bytes, config, frame};

#[tokio::test]
async fn frames_arrive_intact_and_in_order() {
    let (mut a, mut b) = Member::connected_pair(config()).await;
    let sizes = [
        (0, 0),
        (1, 0),
        (0, 1),
        (3, 5),
        (100, 16_384),
        (16_385, 1),
        (70_000, 70_000),
        (0, 10 << 20),
        (10 << 20, 7),
    ];
    let frames: Vec<Frame> = (sizes.iter().enumerate())
        .map(|(seed, (head, body))| Frame {
            head: bytes(*head, seed),
            body: bytes(*body, seed + 1),
        })
        .collect();
    for lane in [Lane::Control, Lane::Data, Lane::Bulk] {
        for frame in &frames {
            a.send(2, lane, frame);
            assert_eq!(b.frame().await, (NodeId(1), frame.clone()));
        }
        for frame in &frames {
            a.send(2, Lane::Data, frame);
        }
        for frame in &frames {
            assert_eq!(b.frame().await.1, *frame);
        }
    }
}

#[tokio::test]
async fn frames_sent_before_the_first_connection_arrive() {
    let (mut a, mut b) = Member::pair(config()).await;
    a.send(2, Lane::Control, &frame(b"early"));
    assert_eq!(b.frame().await.1, frame(b"early"));
    b.send(1, Lane::Data, &frame(b"answer"));
    assert_eq!(a.frame().await, (NodeId(2), frame(b"answer")));
}

#[tokio::test]
async fn control_overtakes_queued_data() {
    let (mut a, mut b) = Member::connected_pair(config()).await;
    // No await between the sends, so that the writer finds all frames queued.
    for at in 0..100 {
        a.send(2, Lane::Data, &frame(&[at]));
    }
    a.send(2, Lane::Control, &frame(b"urgent"));
    assert_eq!(b.frame().await.1, frame(b"urgent"));
    for at in 0..100 {
        assert_eq!(b.frame().await.1, frame(&[at]));
    }
}

#[tokio::test]
async fn control_overtakes_data_under_backpressure() {
    let (mut a, mut b) = Member::connected_pair(config().inbox_bytes_max(1)).await;
    let data = Frame {
        head: Bytes::new(),
        body: bytes(256 << 10, 0),
    };
    let mut sent = 0;
    while a.tcp.send(NodeId(2), Lane::Data, data.clone()).is_ok() {
        sent += 1;
        assert!(sent < 1_000, "a queue of 64 MiB took 250 MiB");
        tokio::task::yield_now().await; // lets the writer fill the socket
    }
    a.send(2, Lane::Control, &frame(b"urgent"));
    let mut before = 0;
    while b.frame().await.1 != frame(b"urgent") {
        before += 1;
    }
    println!("{before} of {sent} data frames were on their way already");
    assert!(
        before < sent / 2,
        "{before} of {sent} data frames came before the control frame"
    );
}

#[tokio::test]
async fn bulk_lane_does_not_delay_data_lane() {
    let (mut a, mut b) = Member::connected_pair(config().inbox_bytes_max(1)).await;
    let chunk = Frame {
        head: Bytes::new(),
        body: bytes(1 << 20, 0),
    };
    for _ in 0..60 {
        a.send(2, Lane::Bulk, &chunk);
    }
    assert_eq!(b.frame().await.1, chunk);
    a.send(2, Lane::Data, &frame(b"entry"));
    let mut chunks = 1;
    while b.frame().await.1 == chunk {
        chunks += 1;
    }
    assert!(
        chunks < 60,
        "the entry must arrive before the last snapshot chunk"
    );
    while chunks < 60 {
        assert_eq!(b.frame().await.1, chunk);
        chunks += 1;
    }
}

/// Uses several threads and small queues, so that a lost wake-up would hang the test.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn concurrent_traffic_in_both_directions_keeps_order() {
    let small = config()
        .data_queue_bytes_max(8_000)
        .bulk_queue_bytes_max(8_000)
        .inbox_bytes_max(2_000);
    let (a, b) = Member::connected_pair(small).await;
    let a = tokio::spawn(exchange_frames(a, 2));
    let b = tokio::spawn(exchange_frames(b, 1));
    tokio::try_join!(a, b).unwrap();
}

/// Sends numbered frames on two lanes, receives the same number from `other`, and checks the order
/// within each lane.
async fn exchange_frames(mut member: Member, other: u64) -> Member {
    const COUNT: u32 = 20_000;
    let mut sent = 0;
    let mut received = 0;
    let mut due = [0, 1];
    while sent < COUNT || received < COUNT {
        let lane = [Lane::Data, Lane::Bulk][(sent % 2) as usize];
        let numbered = Frame {
            head: bytes((sent % 90) as usize, 0),
            body: frame(&sent.to_le_bytes()).head,
        };
        if sent < COUNT && member.tcp.send(NodeId(other), lane, numbered).is_ok() {
            sent += 1;
        } else if received < COUNT {
            let (_, frame) = member.frame().await;
            let number = u32::from_le_bytes(frame.body[..].try_into().unwrap());
            let due = &mut due[(number % 2) as usize];
            assert_eq!(
                (number, frame.head),
                (*due, bytes((number % 90) as usize, 0))
            );
            *due += 2;
            received += 1;
        } else {
            tokio::task::yield_now().await;
        }
    }
    member
}
