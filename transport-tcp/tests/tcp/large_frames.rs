//! Tests of the connection for large frames.

use quorate_consensus_api::{Lane, NodeId, Transport, TransportEvent};

use crate::member::{Member, config, frame, identity};
use crate::raw_peer::{MESSAGE, RawFrame, RawPeer, hello};

/// The offset of the purpose in a hello.
const PURPOSE_AT: usize = 2;

async fn next_message(peer: &mut RawPeer) -> Vec<u8> {
    loop {
        let frame = peer.read_frame().await.unwrap();
        if frame.kind == MESSAGE {
            return frame.head;
        }
    }
}

#[tokio::test]
async fn large_path_is_own_connection() {
    let (mut member, listener) = Member::dialling(config()).await;
    let accept = async |purpose| {
        let (stream, _) = listener.accept().await.unwrap();
        let mut peer = RawPeer { stream };
        assert_eq!(peer.read_frame().await.unwrap().head[PURPOSE_AT], purpose);
        let mut hello = hello([1, 1], &identity(2), 1);
        hello[PURPOSE_AT] = purpose;
        peer.write(&RawFrame::hello(&hello).bytes()).await;
        peer
    };
    let mut consensus = accept(0).await;
    member.until(&TransportEvent::Connected(NodeId(2))).await;
    member.tcp.send_large(NodeId(2), frame(b"large")).unwrap();
    member.send(2, Lane::Data, &frame(b"small"));
    assert_eq!(next_message(&mut consensus).await, b"small");
    assert_eq!(next_message(&mut accept(2).await).await, b"large");
}
