//! Tests of the limits of depth and decoded size, in each encoding.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{DecodeBudget, DecodeLimit, Payload};

const TOO_LARGE: Result<usize, DecodeLimit> = Err(DecodeLimit::Size {
    bytes_max: 64 << 20,
});

/// Returns the decoded size of `bytes`, or the limit that they exceed.
fn size<T: Payload>(bytes: impl Into<Bytes>) -> Result<usize, DecodeLimit> {
    let bytes = bytes.into();
    let budget = DecodeBudget::new(bytes.len());
    match T::decode_limited(bytes, &budget) {
        Ok(_) => Ok(budget.decoded_bytes()),
        Err(error) => {
            let limit = budget.exceeded().ok_or(&error).unwrap();
            assert!(error.0.ends_with(limit.remedy()), "{error}");
            Err(limit)
        }
    }
}

fn size_of_value<T: Payload>(value: T) -> Result<usize, DecodeLimit> {
    size::<T>(value.into_bytes().unwrap())
}

/// Returns the encoding of a list of `len` elements that are each encoded as `element`.
fn list(len: usize, element: &[u8]) -> Vec<u8> {
    [postcard::to_allocvec(&len).unwrap(), element.repeat(len)].concat()
}

#[derive(PartialEq, Serialize, Deserialize)]
struct Row {
    a: Option<String>,
    b: Option<String>,
    c: Option<String>,
    d: Option<String>,
}

#[derive(PartialEq, Serialize, Deserialize)]
struct Chain(Option<Box<Chain>>);

#[derive(Serialize, Deserialize)]
enum Tree {
    Leaf,
    Newtype(Box<Tree>),
    Tuple(Box<Tree>, ()),
    Struct { inner: Box<Tree> },
    List(Vec<Tree>),
    Map(BTreeMap<(), Tree>),
}

#[test]
fn depth_is_limited_for_each_kind_of_recursion() {
    let kinds: [(&[u8], usize); 5] = [
        (&[1], 255),
        (&[2], 255),
        (&[3], 255),
        (&[4, 1], 127),
        (&[5, 1], 127),
    ];
    for (level, levels_max) in kinds {
        let tree = |levels| size::<Tree>([level.repeat(levels), vec![0]].concat());
        assert!(
            tree(levels_max).is_ok(),
            "{level:?}: {:?}",
            tree(levels_max)
        );
        assert_eq!(tree(levels_max + 1), Err(DecodeLimit::Depth));
        assert_eq!(tree(1_000_000), Err(DecodeLimit::Depth));
    }
    assert_eq!(size::<Chain>(vec![1; 1_000_000]), Err(DecodeLimit::Depth));
}

#[test]
fn large_levels_stop_before_stack_overflows() {
    #[derive(Serialize, Deserialize)]
    struct Heavy(Option<[[u64; 32]; 32]>, Option<Box<Heavy>>);

    let bytes = [[0, 1].repeat(120), vec![0, 0]].concat();
    // An optimised decoder may need less stack. In no build does it overflow.
    assert!(matches!(
        size::<Heavy>(bytes),
        Ok(_) | Err(DecodeLimit::Stack)
    ));
}

#[test]
fn decoded_size_counts_elements_and_boxes() {
    assert_eq!(size_of_value((7_u64, "text".to_owned(), [1_u8; 32])), Ok(0));
    assert_eq!(size_of_value(vec![7_u64; 100]), Ok(800));
    assert_eq!(size_of_value(vec![(7_u64, 7_u64); 100]), Ok(1600));
    assert_eq!(size_of_value(Some(Box::new([7_u64; 32]))), Ok(256));
    assert_eq!(size_of_value(BTreeSet::from([7_u64])), Ok(11 * 8));
    let map: BTreeMap<u64, u32> = (0..100).map(|key| (key, 0)).collect();
    assert_eq!(size_of_value(map), Ok(1200));
}

#[test]
fn decoded_size_beyond_limit_is_refused() {
    assert!(size::<Vec<Row>>(list(690_000, &[0; 4])).is_ok());
    assert_eq!(size::<Vec<Row>>(list(700_000, &[0; 4])), TOO_LARGE);
    let boxes = list(10_000, &[0]);
    assert_eq!(size::<Vec<Box<Option<[[u64; 32]; 32]>>>>(boxes), TOO_LARGE);
    assert_eq!(
        size::<Vec<BTreeSet<String>>>(list(300_000, &[1, 0])),
        TOO_LARGE
    );
}

#[test]
fn false_length_is_refused_at_first_element() {
    let bytes = [postcard::to_allocvec(&u64::MAX).unwrap(), vec![0, 0]].concat();
    assert_eq!(size::<BTreeMap<u8, u8>>(bytes), TOO_LARGE);
}

#[test]
fn endless_list_of_empty_elements_is_refused() {
    let budget = DecodeBudget::new(0);
    budget.charge(DecodeBudget::BYTES_MIN - 1000).unwrap();
    let bytes = postcard::to_allocvec(&u64::MAX).unwrap();
    assert!(Vec::<()>::decode_limited(bytes.into(), &budget).is_err());
    assert!(budget.exceeded().is_some());
}

#[test]
fn limit_grows_with_large_encoding() {
    let budget = DecodeBudget::new(16 << 20);
    assert_eq!(budget.charge(128 << 20), Ok(()));
    assert!(budget.charge(1).is_err());
}

#[test]
fn swallowed_error_of_limit_still_refuses() {
    #[derive(Serialize, Deserialize)]
    struct Lenient(#[serde(deserialize_with = "or_none")] Option<Chain>);

    #[expect(clippy::unnecessary_wraps, reason = "serde needs this signature")]
    fn or_none<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Chain>, D::Error> {
        Ok(Chain::deserialize(input).ok())
    }

    assert_eq!(size::<Lenient>(vec![1; 128]), Err(DecodeLimit::Depth));
}

#[test]
fn malformed_bytes_have_same_error_as_without_limits() {
    for bytes in [&[][..], &[2, 1], &[1, 1, 1]].map(Bytes::from_static) {
        let limited = Vec::<u8>::decode_limited(bytes.clone(), &DecodeBudget::new(0));
        assert!(limited.is_err());
        assert_eq!(limited, Vec::<u8>::decode(bytes));
    }
}

#[cfg(feature = "json")]
mod json {
    use serde_json::Value;

    use super::*;
    use crate::Json;

    fn array(len: usize, element: &str) -> String {
        format!("[{}]", vec![element; len].join(","))
    }

    #[test]
    fn json_with_large_decoded_size_is_refused() {
        #[derive(PartialEq, Serialize, Deserialize)]
        #[serde(untagged)]
        enum Buffered {
            Rows(Vec<Row>),
        }

        assert_eq!(size::<Json<Vec<Row>>>(array(1000, "{}")), Ok(96_000));
        assert_eq!(size::<Json<Vec<Row>>>(array(700_000, "{}")), TOO_LARGE);
        assert_eq!(size::<Json<Buffered>>(array(700_000, "{}")), TOO_LARGE);
        assert_eq!(size::<Json<Value>>(array(200_000, r#"{"":0}"#)), TOO_LARGE);
    }

    #[test]
    fn json_keeps_its_127_levels() {
        #[derive(PartialEq, Serialize, Deserialize)]
        struct Link {
            next: Option<Box<Link>>,
        }

        let links = r#"{"next":"#.repeat(127) + "null" + &"}".repeat(127);
        assert!(size::<Json<Link>>(links).is_ok());
    }

    #[test]
    fn json_recursion_without_brackets_is_refused() {
        assert_eq!(size::<Json<Chain>>("1"), Err(DecodeLimit::Depth));
    }

    #[test]
    fn json_with_trailing_text_is_refused() {
        assert!(Json::<u8>::decode_limited("1 2".into(), &DecodeBudget::new(0)).is_err());
    }
}

#[cfg(feature = "protobuf")]
mod protobuf {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::Protobuf;

    #[derive(Clone, PartialEq, prost::Message)]
    struct Table {
        #[prost(message, repeated, tag = "1")]
        rows: Vec<Table>,
        #[prost(string, repeated, tag = "2")]
        names: Vec<String>,
        #[prost(uint32, repeated, tag = "3")]
        numbers: Vec<u32>,
        #[prost(bytes = "bytes", tag = "4")]
        blob: Bytes,
        #[prost(group, repeated, tag = "5")]
        groups: Vec<Table>,
        #[prost(fixed32, tag = "6")]
        fixed: u32,
    }

    #[test]
    fn protobuf_with_many_messages_is_refused_at_limit() {
        for element in [&[0x0a, 0][..], &[0x2b, 0x2c]] {
            let budget = DecodeBudget::new(0);
            let bytes = element.repeat(4 << 20).into();
            assert!(Protobuf::<Table>::decode_limited(bytes, &budget).is_err());
            assert!(budget.decoded_bytes() < DecodeBudget::BYTES_MIN + 1024);
        }
        let wrapped = Table {
            rows: vec![Table::default(); 530_000],
            ..Table::default()
        };
        let table = Table {
            rows: vec![wrapped],
            ..Table::default()
        };
        assert_eq!(size_of_value(Protobuf(table)), TOO_LARGE);
    }

    #[test]
    fn protobuf_contents_that_resemble_messages_do_not_count() {
        let table = Table {
            names: vec!["\n\0".repeat(1000); 10],
            numbers: vec![0x0a; 1000],
            blob: [0x0a, 0].repeat(1000).into(),
            ..Table::default()
        };
        assert_eq!(size_of_value(Protobuf(table)), Ok(11 * 32 + 128));
    }

    const KEYS_AND_LENGTHS: &[u8] = &[0, 1, 2, 4, 0x0a, 0x12, 0x1a, 0x22, 0x2b, 0x2c, 0x35, 0x82];

    proptest! {
        #[test]
        fn protobuf_decodes_alike_or_stops_without_panic(
            bytes in vec(prop::sample::select(KEYS_AND_LENGTHS), 0..24),
            left in 0..600_usize,
        ) {
            let bytes = Bytes::from(bytes);
            let budget = DecodeBudget::new(0);
            budget.charge(DecodeBudget::BYTES_MIN - left).unwrap();
            let limited = Protobuf::<Table>::decode_limited(bytes.clone(), &budget);
            if budget.exceeded().is_some() {
                prop_assert!(limited.is_err());
            } else {
                prop_assert_eq!(limited, Protobuf::decode(bytes));
            }
        }
    }
}
