//! Tests of HTTP/2 connections, with frames that client libraries do not send on demand.

use std::time::Duration;

use quorate::NodeConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Frame types.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
/// Frame flags.
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Returns an HPACK literal. `start` selects the name from the static table, and whether the field
/// enters the dynamic table.
fn literal(start: &[u8], value: &str) -> Vec<u8> {
    [
        start,
        &[u8::try_from(value.len()).unwrap()],
        value.as_bytes(),
    ]
    .concat()
}

/// Returns the frames of a `Range` call with the encoded field `authority`.
fn range(stream: u32, authority: &[u8], data_flags: u8) -> Vec<u8> {
    let path = literal(b"\x04", "/etcdserverpb.KV/Range");
    let content_type = literal(b"\x0f\x10", "application/grpc");
    let fields = [&b"\x83\x86"[..], &path, authority, &content_type].concat();
    [
        frame(HEADERS, END_HEADERS, stream, &fields),
        frame(DATA, data_flags, stream, b"\0\0\0\0\x03\x0a\x01a"),
    ]
    .concat()
}

/// Sends `frames` at once, and waits until each of `streams` has received a message.
async fn assert_responses(frames: &[u8], mut streams: Vec<u32>) {
    let (_node, url) = super::start_plain(1, NodeConfig::default()).await;
    let mut socket = TcpStream::connect(url.trim_start_matches("http://"))
        .await
        .unwrap();
    let start = [
        &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..],
        &frame(SETTINGS, 0, 0, b""),
    ]
    .concat();
    socket.write_all(&[&start, frames].concat()).await.unwrap();
    while !streams.is_empty() {
        let length_and_kind = timeout(Duration::from_secs(60), socket.read_u32())
            .await
            .unwrap()
            .unwrap();
        let _flags = socket.read_u8().await.unwrap();
        let stream = socket.read_u32().await.unwrap();
        let mut payload = vec![0; length_and_kind as usize >> 8];
        socket.read_exact(&mut payload).await.unwrap();
        let kind = length_and_kind.to_be_bytes()[3];
        assert!(kind != GOAWAY, "{}", payload.escape_ascii());
        assert!(
            kind != RST_STREAM || !streams.contains(&stream),
            "stream {stream} was reset"
        );
        streams.retain(|awaited| kind != DATA || *awaited != stream);
    }
}

#[tokio::test]
async fn burst_of_cancelled_calls_keeps_connection() {
    let authority = literal(b"\x01", "a");
    let cancel = 8_u32.to_be_bytes();
    let cancelled = |stream| {
        [
            range(stream, &authority, 0),
            frame(RST_STREAM, 0, stream, &cancel),
        ]
        .concat()
    };
    let frames: Vec<u8> = (1..6000)
        .step_by(2)
        .flat_map(cancelled)
        .chain(range(6001, &authority, END_STREAM))
        .collect();
    assert_responses(&frames, vec![6001]).await;
}

#[tokio::test]
async fn invalid_authority_is_served_as_literal_and_from_table() {
    for authority in [
        "#initially=[127.0.0.1:2379;127.0.0.2:2379]",
        "http://127.0.0.1:2379",
    ] {
        let indexing = literal(b"\x41", authority);
        let newest_entry = b"\xbe".to_vec();
        let streams: Vec<u32> = (1..800).step_by(2).collect();
        let fields = [&indexing, &newest_entry].into_iter().cycle();
        let frames = streams
            .iter()
            .zip(fields)
            .flat_map(|(stream, field)| range(*stream, field, END_STREAM));
        assert_responses(&frames.collect::<Vec<_>>(), streams).await;
    }
}
