//! Tests of compressed requests.

use std::io::Write;
use std::net::SocketAddr;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body_util::Full;
use hyper::Request;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use quorate::NodeConfig;
use quorate_etcd::wire::request_op::Request as Operation;
use quorate_etcd::wire::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
};
use quorate_etcd::{PortServices, ServerConfig};
use tokio::net::TcpStream;
use tonic::codec::BufferSettings;
use tonic::{Code, Status, Streaming};
use tonic_prost::ProstDecoder;

async fn serve(config: ServerConfig) -> SocketAddr {
    let services = PortServices::Everything;
    let member = super::first_member(1, NodeConfig::default(), &config, services, None);
    member.await.1
}

fn framed(flag: u8, content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(content.len()).unwrap().to_be_bytes();
    [&[flag][..], &length, content].concat()
}

fn gzip(message: &impl Message) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(&message.encode_to_vec()).unwrap();
    framed(1, &encoder.finish().unwrap())
}

fn put(value_bytes: usize) -> PutRequest {
    PutRequest {
        key: "a".into(),
        value: vec![7; value_bytes].into(),
        ..PutRequest::default()
    }
}

/// Sends `messages` in a call with this `grpc-encoding`, and returns the first `count` responses.
async fn call<A: Message + Default + 'static>(
    address: SocketAddr,
    (method, encoding): (&str, &str),
    messages: Vec<u8>,
    count: usize,
) -> Result<Vec<A>, Status> {
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream)
        .await
        .unwrap();
    tokio::spawn(connection);
    let request = Request::post(format!("http://{address}/etcdserverpb.{method}"))
        .header("content-type", "application/grpc")
        .header("grpc-encoding", encoding)
        .body(Full::new(Bytes::from(messages)))
        .unwrap();
    let (head, body) = sender.send_request(request).await.unwrap().into_parts();
    if let Some(refusal) = Status::from_header_map(&head.headers) {
        return Err(refusal);
    }
    let decoder = ProstDecoder::<A>::new(BufferSettings::default());
    let mut stream = Streaming::new_response(decoder, body, head.status, None, None);
    let mut responses = Vec::new();
    for _ in 0..count {
        responses.push(stream.message().await?.unwrap());
    }
    Ok(responses)
}

const PUT: (&str, &str) = ("KV/Put", "gzip");
const RENEW: (&str, &str) = ("Lease/LeaseKeepAlive", "gzip");

#[tokio::test]
async fn gzip_request_is_served_in_unary_calls_and_streams() {
    let address = serve(ServerConfig::default()).await;
    let request = gzip(&put(100_000));
    call::<PutResponse>(address, PUT, request, 1).await.unwrap();
    let range = RangeRequest {
        key: "a".into(),
        ..RangeRequest::default()
    };
    let found = call::<RangeResponse>(address, ("KV/Range", "gzip"), gzip(&range), 1).await;
    assert_eq!(found.unwrap()[0].kvs[0].value, put(100_000).value);
    let transaction = TxnRequest {
        success: vec![RequestOp {
            request: Some(Operation::RequestPut(put(1))),
        }],
        ..TxnRequest::default()
    };
    let done = call::<TxnResponse>(address, ("KV/Txn", "gzip"), gzip(&transaction), 1).await;
    assert_eq!(done.unwrap()[0].responses.len(), 1);

    let grant = gzip(&LeaseGrantRequest { ttl: 600, id: 5 });
    call::<LeaseGrantResponse>(address, ("Lease/LeaseGrant", "gzip"), grant, 1)
        .await
        .unwrap();
    // A client may leave single messages uncompressed.
    let renewal = LeaseKeepAliveRequest { id: 5 };
    let plain = framed(0, &renewal.encode_to_vec());
    let messages = [plain, gzip(&renewal), gzip(&renewal)].concat();
    for renewed in call::<LeaseKeepAliveResponse>(address, RENEW, messages, 3)
        .await
        .unwrap()
    {
        assert_eq!((renewed.id, renewed.ttl), (5, 600));
    }
}

#[tokio::test]
async fn gzip_request_too_large_or_invalid_is_refused() {
    let address = serve(ServerConfig::default().request_bytes_max(1000)).await;
    let large = gzip(&put(600_000));
    let with_end = |mut message: Vec<u8>, end: &[u8]| {
        message.truncate(message.len() - end.len());
        [&message[..], end].concat()
    };
    let small = gzip(&put(1));
    let size = u32::try_from(put(1).encoded_len()).unwrap().to_le_bytes();
    let understated = with_end(large.clone(), &size);
    let wrong_checksum = with_end(small.clone(), &[[0; 4], size].concat());
    let two_streams = framed(1, &small[5..].repeat(2));
    for (messages, words) in [
        (large, "too large"),
        (understated, "cannot be decompressed"),
        (wrong_checksum, "cannot be decompressed"),
        (two_streams, "cannot be decompressed"),
        (small[..small.len() - 1].to_vec(), "cannot be decompressed"),
    ] {
        for method in [PUT, RENEW] {
            let refused = call::<()>(address, method, messages.clone(), 1).await;
            let refusal = refused.unwrap_err();
            assert!(refusal.message().contains(words), "{method:?}: {refusal}");
        }
    }
    let refused = call::<()>(address, ("KV/Put", "snappy"), small, 1).await;
    let refusal = refused.unwrap_err();
    assert_eq!(refusal.code(), Code::Unimplemented);
    assert!(refusal.message().contains("use gzip"), "{refusal}");
}

#[tokio::test]
async fn gzip_message_beyond_budget_is_refused_before_decompression() {
    let address = serve(ServerConfig::default().memory_bytes(Some(8 << 20))).await;
    let refused = call::<()>(address, RENEW, gzip(&put(1 << 20)), 1).await;
    let refusal = refused.unwrap_err();
    assert!(refusal.message().contains("too many requests"), "{refusal}");
}
