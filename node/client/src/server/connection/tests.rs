//! Tests of slow readers and of panicking requests.

mod concurrency;

use tokio::io::duplex;
use tokio::join;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::*;

/// Writes two frames, the first with the reservation `first`, to a client that starts reading after
/// `pause`. Returns the received text.
async fn received_after_a_pause(first: Reservation, pause: Duration) -> String {
    let config = ClientListenerConfig::default();
    let (replies, queue) = mpsc::channel(2);
    replies
        .send((Bytes::from_static(b"first,"), first))
        .await
        .unwrap();
    replies
        .send((Bytes::from_static(b"answer"), Reservation::Nothing))
        .await
        .unwrap();
    drop(replies);
    let (to, mut from) = duplex(b"first,".len());
    let reading = async {
        let mut received = String::new();
        sleep(pause).await;
        from.read_to_string(&mut received).await.unwrap();
        received
    };
    let executing = AtomicUsize::new(0);
    join!(write(Box::new(to), queue, &config, &executing), reading).1
}

#[tokio::test(start_paused = true)]
async fn slow_backup_reader_still_gets_final_reply() {
    let pause = ClientListenerConfig::default().io_timeout * 2;
    let permit = Arc::new(Semaphore::new(1)).acquire_owned().await.unwrap();
    assert_eq!(
        received_after_a_pause(Reservation::Chunk(permit), pause).await,
        "first,answer"
    );
    assert_eq!(
        received_after_a_pause(Reservation::Nothing, pause).await,
        "first,"
    );
}

#[test]
fn panicked_write_has_unknown_outcome() {
    for is_read_only in [false, true] {
        let (frame, _) = after_panic(7, is_read_only);
        let decoded = wire::decode_reply(frame.slice(HEADER_BYTES..)).unwrap();
        let (_, reply) = decoded.result;
        assert_eq!(
            (decoded.number, reply.unwrap_err().may_have_happened()),
            (7, !is_read_only)
        );
    }
}
