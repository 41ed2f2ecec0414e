//! Tests of the priorities and size limits of `Outbox`.

use bytes::Bytes;
use tokio::runtime::Builder;

use super::*;

const ATTEMPTS: usize = 1_000;

fn frame(len: usize) -> Frame {
    Frame {
        head: Bytes::from(vec![0; len]),
        body: Bytes::new(),
    }
}

fn take(outbox: &Outbox, bytes_max: usize) -> Vec<(Lane, usize)> {
    let mut frames = Vec::new();
    let runtime = Builder::new_current_thread().build().unwrap();
    runtime.block_on(outbox.take(&mut frames, bytes_max));
    frames
        .into_iter()
        .map(|(lane, frame)| (lane, frame.len()))
        .collect()
}

/// Queues frames of `len` bytes until a frame is refused. Returns the number of accepted frames.
fn fill(outbox: &Outbox, len: usize) -> usize {
    (0..ATTEMPTS)
        .take_while(|_| outbox.try_push(Lane::Data, frame(len)).is_ok())
        .count()
}

#[test]
fn take_is_bounded_and_prefers_control_lane() {
    let outbox = Outbox::new(&TcpConfig::default());
    for _ in 0..3 {
        outbox.try_push(Lane::Data, frame(1_000)).unwrap();
    }
    assert_eq!(take(&outbox, 1_500), [(Lane::Data, 1_000); 2]);
    outbox.try_push(Lane::Control, frame(10)).unwrap();
    assert_eq!(
        take(&outbox, 1_500),
        [(Lane::Control, 10), (Lane::Data, 1_000)]
    );
}

#[test]
fn queued_bytes_return_to_zero_after_take() {
    let outbox = Outbox::new(&TcpConfig::default().data_queue_bytes_max(10_000));
    for _ in 0..100 {
        assert_ne!(fill(&outbox, 300), ATTEMPTS);
        take(&outbox, usize::MAX);
        assert_eq!(outbox.state().lanes[Lane::Data as usize].bytes, 0);
    }
    assert_eq!(
        fill(&outbox, 0),
        10_000 / FRAME_COST_BYTES,
        "empty frames cost something too"
    );
}

#[test]
fn closed_outbox_drops_and_refuses_frames() {
    let outbox = Outbox::new(&TcpConfig::default());
    outbox.try_push(Lane::Data, frame(1)).unwrap();
    assert!(outbox.close(), "the first close changes the state");
    assert!(
        !outbox.close(),
        "the second close does not change the state"
    );
    assert_eq!(
        outbox.try_push(Lane::Data, frame(2)),
        Err(SendError::Unreachable),
        "the peer is unreachable"
    );
    outbox.open(1_000);
    outbox.try_push(Lane::Data, frame(3)).unwrap();
    assert_eq!(take(&outbox, usize::MAX), [(Lane::Data, 3)]);
}
