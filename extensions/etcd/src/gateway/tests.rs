//! Tests of the gateway's schema and conversions. `tests/calls/gateway.rs` compares whole calls
//! with etcd.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::Response;
use hyper::body::Frame;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use prost::Message;
use prost_reflect::{Kind, MessageDescriptor};
use serde_json::{Value, json};
use tonic::body::Body;
use tonic::{Code, Status};

use super::requests::ObjectSplitter;
use super::schema::{POOL, ROUTES};
use super::{from_json, parse_timeout, responses, schema, to_json};
use crate::grpc::framing;
use crate::wire::{Event, KeyValue, LeaseGrantRequest, RangeResponse, WatchResponse};

fn descriptor(name: &str) -> MessageDescriptor {
    POOL.get_message_by_name(&format!("etcdserverpb.{name}"))
        .unwrap()
}

fn framed(message: &impl Message) -> Vec<u8> {
    let mut frame = Vec::new();
    framing::begin_message(message, 0, &mut frame).unwrap();
    frame
}

/// Returns the body of the HTTP response for a gRPC response with these frames.
async fn translated(path: &str, frames: impl Stream<Item = Frame<Bytes>> + Send + 'static) -> Body {
    let response = Response::new(Body::new(StreamBody::new(frames.map(Ok::<_, Status>))));
    responses::translate(response, &schema::method(path).unwrap(), None)
        .await
        .unwrap()
        .into_body()
}

#[test]
fn every_method_has_a_route() {
    for service in POOL.services().filter(|service| service.name() != "Health") {
        // etcd has no route for RangeStream either.
        for method in service
            .methods()
            .filter(|method| method.name() != "RangeStream")
        {
            let is_routed = ROUTES
                .iter()
                .any(|route| schema::method(route.0).is_ok_and(|found| found == method));
            assert!(is_routed, "{}", method.full_name());
        }
    }
}

#[test]
fn every_field_has_a_convertible_type() {
    for field in POOL
        .all_messages()
        .flat_map(|message| message.fields().collect::<Vec<_>>())
    {
        let is_convertible = match field.kind() {
            Kind::Message(_) | Kind::Bytes | Kind::String => !field.is_map(),
            // Lists of numbers are packed, which `to_json` does not decode. The filters of a watch
            // occur only in requests.
            Kind::Bool | Kind::Int64 | Kind::Uint64 | Kind::Uint32 | Kind::Enum(_) => {
                !field.is_list() || field.name() == "filters"
            }
            _ => false,
        };
        assert!(is_convertible, "{}", field.full_name());
    }
}

#[test]
fn integer_that_may_be_rounded_is_rejected() {
    let id = |id: &str| {
        let encoded = from_json::encode(
            &descriptor("LeaseGrantRequest"),
            format!(r#"{{"ID":{id}}}"#).as_bytes(),
        );
        encoded
            .ok()
            .map(|encoded| LeaseGrantRequest::decode(&encoded[..]).unwrap().id)
    };
    assert_eq!(id("9223372036854775807"), Some(i64::MAX));
    assert_eq!(id(r#""-9223372036854775808""#), Some(i64::MIN));
    for rejected in [
        "9223372036854775808",
        "9007199254740993.0",
        r#""NaN""#,
        r#""inf""#,
        "1e999",
        "0.5",
    ] {
        assert_eq!(id(rejected), None, "{rejected}");
    }
}

#[test]
fn deeply_nested_request_is_rejected() {
    let json = r#"{"success":[{"request_txn":"#.repeat(100_000);
    let error = from_json::encode(&descriptor("TxnRequest"), json.as_bytes()).unwrap_err();
    assert!(error.message().contains("recursion limit"), "{error}");
}

#[test]
fn streamed_object_above_limit_is_rejected() {
    let mut objects = ObjectSplitter::new(8);
    objects.push(br#"   {"a":12}{"a":123"#);
    assert_eq!(objects.next_object().unwrap().unwrap(), r#"{"a":12}"#);
    assert_eq!(objects.next_object().unwrap(), None);
    objects.push(b"4");
    assert_eq!(
        objects.next_object().unwrap_err().code(),
        Code::ResourceExhausted
    );
}

#[tokio::test]
async fn large_range_is_converted_only_as_the_client_reads() {
    const PAIRS: usize = 1000;
    let pair = KeyValue {
        value: vec![0; 10_000].into(),
        ..KeyValue::default()
    };
    let field = Bytes::from(
        RangeResponse {
            kvs: vec![pair],
            ..RangeResponse::default()
        }
        .encode_to_vec(),
    );
    let mut head = Vec::new();
    framing::begin_message(&(), (PAIRS * field.len()) as u64, &mut head).unwrap();
    let read = Arc::new(AtomicUsize::new(0));
    let counter = read.clone();
    let frames = stream::iter([head.into()])
        .chain(stream::repeat(field).take(PAIRS))
        .map(move |data| {
            counter.fetch_add(1, Ordering::Relaxed);
            Frame::data(data)
        });
    let body = translated("kv/range", frames).await;
    assert!(read.load(Ordering::Relaxed) < 10);
    let json: Value = serde_json::from_slice(&body.collect().await.unwrap().to_bytes()).unwrap();
    assert_eq!(json["kvs"].as_array().unwrap().len(), PAIRS);
}

#[tokio::test]
async fn stream_has_1_chunk_per_message_and_ends_with_its_error() {
    let kv = Some(KeyValue {
        value: vec![0; 1 << 20].into(),
        ..KeyValue::default()
    });
    let event = Event {
        prev_kv: kv.clone(),
        kv,
        ..Event::default()
    };
    let large = WatchResponse {
        events: vec![event],
        ..WatchResponse::default()
    };
    let bytes = [
        framed(&WatchResponse::default()),
        framed(&large),
        framed(&WatchResponse::default()),
    ]
    .concat();
    let mut frames: Vec<_> = bytes
        .chunks(4099)
        .map(|part| Frame::data(Bytes::copy_from_slice(part)))
        .collect();
    frames.push(framing::trailers(&Status::unavailable("no leader")).unwrap());
    let chunks = translated("watch", stream::iter(frames))
        .await
        .into_data_stream();
    let lines: Vec<Value> = chunks
        .map(|chunk| serde_json::from_slice(&chunk.unwrap()).unwrap())
        .collect()
        .await;
    let error = json!({"error": {
        "code": 14, "grpc_code": 14, "http_code": 503, "http_status": "Service Unavailable", "message": "no leader",
    }});
    assert_eq!(
        (lines.len(), &lines[0], &lines[3]),
        (4, &json!({"result": {}}), &error)
    );
}

/// JSON-like text that often is a valid transaction.
fn json_like() -> impl Strategy<Value = String> {
    let tokens = r#"{ } [ ] , : null true -1 1e99 "YQ" "MOD" "\" "key": "compare":[{ "success":[{ "request_txn":{ "target": }]"#;
    vec(
        proptest::sample::select(tokens.split(' ').collect::<Vec<_>>()),
        0..12,
    )
    .prop_map(|tokens| format!("{{{}}}", tokens.concat()))
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn message_survives_conversion_to_json_and_back(
        pairs in vec((vec(any::<u8>(), 0..9), any::<i64>(), -1..3), 0..4),
        cancel_reason in any::<String>(),
        created in any::<bool>(),
    ) {
        let event = |(key, lease, r#type): (Vec<u8>, i64, i32)| {
            Event { r#type, kv: Some(KeyValue { key: key.into(), lease, ..KeyValue::default() }), prev_kv: None }
        };
        let events = pairs.into_iter().map(event).collect();
        let message = WatchResponse { created, cancel_reason, events, ..WatchResponse::default() };
        let mut json = String::new();
        to_json::write_message(descriptor("WatchResponse"), &message.encode_to_vec(), &mut json).unwrap();
        let encoded = from_json::encode(&descriptor("WatchResponse"), json.as_bytes()).unwrap();
        prop_assert_eq!(WatchResponse::decode(&encoded[..]).unwrap(), message);
    }

    #[test]
    fn objects_are_found_whatever_the_chunks(texts in vec(r#"[{}"\\ a]{0,6}"#, 0..5), chunk_bytes in 1..20_usize) {
        let expected: Vec<String> = texts.iter().map(|text| json!({text: {"a": [text]}}).to_string()).collect();
        let mut objects = ObjectSplitter::new(100);
        let mut found = Vec::new();
        for chunk in expected.join("\n").as_bytes().chunks(chunk_bytes) {
            objects.push(chunk);
            while let Some(object) = objects.next_object().unwrap() {
                found.push(String::from_utf8(object.to_vec()).unwrap());
            }
        }
        prop_assert_eq!(found, expected);
    }

    #[test]
    fn any_input_is_rejected_or_becomes_a_valid_message(json in json_like(), timeout in any::<String>()) {
        if let Ok(encoded) = from_json::encode(&descriptor("TxnRequest"), json.as_bytes()) {
            crate::wire::TxnRequest::decode(&encoded[..]).unwrap();
        }
        let mut objects = ObjectSplitter::new(100);
        objects.push(json.as_bytes());
        while let Ok(Some(_)) = objects.next_object() {}
        parse_timeout(&timeout);
    }
}
