//! Clients that are slow to read, and requests that panic.

use tokio::io::duplex;
use tokio::join;
use tokio::time::sleep;

use super::*;

/// Sends `first` and then an answer to a client that pauses in between. Returns what it gets.
async fn received_after_a_pause(first: Held, pause: Duration) -> String {
    let (options, (replies, queue)) = (ClientListenerConfig::default(), mpsc::channel(2));
    replies.send((Bytes::from_static(b"first,"), first)).await.unwrap();
    replies.send((Bytes::from_static(b"answer"), Held::Nothing)).await.unwrap();
    drop(replies);
    let (to, mut from) = duplex(b"first,".len());
    let reading = async {
        let mut received = String::new();
        sleep(pause).await;
        from.read_to_string(&mut received).await.unwrap();
        received
    };
    join!(write(Box::new(to), queue, &options), reading).1
}

#[tokio::test(start_paused = true)]
async fn who_takes_a_backup_may_pause_before_its_last_answer_too() {
    let pause = ClientListenerConfig::default().frame_max * 2;
    let permit = Arc::new(Semaphore::new(1)).acquire_owned().await.unwrap();
    assert_eq!(received_after_a_pause(Held::Piece(permit), pause).await, "first,answer");
    assert_eq!(received_after_a_pause(Held::Nothing, pause).await, "first,");
}

#[test]
fn a_change_that_panicked_may_have_happened() {
    for only_reads in [false, true] {
        let (frame, _) = after_panic(7, only_reads);
        let (number, (_, reply), _) = wire::decode_reply(frame.slice(HEADER_BYTES..)).unwrap();
        assert_eq!((number, reply.unwrap_err().may_have_happened()), (7, !only_reads));
    }
}
