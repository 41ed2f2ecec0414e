//! The forms of `wire!` that quorate's own crates use, and the encodings of fields.

use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::internal::{
    Encoding, Flag, List, Map, Optional, Padded, Plain, Rest, Text, Unused, ZeroIsNone, Zeros,
};
use quorate_consensus_api::{MessageError, Wire, wire};

#[derive(PartialEq, Debug)]
enum Sample {
    Empty,
    Named(String),
    Switch { is_on: bool },
}

wire!(enum Sample {
    1 + Zeros<2> => Empty {},
    2 + Unused<1> => Named { 0: name as Rest },
} put(out) {
    Self::Switch { is_on } => {
        9_u8.put(out);
        3 + u8::from(*is_on)
    }
} take(from) {
    kind @ (3 | 4) => {
        u8::take(from)?;
        Self::Switch { is_on: kind == 4 }
    }
});

#[derive(PartialEq, Debug)]
struct Foreign {
    number: u8,
    is_set: bool,
}

struct ForeignFields;

wire!(ForeignFields for Foreign { is_set as Flag, number });

fn decode<E: Encoding<T>, T>(bytes: &'static [u8]) -> Result<T, MessageError> {
    E::take(&mut Bytes::from_static(bytes))
}

/// Asserts that `value` and `bytes` correspond. The encoding is appended to earlier bytes.
fn assert_bytes<E: Encoding<T>, T: PartialEq + Debug>(value: T, bytes: &'static [u8]) {
    let mut out = BytesMut::from("earlier");
    E::put(&value, &mut out);
    assert_eq!(out[..], [b"earlier", bytes].concat());
    assert_eq!(decode::<E, T>(bytes), Ok(value));
}

#[test]
fn enum_is_encoded_as_kind_padding_and_fields() {
    assert_bytes::<Plain, _>(Sample::Empty, b"\x01\0\0");
    assert_bytes::<Plain, _>(Sample::Named("ab".into()), b"\x02\0ab");
    assert_bytes::<Plain, _>(Sample::Switch { is_on: true }, b"\x04\x09");
    assert_eq!(
        decode::<Plain, Sample>(b"\x05"),
        Err(MessageError("unknown kind of Sample"))
    );
}

#[test]
fn nonzero_padding_is_accepted_only_if_unused() {
    assert!(decode::<Plain, Sample>(b"\x01\0\x01").is_err());
    assert_eq!(
        decode::<Plain, _>(b"\x02\x01a"),
        Ok(Sample::Named("a".into()))
    );
}

#[test]
fn foreign_struct_is_encoded_in_order_of_table() {
    assert_bytes::<ForeignFields, _>(
        Foreign {
            number: 7,
            is_set: true,
        },
        b"\x01\x07",
    );
    assert_eq!(
        decode::<ForeignFields, _>(b"\x02\x07"),
        Ok(Foreign {
            number: 7,
            is_set: true
        })
    );
}

#[test]
fn option_has_three_encodings() {
    assert_bytes::<Optional, _>(Some(7_u8), b"\x01\x07");
    assert_bytes::<Optional, _>(None::<u8>, b"\0");
    assert_bytes::<Padded, _>(Some(7_u8), b"\x01\x07");
    assert_bytes::<Padded, _>(None::<u8>, b"\0\0");
    assert_bytes::<ZeroIsNone, _>(Some(7_u8), b"\x07");
    assert_bytes::<ZeroIsNone, _>(None::<u8>, b"\0");
}

#[test]
fn collections_begin_with_count() {
    assert_bytes::<List<Text>, _>(vec!["ab".to_owned()], b"\x01\0\0\0\x02\0\0\0ab");
    assert_bytes::<Map<Plain, Flag>, _>(BTreeMap::from([(7_u8, true)]), b"\x01\0\0\0\x07\x01");
}

#[test]
fn count_or_length_beyond_input_is_rejected() {
    let forged = b"\xff\xff\xff\xff\x01";
    assert!(decode::<List<Plain>, Vec<[u8; 4096]>>(forged).is_err());
    assert!(decode::<Map<Plain, Plain>, BTreeMap<u8, u8>>(forged).is_err());
    assert!(decode::<Text, String>(forged).is_err());
}

#[test]
fn rest_shares_buffer_and_consumes_input() {
    let message = Bytes::from_static(b"payload");
    let mut from = message.clone();
    let payload: Bytes = Rest::take(&mut from).unwrap();
    assert_eq!((payload.as_ptr(), from.len()), (message.as_ptr(), 0));
}
