//! Tests of `Payload`: serde values and raw bytes round-trip, and invalid bytes are rejected.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use quorate_consensus_api::{Payload, Raw, SerdeSnapshot, Snapshot};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
enum Command {
    Nothing,
    Put { key: String, value: Vec<u8> },
    Many(BTreeMap<i64, Option<bool>>),
}

fn values() -> impl Strategy<Value = Command> {
    prop_oneof![
        Just(Command::Nothing),
        (".{0,12}", prop::collection::vec(any::<u8>(), 0..20))
            .prop_map(|(key, value)| Command::Put { key, value }),
        prop::collection::btree_map(any::<i64>(), any::<Option<bool>>(), 0..6)
            .prop_map(Command::Many),
    ]
}

fn encoded(value: &impl Payload) -> Bytes {
    let mut out = BytesMut::new();
    value.encode(&mut out).expect("the value can be encoded");
    out.freeze()
}

proptest! {
    #[test]
    fn serde_values_round_trip(value in values()) {
        prop_assert_eq!(Command::decode(encoded(&value)), Ok(value));
    }

    #[test]
    fn decode_missing_or_trailing_bytes_fails(value in values(), extra in any::<u8>()) {
        let bytes = encoded(&value);
        for have in 0..bytes.len() {
            prop_assert!(Command::decode(bytes.slice(..have)).is_err());
        }
        let longer = [&bytes[..], &[extra]].concat();
        let refused = Command::decode(longer.into()).expect_err("one byte too many");
        prop_assert_eq!(refused.to_string(), "1 bytes are left over");
    }

    #[test]
    fn decode_random_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..80)) {
        let bytes = Bytes::from(bytes);
        drop(Command::decode(bytes.clone()));
        drop(String::decode(bytes.clone()));
        drop(Vec::<u64>::decode(bytes));
    }

    #[test]
    fn encode_appends_to_existing_bytes(value in values()) {
        let mut out = BytesMut::from(&b"head"[..]);
        value.encode(&mut out).expect("the value can be encoded");
        prop_assert_eq!(out, [b"head", &encoded(&value)[..]].concat());
    }

    #[test]
    fn serde_snapshot_round_trips_and_wrong_length_fails(value in values()) {
        let mut bytes = Vec::new();
        SerdeSnapshot(value.clone()).write_to(&mut bytes).expect("writing to a vector succeeds");
        prop_assert_eq!(SerdeSnapshot::<Command>::read_from(&mut &bytes[..]), Ok(value));
        prop_assert!(SerdeSnapshot::<Command>::read_from(&mut &bytes[..bytes.len() - 1]).is_err());
        bytes.push(0);
        prop_assert!(SerdeSnapshot::<Command>::read_from(&mut &bytes[..]).is_err());
    }
}

#[test]
fn decode_count_beyond_input_fails() {
    let claims_u64_max_elements = Bytes::from_static(b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01");
    assert!(Vec::<u64>::decode(claims_u64_max_elements.clone()).is_err());
    assert!(String::decode(claims_u64_max_elements).is_err());
}

/// The response to a tiny command may repeat a large value 1,000 times, on every replica.
#[test]
fn encode_oversized_value_fails_at_limit() {
    let value = vec![Bytes::from(vec![7; 1 << 20]); 1000];
    let mut out = BytesMut::new();
    let refused = value.encode(&mut out).expect_err("1 GiB exceeds the limit");
    assert_eq!(refused.to_string(), "it takes more than 67108864 bytes");
    assert!(out.len() <= 64 << 20);
    assert!(value[..60].to_vec().encode(&mut BytesMut::new()).is_ok());
}

#[test]
fn raw_bytes_are_not_copied() {
    let bytes = Bytes::from(vec![7; 100]);
    let raw = Raw::decode(bytes.clone()).expect("any bytes are raw");
    assert_eq!(raw.0.as_ptr(), bytes.as_ptr());
    assert_eq!(encoded(&raw), bytes);
    let proposed = raw.into_bytes().expect("raw bytes always encode");
    assert_eq!(proposed.as_ptr(), bytes.as_ptr());
}

/// An untagged enum, whose postcard encoding does not identify the variant.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Ambiguous {
    Number(u64),
    Text(String),
}

#[test]
fn encode_undecodable_value_fails() {
    for value in [Ambiguous::Number(5), Ambiguous::Text("five".to_owned())] {
        assert!(value.encode(&mut BytesMut::new()).is_err());
        let refused = value
            .into_bytes()
            .expect_err("the value does not decode")
            .to_string();
        assert!(
            refused.contains("::Ambiguous`") && refused.contains("`untagged`"),
            "{refused}"
        );
    }
    let bytes = Command::Nothing
        .into_bytes()
        .expect("the earlier failures leave nothing in the buffer");
    assert_eq!(bytes, encoded(&Command::Nothing));
}
